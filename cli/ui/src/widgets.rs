//! The parts that pages are made of.

pub(crate) mod chart;
pub(crate) mod findings;
pub(crate) mod reports;
pub(crate) mod table;
pub(crate) mod workload;

use maud::{Markup, html};
use skiff_api::{Key, Millis, finding::Reference};

use crate::action::Action;
use crate::api::key_of;
use crate::link::Link;
use crate::view::View;

/// The shares of a capacity from which a gauge is yellow, and red.
const FULL: [f64; 2] = [0.8, 0.9];

pub(crate) fn card(title: &str, content: &Markup) -> Markup {
    html! { section.card { h2 { (title) } (content) } }
}

pub(crate) fn tabs<'a>(all: impl IntoIterator<Item = (&'a str, Link, bool)>) -> Markup {
    html! { nav.tabs aria-label="Views" { @for (label, link, is_current) in all { a href=(link) aria-current=[is_current.then_some("page")] { (label) } } } }
}

pub(crate) fn filter(link: &Link) -> Markup {
    html! { input type="search" data-parameter="q" value=(link.get("q")) placeholder="Filter" aria-label="Filter"; }
}

/// Links some content to an object's page, if the user may open that.
pub(crate) fn linked(view: View<'_>, key: Option<&Key>, content: &Markup) -> Markup {
    html! { @match key.filter(|key| view.access.may("get", key, "")) {
        Some(key) => a href=(view.link.to_object(key)) { (content) },
        None => span { (content) },
    } }
}

/// An object's name.
pub(crate) fn name(view: View<'_>, key: &Key) -> Markup {
    linked(view, Some(key), &html! { (&*key.name) })
}

/// An object's kind and name, with its namespace unless the page is about that.
pub(crate) fn reference(view: View<'_>, object: &Reference) -> Markup {
    let is_known = ["", view.namespace(), view.link.get("in")].contains(&&*object.namespace);
    let content = html! { span.muted { (object.kind) " " @if !is_known { (object.namespace) "/" } } (object.name) };
    linked(view, key_of(object).as_ref(), &content)
}

/// A button that opens an action's dialog. The caller has checked the user's rights.
pub(crate) fn button(action: impl Into<Action>, form: &Link) -> Markup {
    let action = action.into();
    let mut target = form.clone();
    target.page = action.path().into();
    html! { button.danger[action.deletes()] type="button" data-action=(target) { (action.label()) } }
}

/// A button for an action on an object, if the user may take it.
pub(crate) fn offer(
    view: View<'_>,
    action: impl Into<Action>,
    key: &Key,
    fields: &[(&str, &str)],
) -> Markup {
    let action = action.into();
    let form =
        fields.iter().fold(view.link.to_object(key), |form, (name, value)| form.with(name, value));
    html! { @if action.is_allowed(view.access, key) { (button(action, &form)) } }
}

/// A link to an application. Only an HTTP URL with a single host can be followed.
pub(crate) fn url(text: &str) -> Markup {
    let can_open = ["http://", "https://"].iter().any(|scheme| text.starts_with(scheme))
        && !text.contains('*');
    html! { @if can_open { a.url href=(text) target="_blank" rel="noopener noreferrer" { (text) } } @else { span.url { (text) } } }
}

/// A bar that shows how much of a capacity is used.
pub(crate) fn gauge(used: f64, capacity: f64) -> Markup {
    let share = (used / capacity.max(1.0)).min(1.0);
    let [high, full] = FULL.map(|limit| share >= limit);
    html! { progress.usage.short[high].full[full] value={ ((share * 100.0).round()) } max="100" {} }
}

pub(crate) fn cores(millicores: f64) -> String {
    match millicores {
        ..1000.0 => format!("{millicores:.0} m"),
        1000.0 => "1 core".into(),
        _ => format!("{} cores", (millicores / 10.0).round() / 100.0),
    }
}

/// A time in UTC, to the minute.
pub(crate) fn date(time: &str) -> String {
    format!("{} UTC", time.get(..16).unwrap_or(time).replace('T', " "))
}

/// A time, relative to now.
pub(crate) fn when(time: &str) -> Markup {
    let Some(offset) = Millis::parse(time).map(|at| (at.0 - crate::api::now().0) / 1000) else {
        return html! { "–" };
    };
    let length = match offset.abs() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7200 => format!("{}m", seconds / 60),
        seconds @ ..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", (seconds + 3600) / 86_400),
    };
    html! { time title=(time) { @if offset > 0 { "in " (length) } @else { (length) " ago" } } }
}

#[expect(clippy::cast_possible_truncation, reason = "a fraction of a byte does not matter")]
pub(crate) fn size(bytes: f64) -> String {
    skiff_api::quantity::size(bytes as u64)
}

/// A status word or a count of ready pods, coloured by its meaning.
pub(crate) fn badge(text: &str) -> Markup {
    let tone = match text {
        "Running" | "Ready" | "Bound" | "Active" | "Complete" => "good",
        "Normal" | "Completed" | "0/0" => "plain",
        _ if text.split_once('/').is_some_and(|(ready, all)| ready == all) => "good",
        _ if ["Err", "BackOff", "Fail", "NotReady", "OOM", "Lost"]
            .iter()
            .any(|word| text.contains(word)) =>
        {
            "bad"
        }
        _ => "warn",
    };
    html! { span.badge.(tone) { (text) } }
}
