//! An application's tab *Variables*: those that a project has in the cluster, and those that its workloads get.

use maud::{Markup, html};
use skiff_api::{Kind, Reason};
use skiff_diagnosis::applications::{Application, COMPOSE};
use skiff_engine::policy::release;
use skiff_operations::Error;
use skiff_records::variables;

use super::application::{Loaded, members};
use crate::action::Write;
use crate::api::Fetched;
use crate::view::View;
use crate::widgets::table::Table;
use crate::widgets::{offer, reference, when, workload};

pub(super) async fn render(view: View<'_>, loaded: &Loaded) -> Fetched<Markup> {
    let application = &loaded.application;
    let mut keys = members(application, |kind| matches!(kind, Kind::ConfigMap | Kind::Secret));
    let record = release::key(Kind::ConfigMap, &application.namespace, &application.name);
    keys.retain(|key| *key != record);
    let configs = view.api.objects(&keys).await?;
    // The next release would undo an edit of a project's objects.
    let is_project = application.origin == COMPOSE;
    let mut sources = Table::new(&["Object", ""]);
    for key in &keys {
        sources.row(key, [reference(view, &key.into()), offer(view, Write::Edit, key, &[])]);
    }
    Ok(html! {
        @if is_project { (Box::pin(in_cluster(view, application)).await?) }
        @for (key, object) in &loaded.workloads {
            section.card {
                header { h2 { (reference(view, &key.into())) } @if !is_project { (offer(view, Write::Edit, key, &[])) } }
                (workload::variables(view, key, object, &configs).or("It has no variables."))
            }
        }
        @if !is_project { (sources.card("ConfigMaps and Secrets")) }
    })
}

/// Nothing for a user who may not read Secrets.
async fn in_cluster(view: View<'_>, application: &Application) -> Fetched<Markup> {
    let project = view.api.project(&application.namespace, &application.name);
    let basis = match Box::pin(project.preview()).await {
        Ok(basis) => basis,
        Err(Error::Request(error)) if error.is(Reason::Forbidden) => return Ok(html! {}),
        Err(Error::Request(error)) => return Err(error),
        Err(error) => return Ok(html! { p.notice.warn { (error.to_string()) } }),
    };
    let key = variables::key(&project.namespace, &project.name);
    let mut table = Table::new(&["Variable", "Changed", "In effect", ""]);
    for (name, effect) in basis.effects() {
        let fields = [("project", &*project.name), ("variable", name)];
        table.row(name, [
            html! { code { (name) } },
            html! { @if let Some(change) = basis.variables.changes.get(name) { (when(&change.time)) } },
            html! { (effect.describe()) },
            html! { div.actions { (offer(view, Write::SetVariable, &key, &fields)) (offer(view, Write::UnsetVariable, &key, &fields)) } },
        ]);
    }
    Ok(html! {
        section.card {
            header { h2 { "In the cluster" } (offer(view, Write::SetVariable, &key, &[("project", &project.name)])) }
            (table.or("It has none. They rank above the values in env files, as those of `skiff env set` do."))
        }
    })
}
