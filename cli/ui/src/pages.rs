//! The frame around each page, and the choice of the page.

mod activity;
mod logs;
mod object;
mod overview;
mod storage;

use maud::{Markup, html};
use skiff_api::{Kind, json};
use skiff_client::ListOptions;

use crate::api::{Api, Fetched, is_refusal, listing};
use crate::link::{ALL, Link};
use crate::widgets::{self, table};

/// The most namespaces in the menu.
const NAMESPACES_MAX: usize = 500;

/// A page's path, title, key after `g`, icon, and the kinds that it lists.
type Section = (
    &'static str,
    &'static str,
    char,
    &'static str,
    &'static [(Kind, &'static str)],
);

#[rustfmt::skip]
const SECTIONS: [Section; 9] = [
    ("", "Overview", 'o', "M2 10h4l2-6 4 12 2-6h4", &[]),
    ("workloads", "Workloads", 'w', "M10 2l7 4v8l-7 4-7-4V6zM3 6l7 4 7-4M10 10v8", &[
        (Kind::Deployment, "Deployments"), (Kind::StatefulSet, "StatefulSets"), (Kind::DaemonSet, "DaemonSets"),
        (Kind::Job, "Jobs"), (Kind::CronJob, "CronJobs"), (Kind::Pod, "Pods"), (Kind::HorizontalPodAutoscaler, "Autoscalers"),
    ]),
    ("nodes", "Nodes", 'n', "M3 3h14v6H3zM3 11h14v6H3zM6 6h1M6 14h1", &[(Kind::Node, "Nodes")]),
    ("services", "Services", 's', "M8 2h4v4H8zM2 14h4v4H2zM14 14h4v4h-4zM10 6v4M4 14v-4h12v4", &[
        (Kind::Service, "Services"), (Kind::Ingress, "Ingresses"), (Kind::NetworkPolicy, "NetworkPolicies"),
    ]),
    ("volumes", "Volumes", 'v', "M3 5c0-4 14-4 14 0v10c0 4-14 4-14 0zM3 5c0 4 14 4 14 0M3 10c0 4 14 4 14 0", &[(Kind::PersistentVolumeClaim, "Claims")]),
    ("backups", "Backups", 'b', "M2 3h16v4H2zM4 7v10h12V7M8 11h4", &[]),
    ("config", "Configuration", 'c', "M3 5h14M3 10h14M3 15h14M7 3v4M13 8v4M8 13v4", &[
        (Kind::ConfigMap, "ConfigMaps"), (Kind::Secret, "Secrets"), (Kind::ResourceQuota, "Quotas"), (Kind::Namespace, "Namespaces"),
    ]),
    ("events", "Events", 'e', "M11 2L4 11h5v7l7-9h-5z", &[]),
    ("history", "History", 'h', "M10 2a8 8 0 100 16 8 8 0 000-16M10 6v4l3 2", &[]),
];

/// A whole page. A refusal by the API is shown; any other error means that the last rendering is stale.
pub(crate) async fn render(api: &Api, link: &Link) -> Fetched<Markup> {
    let has_kind = |section: &&Section| {
        section
            .4
            .iter()
            .any(|(kind, _)| kind.info().plural == link.get("kind"))
    };
    let section = SECTIONS
        .iter()
        .find(|section| section.0 == link.page)
        .or_else(|| SECTIONS.iter().find(has_kind));
    let namespaces = api.first(
        listing(Kind::Namespace, "", &ListOptions::default()),
        NAMESPACES_MAX,
    );
    let (content, namespaces) = tokio::join!(Box::pin(content(api, link, section)), namespaces);
    let content = match content {
        Err(error) if is_refusal(&error) => {
            html! { h1 { "Not available" } p.notice.warn { (error) } }
        }
        other => other?,
    };
    let namespaces = namespaces?;
    let names = std::collections::BTreeSet::from_iter(
        namespaces
            .iter()
            .map(json::name)
            .chain(link.namespace())
            .chain([api.0.namespace()]),
    );
    Ok(html! {
        aside {
            a.brand href=(link.to("")) { img src="/assets/icon.svg" alt=""; "Skiff" }
            select data-parameter="ns" aria-label="Namespace" {
                option value=(ALL) selected[link.namespace().is_none()] { "All namespaces" }
                @for name in names { option selected[link.namespace() == Some(name)] { (name) } }
            }
            nav aria-label="Sections" { @for (page, title, key, icon, _) in SECTIONS {
                a href=(link.to(page)) data-shortcut=(key) title={ "Shortcut: g " (key) } aria-current=[section.filter(|one| one.0 == page).map(|_| "page")] {
                    svg viewBox="0 0 20 20" aria-hidden="true" { path d=(icon) {} } (title)
                }
            } }
            div.tools { button type="button" data-theme-switch { "Theme" } button type="button" data-help { "Keys" } }
        }
        main tabindex="-1" data-key={ (link.page) " " (link.get("name")) " " (link.get("tab")) } { (content) }
    })
}

async fn content(api: &Api, link: &Link, section: Option<&Section>) -> Fetched<Markup> {
    match (link.page.as_str(), link.key(), section) {
        ("", ..) => Box::pin(overview::render(api, link)).await,
        ("backups", ..) => Box::pin(storage::backups(api, link)).await,
        ("events", ..) => Box::pin(activity::events(api, link)).await,
        ("history", ..) => Box::pin(activity::history(api, link)).await,
        ("object", Some(key), _) => Box::pin(object::render(api, link, &key)).await,
        (_, _, Some((_, title, _, _, kinds @ [first, ..]))) => {
            let (kind, _) = kinds
                .iter()
                .find(|(kind, _)| kind.info().plural == link.get("kind"))
                .unwrap_or(first);
            let list = table::objects(
                api,
                link,
                *kind,
                link.namespace().unwrap_or(""),
                &ListOptions::default(),
            )
            .await?;
            let data = if link.page == "volumes" {
                storage::data(api, link, None).await?
            } else {
                html! {}
            };
            Ok(html! {
                header { h1 { (title) } (filter(link)) }
                @if kinds.len() > 1 { (widgets::tabs(kinds.iter().map(|(own, label)| (*label, link.to(&link.page).with("kind", own.info().plural), own == kind)))) }
                section.card { (list) }
                (data)
            })
        }
        _ => Ok(html! { h1 { "There is no such page" } }),
    }
}

fn filter(link: &Link) -> Markup {
    html! { input type="search" data-parameter="q" value=(link.get("q")) placeholder="Filter ( / )" aria-label="Filter"; }
}
