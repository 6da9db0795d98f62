//! The frame around each page, and the choice of the page.

mod activity;
mod application;
mod backups;
mod data;
mod lists;
mod logs;
mod machines;
mod object;
mod overview;
mod releases;
mod specifics;
mod variables;

use std::collections::BTreeSet;

use maud::{Markup, html};
use skiff_api::{Key, Kind, json};
use skiff_client::ListOptions;

pub(crate) use self::logs::download as download_logs;
use crate::api::{Fetched, is_refusal, listing};
use crate::link::ALL;
use crate::view::View;

/// The most namespaces in the menu.
const NAMESPACES_MAX: usize = 500;

/// An entry of the menu.
struct Section {
    path: &'static str,
    title: &'static str,
    /// The key that follows `g`.
    shortcut: char,
    icon: &'static str,
    /// The kinds whose objects belong to it, with the titles of their lists.
    kinds: &'static [(Kind, &'static str)],
}

#[rustfmt::skip]
const SECTIONS: [Section; 10] = [
    Section { path: "", title: "Applications", shortcut: 'a', icon: "M3 3h6v6H3zM11 3h6v6h-6zM3 11h6v6H3zM11 11h6v6h-6z", kinds: &[] },
    Section { path: "nodes", title: "Machines", shortcut: 'm', icon: "M3 3h14v6H3zM3 11h14v6H3zM6 6h1M6 14h1", kinds: &[(Kind::Node, "Nodes")] },
    Section { path: "volumes", title: "Data", shortcut: 'd', icon: "M3 5c0-4 14-4 14 0v10c0 4-14 4-14 0zM3 5c0 4 14 4 14 0M3 10c0 4 14 4 14 0", kinds: &[(Kind::PersistentVolumeClaim, "Claims")] },
    Section { path: "backups", title: "Backups", shortcut: 'b', icon: "M2 3h16v4H2zM4 7v10h12V7M8 11h4", kinds: &[] },
    Section { path: "workloads", title: "Workloads", shortcut: 'w', icon: "M10 2l7 4v8l-7 4-7-4V6zM3 6l7 4 7-4M10 10v8", kinds: &[
        (Kind::Deployment, "Deployments"), (Kind::StatefulSet, "StatefulSets"), (Kind::DaemonSet, "DaemonSets"),
        (Kind::Job, "Jobs"), (Kind::CronJob, "CronJobs"), (Kind::Pod, "Pods"), (Kind::HorizontalPodAutoscaler, "Autoscalers"),
    ] },
    Section { path: "services", title: "Services", shortcut: 's', icon: "M8 2h4v4H8zM2 14h4v4H2zM14 14h4v4h-4zM10 6v4M4 14v-4h12v4", kinds: &[
        (Kind::Service, "Services"), (Kind::Ingress, "Ingresses"), (Kind::NetworkPolicy, "NetworkPolicies"),
    ] },
    Section { path: "config", title: "Configuration", shortcut: 'c', icon: "M3 5h14M3 10h14M3 15h14M7 3v4M13 8v4M8 13v4", kinds: &[
        (Kind::ConfigMap, "ConfigMaps"), (Kind::Secret, "Secrets"), (Kind::ResourceQuota, "Quotas"), (Kind::Namespace, "Namespaces"),
    ] },
    Section { path: "resources", title: "Resources", shortcut: 'r', icon: "M4 4h12M4 8h12M4 12h12M4 16h7", kinds: &[] },
    Section { path: "events", title: "Events", shortcut: 'e', icon: "M11 2L4 11h5v7l7-9h-5z", kinds: &[(Kind::Event, "Events")] },
    Section { path: "history", title: "History", shortcut: 'h', icon: "M10 2a8 8 0 100 16 8 8 0 000-16M10 6v4l3 2", kinds: &[] },
];

