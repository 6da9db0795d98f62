//! The pages of recent Events and commands.

use maud::{Markup, html};
use skiff_api::{Kind, json, protocol};
use skiff_client::{ListOptions, Request};
use skiff_engine::journal::CommandView;

use crate::api::{Fetched, Items, listing};
use crate::view::View;
use crate::widgets::{self, reports};

/// The most Events that are read.
pub(super) const EVENTS_MAX: usize = 2000;
const EVENTS_SHOWN: usize = 100;

pub(super) async fn events(view: View<'_>) -> Fetched<Markup> {
    let link = view.link;
    let only_warnings = link.get("tab") == "warnings";
    let options =
        if only_warnings { ListOptions::field("type=Warning") } else { ListOptions::default() };
    let mut all =
        view.api.first(listing(Kind::Event, view.namespace(), &options), EVENTS_MAX).await?;
    let is_cut = all.len() == EVENTS_MAX;
    let filter = link.get("q").to_lowercase();
    all.retain(|event| {
        let fields = ["/message", "/reason", "/involvedObject/name"];
        fields.iter().any(|field| json::text(event, field).to_lowercase().contains(&filter))
    });
    Ok(html! {
        header { h1 { "Events" } (widgets::filter(link)) }
        (widgets::tabs([("All", link.with("tab", ""), !only_warnings), ("Warnings", link.with("tab", "warnings"), only_warnings)]))
        @if is_cut { p.notice.warn { "Only " (EVENTS_MAX) " Events were read. Choose a namespace." } }
        section.card { (reports::events(view, all, EVENTS_SHOWN)) }
    })
}

pub(super) async fn history(view: View<'_>) -> Fetched<Markup> {
    let request =
        Request::get(protocol::JOURNAL_COMMANDS).query_opt("namespace", view.link.namespace());
    let all: Items<CommandView> = view.api.get(request).await?;
    Ok(html! { header { h1 { "History" } } section.card { (reports::commands(view, &all.items)) } })
}
