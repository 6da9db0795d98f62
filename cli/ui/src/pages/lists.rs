//! The lists of objects by kind, and the search across kinds.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use maud::{Markup, html};
use skiff_api::{Key, Kind, jsonpath::shown};
use skiff_client::ListOptions;

use super::{SECTIONS, Section, application, overview};
use crate::action::Write;
use crate::api::{Fetched, listing};
use crate::view::View;
use crate::widgets::table::{self, Found, Search, Table, wrap};
use crate::widgets::{self, reference};

/// How many objects of one kind a search shows.
const HITS_MAX: usize = 10;
/// How many kinds are searched at once.
const SEARCHES_AT_ONCE: usize = 4;

/// Whether a ConfigMap or Secret is a user's, and not the cluster's own.
fn is_users(key: &Key) -> bool {
    !matches!(key.kind, Kind::ConfigMap | Kind::Secret)
        || !(key.namespace.starts_with("kube-") || &*key.name == "kube-root-ca.crt")
}

async fn page(view: View<'_>, title: &str, kind: Option<Kind>, choice: &Markup) -> Fetched<Markup> {
    let Some(kind) = kind else {
        return Ok(html! { h1 { (title) } (choice) });
    };
    let filter = view.link.get("q").to_lowercase();
    let shows_all = !filter.is_empty()
        || view.namespace().starts_with("kube-")
        || view.link.page == "resources";
    let search = Search {
        kind,
        request: listing(kind, view.namespace(), &ListOptions::default()),
        filter: &filter,
        is_shown: if shows_all { |_| true } else { is_users },
    };
    let list = Box::pin(table::objects(view, &search)).await?;
    let namespace = view.link.namespace().unwrap_or(view.api.client.namespace());
    Ok(html! {
        header { h1 { (title) } div.actions {
            (widgets::filter(view.link))
            (widgets::offer(view, Write::Create, &Key::new(kind, namespace, ""), &[("in", namespace)]))
        } }
        (choice)
        section.card { (list) }
    })
}

pub(super) async fn section(view: View<'_>, section: &Section) -> Fetched<Markup> {
    let offered: Vec<_> = section.kinds.iter().filter(|(kind, _)| view.may_list(*kind)).collect();
    let first = offered.first().copied().or(section.kinds.first());
    let kind = view.link.kind().or(first.map(|(kind, _)| *kind));
    let tabs = offered.iter().map(|(own, label)| {
        (*label, view.link.to(section.path).with_kind(*own), Some(*own) == kind)
    });
    let tabs = widgets::tabs(tabs);
    page(view, section.title, kind, &tabs).await
}

/// Custom resources, and the built-in kinds that have no section.
pub(super) async fn resources(view: View<'_>) -> Fetched<Markup> {
    let has_section =
        |kind: &Kind| SECTIONS.iter().flat_map(|section| section.kinds).any(|(own, _)| own == kind);
    let mut kinds: Vec<_> =
        view.access.kinds().filter(|kind| !has_section(kind) && view.may_list(*kind)).collect();
    kinds.sort_by_key(|kind| (kind.info().group, kind.info().name));
    let links = |is_custom| {
        let own = kinds.iter().filter(|kind| kind.is_custom() == is_custom);
        html! { @for kind in own { a.chip href=(view.link.to("resources").with_kind(*kind)) title=(kind.info().qualified()) { (kind.info().name) } " " } }
    };
    match view.link.kind() {
        Some(kind) => {
            page(
                view,
                kind.info().name,
                Some(kind),
                &html! { p.muted { (kind.info().api_version()) } },
            )
            .await
        }
        None => Ok(html! {
            h1 { "Resources" }
            @let custom = links(true);
            section.card { h2 { "Custom resources" } @if custom.0.is_empty() { p.empty { "There is no custom kind that you may list." } } @else { p { (custom) } } }
            section.card { h2 { "Other kinds" } p { (links(false)) } }
        }),
    }
}

async fn search_kind(view: View<'_>, kind: Kind, filter: &str) -> Fetched<(Kind, Found)> {
    let search = Search {
        kind,
        request: listing(kind, view.namespace(), &ListOptions::default()),
        filter,
        is_shown: |_| true,
    };
    Ok((kind, search.run(view.api, HITS_MAX).await?))
}

/// Searches the applications, the kinds of all sections, and custom resources.
pub(super) async fn search(view: View<'_>) -> Fetched<Markup> {
    let filter = view.link.get("find").trim().to_lowercase();
    if filter.is_empty() {
        return Ok(
            html! { h1 { "Search" } p.empty { "Type a part of a name, an image or a host." } },
        );
    }
    let kinds = SECTIONS
        .iter()
        .flat_map(|section| section.kinds)
        .map(|(kind, _)| *kind)
        .chain(view.access.custom_kinds.iter().copied())
        .filter(|kind| *kind != Kind::Event && view.may_list(*kind));
    let searches: Vec<_> = kinds.map(|kind| Box::pin(search_kind(view, kind, &filter))).collect();
    let results: Vec<_> = stream::iter(searches).buffered(SEARCHES_AT_ONCE).try_collect().await?;
    let applications = application::all_in(view.api, view.link.namespace()).await?;
    let mut table = Table::new(&["Object", "Match"]);
    for application in applications
        .iter()
        .filter(|application| overview::matches(application, &filter))
        .take(HITS_MAX)
    {
        let name = html! { a href=(view.link.to_application(application)) { span.muted { "Application " (application.namespace) "/" } (application.name) } };
        table.row(
            format!("{} {} {}", application.namespace, application.origin, application.name),
            [name, html! {}],
        );
    }
    for (key, cells) in results.iter().flat_map(|(_, found)| found.rows.iter().take(HITS_MAX)) {
        let hit =
            cells.iter().skip(1).map(shown).find(|text| text.to_lowercase().contains(&filter));
        table.row(
            key,
            [
                reference(view, &key.into()),
                wrap(&html! { span.muted { (hit.unwrap_or_default()) } }),
            ],
        );
    }
    let cut: Vec<_> = results
        .iter()
        .filter(|(_, found)| found.has_unread || found.rows.len() > HITS_MAX)
        .map(|(kind, _)| *kind)
        .collect();
    Ok(html! {
        h1 { "Search" }
        section.card { (table.or("Nothing matches.")) }
        @if !cut.is_empty() { p.muted.references { "There may be more: " @for kind in cut {
            a href=(view.link.to("resources").with_kind(kind).with("q", &filter)) { (kind.info().plural) } " "
        } } }
    })
}