impl Section {
    fn of(view: View<'_>) -> Option<&'static Self> {
        let has_kind =
            |section: &&Self| section.kinds.iter().any(|(kind, _)| Some(*kind) == view.link.kind());
        let path = match view.link.page.as_str() {
            "application" => "",
            "object" => SECTIONS.iter().find(has_kind).map_or("resources", |section| section.path),
            path => path,
        };
        SECTIONS.iter().find(|section| section.path == path)
    }

    fn is_offered(&self, view: View<'_>) -> bool {
        match self.path {
            "backups" => view.access.is_admin(),
            "history" => {
                view.access.may("get", &Key::new(Kind::Deployment, view.namespace(), ""), "history")
            }
            _ => self.kinds.is_empty() || self.kinds.iter().any(|(kind, _)| view.may_list(*kind)),
        }
    }
}

/// A whole page. A refusal by the API is shown; any other error means that the last rendering is stale.
pub(crate) async fn render(view: View<'_>, cluster: &str) -> Fetched<Markup> {
    let View { api, link, access } = view;
    let section = Section::of(view);
    let namespaces =
        api.first(listing(Kind::Namespace, "", &ListOptions::default()), NAMESPACES_MAX);
    let (content, namespaces) = tokio::join!(Box::pin(content(view, section)), namespaces);
    let content = match content {
        Err(error) if is_refusal(&error) => {
            html! { h1 { "Not available" } p.notice.warn { (error) } }
        }
        other => other?,
    };
    let namespaces = namespaces?;
    let names: BTreeSet<_> = namespaces
        .iter()
        .map(json::name)
        .chain(link.namespace())
        .chain([api.client.namespace()])
        .collect();
    let sees_all =
        link.namespace().is_none() || access.may("list", &Key::new(Kind::Pod, "", ""), "");
    Ok(html! {
        aside {
            a.brand href=(link.to("")) { img src="/assets/icon.svg" alt=""; "Skiff" }
            p #identity { strong { (cluster) } " " span.muted { "as " (access.user) } }
            select data-parameter="ns" aria-label="Namespace" {
                @if sees_all { option value=(ALL) selected[link.namespace().is_none()] { "All namespaces" } }
                @for name in names { option selected[link.namespace() == Some(name)] { (name) } }
            }
            input type="search" data-parameter="find" data-page=(link.to("search")) value=(link.get("find")) placeholder="Search ( / )" aria-label="Search";
            nav aria-label="Sections" { @for offered in SECTIONS.iter().filter(|offered| offered.is_offered(view)) {
                @let is_current = section.is_some_and(|current| current.path == offered.path);
                a href=(link.to(offered.path)) data-shortcut=(offered.shortcut) title={ "Shortcut: g " (offered.shortcut) } aria-current=[is_current.then_some("page")] {
                    svg viewBox="0 0 20 20" aria-hidden="true" { path d=(offered.icon) {} } (offered.title)
                }
            } }
            div.tools { button type="button" data-theme-switch { "Theme" } button type="button" data-help { "Keys" } }
        }
        main tabindex="-1" data-key={ (link.page) " " (link.get("name")) " " (link.get("tab")) } { (content) }
    })
}

async fn content(view: View<'_>, section: Option<&Section>) -> Fetched<Markup> {
    match (view.link.page.as_str(), view.link.key(), section) {
        ("", ..) => Box::pin(overview::render(view)).await,
        ("application", ..) => Box::pin(application::render(view)).await,
        ("nodes", ..) => Box::pin(machines::render(view)).await,
        ("volumes", ..) => Box::pin(data::render(view)).await,
        ("backups", ..) => Box::pin(backups::render(view)).await,
        ("resources", ..) => Box::pin(lists::resources(view)).await,
        ("search", ..) => Box::pin(lists::search(view)).await,
        ("events", ..) => Box::pin(activity::events(view)).await,
        ("history", ..) => Box::pin(activity::history(view)).await,
        ("object", Some(key), _) => Box::pin(object::render(view, &key)).await,
        ("workloads" | "services" | "config", _, Some(section)) => {
            Box::pin(lists::section(view, section)).await
        }
        _ => Ok(html! { h1 { "There is no such page" } }),
    }
}
