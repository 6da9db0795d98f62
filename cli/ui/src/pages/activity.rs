//! The pages of recent Events and commands.

use maud::{Markup, html};
use skiff_api::{Kind, protocol};
use skiff_client::{ListOptions, Request};
use skiff_engine::journal::CommandView;

use crate::api::{Api, Fetched, Items, listing};
use crate::link::Link;
use crate::widgets::{self, reference, reports, table, when};

/// The most Events that are read.
pub(super) const EVENTS_MAX: usize = 2000;
const EVENTS_SHOWN: usize = 100;

pub(super) async fn events(api: &Api, link: &Link) -> Fetched<Markup> {
    let only_warnings = link.get("tab") == "warnings";
    let options = if only_warnings {
        ListOptions::field("type=Warning")
    } else {
        ListOptions::default()
    };
    let mut all = api
        .first(
            listing(Kind::Event, link.namespace().unwrap_or(""), &options),
            EVENTS_MAX,
        )
        .await?;
    let (is_cut, filter) = (all.len() == EVENTS_MAX, link.get("q").to_lowercase());
    all.retain(|event| {
        ["/message", "/reason", "/involvedObject/name"]
            .iter()
            .any(|field| {
                skiff_api::json::text(event, field)
                    .to_lowercase()
                    .contains(&filter)
            })
    });
    Ok(html! {
        header { h1 { "Events" } (super::filter(link)) }
        (widgets::tabs([("All", link.with("tab", ""), !only_warnings), ("Warnings", link.with("tab", "warnings"), only_warnings)]))
        @if is_cut { p.notice.warn { "Only " (EVENTS_MAX) " Events were read. Choose a namespace." } }
        section.card { (reports::events(link, all, EVENTS_SHOWN)) }
    })
}

pub(super) async fn history(api: &Api, link: &Link) -> Fetched<Markup> {
    let all: Items<CommandView> = api
        .get(Request::get(protocol::JOURNAL_COMMANDS).query_opt("namespace", link.namespace()))
        .await?;
    let rows = html! { @for one in all.items { tr data-key=(one.id) {
        td.muted { (one.id) } td { (when(&one.time)) } td { (one.user) }
        td { code { (one.program) @if let Some(id) = one.undoes { " " (id) } } }
        td.wrap.references { @for object in &one.objects { (reference(link, object)) " " } @if one.more_objects > 0 { "and " (one.more_objects) " more" } }
        td { @if one.undone { span.badge.plain { "undone" } } @else { (reports::undo_button(one.id)) } }
    } } };
    Ok(html! {
        header { h1 { "History" } }
        section.card { (table::plain(&["ID", "When", "User", "Command", "Objects", ""], &rows, "The journal has no command that you may see.")) }
    })
}
