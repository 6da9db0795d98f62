//! Explanations, plans, changes, commands and Events.

use maud::{Markup, html};
use serde_json::Value;
use skiff_api::json::text;
use skiff_api::{Key, finding::Reference};
use skiff_diagnosis::plan::Plan;
use skiff_diagnosis::why::Explanation;
use skiff_diagnosis::{Problem, Repair};
use skiff_engine::journal::{CommandView, EditView, Verb};
use skiff_engine::object::diff::FieldChange;
use skiff_objects::Event;

use super::table::{Table, wrap};
use super::{button, reference, when};
use crate::action::{Action, Write};
use crate::api::key_of;
use crate::link::Link;
use crate::view::View;

pub(crate) fn explanation(view: View<'_>, asked: &Key, found: &Explanation) -> Markup {
    html! { div #why {
        @if found.healthy {
            section.notice.(if found.unchecked.is_empty() { "good" } else { "warn" }) {
                h2 { @if found.unchecked.is_empty() { "Healthy" } @else { "No problem found, but parts were not checked" } }
                @for what in &found.unchecked { p { "Not checked: " (what) "." } }
                @for line in &found.checked { p.muted { (line) } }
            }
        }
        @for shown in &found.problems { (problem(view, asked, shown)) }
        @for line in &found.requests { p.muted { "Requests for " (line) "." } }
    } }
}

/// A problem in the explanation of `asked`. Its only action is its fix.
pub(crate) fn problem(view: View<'_>, asked: &Key, problem: &Problem) -> Markup {
    html! { section.notice.(if problem.is_alarming() { "bad" } else { "warn" }) {
        @let lead = problem.lead();
        @for (_, line) in lead.iter().take(1) { h2 { (line) } }
        dl {
            @for (label, line) in lead.iter().skip(1) { dt { (label) } dd { (line) } }
            dt { "Chain" } dd.chain { @for object in &problem.chain { (reference(view, object)) } }
            @if let Some(field) = &problem.field { dt { "Field" } dd { code { (field) } " of " (reference(view, &problem.object)) } }
            @if !problem.evidence.is_empty() { dt { "Evidence" } dd { @for line in &problem.evidence { div { (line) } } } }
            @if !problem.log.is_empty() { dt { "Output" } dd { pre { (problem.log.join("\n")) } } }
            @if let Some(change) = &problem.last_change { dt { "Last change" } dd { (edit(view, change, &html! {})) } }
            @if let Some(limits) = &problem.limits { dt { "Limits" } dd { (limits) } }
            @if let Some(release) = &problem.release { dt { "Release" } dd { (release) } }
            @if !problem.fix.is_empty() { dt { "Fix" } dd { (problem.fix) @if let Some(found) = &problem.repair { (repair(view, asked, found)) } } }
            @if let Some(guess) = problem.guess.as_ref().filter(|guess| !guess.fix.is_empty()) { dt { "If so" } dd { (guess.fix) } }
        }
    } }
}

pub(crate) fn repair(view: View<'_>, asked: &Key, repair: &Repair) -> Markup {
    let form = view.link.to_object(asked).with("id", &repair.summary);
    html! { div.row.repair.tested[repair.tested] { span { (repair.headline()) } (button(Write::Fix, &form)) } }
}

fn fields(all: &[FieldChange]) -> Markup {
    html! { @for field in all {
        @let [before, after] = field.sides();
        div.diff { code { (field.path) } @if !field.before.is_null() { del { (before) } } @if !field.after.is_null() { ins { (after) } } }
    } }
}

/// Helm keeps its own record, so only Helm may take its changes back.
pub(crate) fn is_helm(program: &str) -> bool {
    program.eq_ignore_ascii_case("helm")
}

/// A button that undoes a command, if the user may change these objects of it.
pub(crate) fn undo_button(view: View<'_>, id: u64, objects: &[Reference]) -> Markup {
    let may_change = |key: Key| Action::from(Write::Undo).is_allowed(view.access, &key);
    let is_allowed =
        objects.iter().all(|object| key_of(object).map_or(view.access.is_admin(), may_change));
    html! { @if is_allowed { (button(Write::Undo, &Link::default().with("id", &id.to_string()))) } }
}

pub(crate) fn edit(view: View<'_>, change: &EditView, actions: &Markup) -> Markup {
    html! { div.change data-key=(change.revision) {
        div.row {
            span { strong { (change.user) } " " (change.action.word()) "d " (reference(view, &change.object)) " " (when(&change.time)) " with " (change.program) }
            (actions)
        }
        (fields(&change.fields))
    } }
}

pub(crate) fn commands(view: View<'_>, all: &[CommandView]) -> Markup {
    let mut table = Table::new(&["When", "User", "Command", "Objects", ""]);
    for command in all {
        table.row(command.id, [
            html! { (when(&command.time)) " " span.muted { "#" (command.id) } },
            html! { (command.user) },
            html! { code { (command.program) @if let Some(id) = command.undoes { " " (id) } } },
            wrap(&html! { div.references { @for object in &command.objects { (reference(view, object)) " " } @if command.more_objects > 0 { "and " (command.more_objects) " more" } } }),
            html! { @if command.undone { span.badge.plain { "undone" } } @else if is_helm(&command.program) { code.muted { "helm rollback" } } @else { (undo_button(view, command.id, &command.objects)) } },
        ]);
    }
    table.or("The journal has no command that you may see.")
}

/// How many objects a plan deletes.
pub(crate) fn deletions(plan: &Plan) -> usize {
    plan.changes.iter().filter(|change| change.action == Verb::Delete).count()
}

/// Whether a plan deletes objects, affects data or leaves something broken.
pub(crate) fn is_dangerous(plan: &Plan) -> bool {
    deletions(plan) > 0 || !plan.data.is_empty() || plan.has_problems()
}

pub(crate) fn plan(plan: &Plan) -> Markup {
    html! { div.plan {
        @if let Some(command) = &plan.undoes { p.muted { (command.program) ", by " (command.user) " " (when(&command.time)) } }
        @let deleted = deletions(plan);
        p.notice.(if is_dangerous(plan) { "bad" } else { "good" }) { (plan.headline()) @if deleted > 0 { " " strong { "Deletions among the changes: " (deleted) "." } } }
        @for change in &plan.changes { div.change {
            span.badge.(match change.action { Verb::Create => "good", Verb::Update => "warn", Verb::Delete => "bad" }) { (change.action.word()) }
            " " (change.object) (fields(&change.fields))
        } }
        @for section in plan.sections() { h3.error[section.is_warning] { (section.title) } ul { @for line in section.lines { li { (line) } } } }
    } }
}

/// The newest Events.
pub(crate) fn events(view: View<'_>, mut all: Vec<Value>, most: usize) -> Markup {
    fn time(event: &Event) -> &str {
        event.last_timestamp_text().max(event.metadata().creation_timestamp_text())
    }
    all.sort_by(|event, other| time(Event::of(other)).cmp(time(Event::of(event))));
    let mut table = Table::new(&["When", "Reason", "Object and message"]);
    for event in all.iter().take(most) {
        let event = Event::of(event);
        let [kind, namespace, name] = ["kind", "namespace", "name"]
            .map(|field| text(event, &format!("/involvedObject/{field}")).to_owned());
        let count = event.count();
        table.row(event.metadata().uid(), [
            when(time(event)),
            html! { span.badge.(if event.type_() == "Normal" { "plain" } else { "warn" }) { (event.reason()) } },
            wrap(&html! {
                div { (reference(view, &Reference { kind, namespace, name })) }
                (event.message()) @if count > 1 { span.muted { " ×" (count) } }
            }),
        ]);
    }
    table.or("No recent events.")
}
