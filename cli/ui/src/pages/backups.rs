//! Backup schedules with their backups, restore drills and clones. Administrators only.

use std::sync::Arc;
use std::time::Duration;

use maud::{Markup, html};
use serde_json::Value;
use skiff_api::finding::{Cause, Report};
use skiff_api::json::{self, at, entries, text, texts};
use skiff_api::{Key, Kind, Millis, protocol};
use skiff_backup::wire::{Catalog, Operation};
use skiff_client::{ListOptions, Request};
use skiff_engine::policy::backup::catalog::{Backup, Coverage};
use skiff_engine::policy::backup::{self as policy, clones, drill};
use skiff_objects::{AnyObject as _, ConfigMap};
use skiff_operations::data::{Repository, Session};

use crate::action::{Command, Write};
use crate::api::{Fetched, Items, key_named, listing, now, status_of};
use crate::memo::Slow;
use crate::view::View;
use crate::widgets::table::{self, SCANNED_MAX, Table, wrap};
use crate::widgets::{self, card, date, findings, offer, size, when};

/// How long a repository's list is used, unless a run ends. Reading it starts a process on a server.
const CATALOG_LIFE: Duration = Duration::from_secs(120);
const CAUSES: [Cause; 5] = [
    Cause::BackupFailed,
    Cause::BackupOverdue,
    Cause::RetentionBlocked,
    Cause::DrillFailed,
    Cause::DrillOverdue,
];

async fn schedules(view: View<'_>) -> Fetched<Vec<Value>> {
    view.api.get(Request::get(protocol::BACKUP_SCHEDULES)).await
}

/// The backups in a schedule's repository that this cluster has taken with it, newest first.
async fn catalog(view: View<'_>, schedule: &Value) -> Slow<Vec<Backup>> {
    let name = text(schedule, "/name");
    if at(schedule, "/status/lastRun").is_null() {
        return Slow::Ready(Vec::new());
    }
    let session = Session { client: view.api.client.clone(), observer: Arc::new(drop) };
    let owned = name.to_owned();
    let fetch = async move {
        let repository = Repository::of(&session, Some(&owned), None).await?;
        repository.call(Operation::List).await
    };
    let identity = format!("backups {name} {}", text(schedule, "/status/lastRun/ended"));
    match view.api.memo.get::<Catalog, _>(identity, CATALOG_LIFE, Box::pin(fetch)).await {
        Slow::Ready(all) => Slow::Ready(
            all.items
                .into_iter()
                .rev()
                .filter(|backup| backup.origin() == (&*all.cluster, name))
                .collect(),
        ),
        Slow::Failed(why) => Slow::Failed(why),
        Slow::Pending => Slow::Pending,
    }
}

fn with_catalog(catalog: Slow<Vec<Backup>>, show: impl FnOnce(Vec<Backup>) -> Markup) -> Markup {
    match catalog {
        Slow::Ready(all) => show(all),
        Slow::Failed(why) => html! { p.error { "Cannot read the repository: " (why) } },
        Slow::Pending => html! { p.empty { "Reading the repository…" } },
    }
}

/// The buttons that clone and restore a namespace from one backup.
fn namespace_actions(view: View<'_>, backup: &Backup, namespace: &str) -> Markup {
    let key = Key::cluster(Kind::Namespace, namespace);
    let day = backup.ended.get(5..10).unwrap_or("copy").replace('-', "");
    let new = format!("{namespace:.55}-{day}");
    let schedule = ("schedule", backup.schedule.as_str());
    let is_project = view.link.get("of") == skiff_diagnosis::applications::COMPOSE;
    let project = ("project", if is_project { view.link.get("name") } else { "" });
    html! { div.actions {
        @if namespace != policy::NAMESPACE { (offer(view, Command::Clone, &key, &[schedule, ("at", &backup.ended), ("new", &new), ("ttl", "3d")])) }
        (offer(view, Command::Restore, &key, &[schedule, ("id", &backup.id), project]))
    } }
}

/// A list of backups. Those of one namespace have its actions, and the others lead to their contents.
fn list(view: View<'_>, mut all: Vec<Backup>, namespace: Option<&str>) -> Markup {
    all.retain(|backup| namespace.is_none_or(|name| backup.namespaces.contains(name)));
    let (shown, pager) = table::paged(view.link, &all);
    let mut table = Table::new(&["Backup", "Age", "Status", "Claims", "Size", ""]);
    for backup in shown {
        let own = view.link.to("backups").with("schedule", &backup.schedule).with("id", &backup.id);
        let bytes = backup.snapshots().map(|data| data.bytes as f64).sum();
        table.row(
            &backup.id,
            [
                html! { a href=(own) { (date(&backup.ended)) } },
                when(&backup.ended),
                html! {
                    (widgets::badge(if backup.complete { "Complete" } else { "Partial" }))
                    @for omission in backup.omissions() { p.muted { (omission) } }
                },
                html! { (backup.claims_that_are(Coverage::Saved).count()) " of " (backup.claims.len()) },
                html! { (size(bytes)) },
                namespace.map_or_else(
                    || html! { a href=(own) { "Clone or restore…" } },
                    |name| namespace_actions(view, backup, name),
                ),
            ],
        );
    }
    html! { (table.or(if namespace.is_some() { "No backup has this namespace." } else { "There is no backup yet." })) (pager) }
}

async fn schedule_card(view: View<'_>, schedule: &Value, namespace: Option<&str>) -> Markup {
    let name = text(schedule, "/name");
    let run = at(schedule, "/status/lastRun");
    let settings = entries(schedule, "/settings");
    let backups = with_catalog(catalog(view, schedule).await, |all| list(view, all, namespace));
    html! { section.card data-key=(name) {
        header {
            h2 { span.muted { "Schedule " } (widgets::linked(view, Some(&policy::schedule_key(name)), &html! { (name) })) }
            (widgets::button(Command::Backup, &view.link.to("").with("id", name)))
        }
        dl {
            dt { "Last complete" } dd { (when(text(schedule, "/status/lastComplete"))) }
            dt { "Next run" } dd { @match text(schedule, "/step") { "" => (when(text(schedule, "/nextRun"))), step => { "running: " (step) } } }
            dt { "Settings" } dd { @for (name, value) in settings { code.chip { (name) ": " (text(value, "")) } " " } }
            @for problem in texts(run, "/errors").chain(texts(run, "/warnings")) { dt { "Problem" } dd.error { (problem) } }
        }
        (backups)
    } }
}

async fn schedule_cards(view: View<'_>, all: &[Value], namespace: Option<&str>) -> Markup {
    let mut cards = Vec::new();
    for schedule in all {
        cards.push(schedule_card(view, schedule, namespace).await);
    }
    html! {
        @if all.is_empty() { section.notice.warn { h2 { "There is no backup schedule" } p { "Create one with " code { "skiff backup schedule" } "." } } }
        @for card in cards { (card) }
    }
}

/// The backups that have a namespace, and the buttons that copy it as it is now.
pub(super) async fn of_namespace(view: View<'_>, namespace: &str) -> Fetched<Markup> {
    let all = schedules(view).await?;
    let key = Key::cluster(Kind::Namespace, namespace);
    let cards = schedule_cards(view, &all, Some(namespace)).await;
    let new = format!("{namespace:.55}-copy");
    Ok(html! {
        p.muted { "A clone covers the whole namespace " (namespace) ", and so does a restore, except that of a project. To restore one claim, open a backup." }
        (cards)
        @if namespace != policy::NAMESPACE { section.card { div.row {
            span { "Copy the namespace as it is now, without a backup." } (offer(view, Command::Clone, &key, &[("new", &new), ("ttl", "3d")]))
        } } }
        (clone_table(view, Some(namespace)).await?.card("Clones"))
    })
}

/// What one backup holds.
fn contents(view: View<'_>, backup: &Backup) -> Markup {
    let mut namespaces = Table::new(&["Namespace", ""]);
    let mut names: Vec<_> = backup.namespaces.iter().collect();
    names.sort_by_key(|name| name.starts_with("kube-"));
    for name in names {
        namespaces.row(name, [html! { (name) }, namespace_actions(view, backup, name)]);
    }
    let mut claims = Table::new(&["Claim", "Data", "Size", "Added", "Paused", ""]);
    for (name, claim) in &backup.claims {
        let data = claim.data.as_ref();
        let key = if data.is_some() { key_named(Kind::PersistentVolumeClaim, name) } else { None };
        let restore = key.map(|key| {
            let new = format!("{}-restored", key.name);
            offer(
                view,
                Command::Restore,
                &key,
                &[("schedule", &backup.schedule), ("id", &backup.id), ("new", &new)],
            )
        });
        claims.row(name, [
            html! { (name) },
            html! { span.badge.(if data.is_some() { "good" } else { "warn" }) { (format!("{:?}", claim.state)) } },
            html! { @if let Some(data) = data { (size(data.bytes as f64)) } },
            html! { @if let Some(data) = data { (size(data.added_bytes as f64)) } },
            html! { @if let Some(millis) = data.and_then(|data| data.paused_millis) { (millis) " ms" } },
            restore.unwrap_or_default(),
        ]);
    }
    html! {
        header { div { div.muted { "Schedule " (backup.schedule) ", ID " (backup.id) } h1 { "Backup of " (date(&backup.ended)) } } }
        (namespaces.card("Namespaces")) (card("Claims", &claims.or("It has no claims.")))
    }
}

async fn clone_table(view: View<'_>, only: Option<&str>) -> Fetched<Table<'static>> {
    let all = view
        .api
        .first(listing(Kind::Namespace, "", &ListOptions::labels(clones::CLONE_OF)), SCANNED_MAX)
        .await?;
    let mut table = Table::new(&["Clone", "Of", "Created", "Expires", ""]);
    for clone in &all {
        let key = json::key(Kind::Namespace, clone);
        let original = clone.metadata().labels().text(clones::CLONE_OF);
        let created = clone.metadata().creation_timestamp_text();
        let expiry = clones::expiry(clone).map(Millis::rfc3339);
        if only.is_none_or(|only| [original, &key.name].contains(&only)) {
            table.row(
                &key,
                [
                    html! { a href=(view.link.to("").with("ns", &key.name)) { (&*key.name) } },
                    html! { (original) },
                    when(created),
                    expiry.map_or_else(|| html! { "never" }, |time| when(&time)),
                    offer(view, Write::Delete, &key, &[]),
                ],
            );
        }
    }
    Ok(table)
}

async fn drill_table(view: View<'_>) -> Fetched<Table<'static>> {
    let configs: Items<Value> =
        view.api.get(listing(Kind::ConfigMap, policy::NAMESPACE, &ListOptions::default())).await?;
    let mut table = Table::new(&["Namespace", "Last run", "Result", "Next run", ""]);
    for config in &configs.items {
        let namespace = json::name(config).strip_prefix(drill::PREFIX);
        let Some(namespace) =
            namespace.filter(|name| view.link.namespace().is_none_or(|only| only == *name))
        else {
            continue;
        };
        let drill = drill::Drill::read(ConfigMap::of(config)).ok();
        let result = drill.as_ref().and_then(|drill| drill.result.as_ref());
        table.row(
            namespace,
            [
                html! { (namespace) },
                when(result.map_or("", |result| &result.ended)),
                wrap(&html! { @match result.map(|result| &result.failure) {
                    Some(None) => span.badge.good { "Passed" },
                    Some(Some(failure)) => { span.badge.bad { "Failed" } " " (failure.to_string()) }
                    None if drill.is_none() => span.badge.bad { "Damaged settings" },
                    None => span.badge.plain { "Not run yet" },
                } }),
                when(&drill.as_ref().map(|drill| drill.due(now()).rfc3339()).unwrap_or_default()),
                offer(view, Command::Drill, &Key::cluster(Kind::Namespace, namespace), &[]),
            ],
        );
    }
    Ok(table)
}

pub(super) async fn render(view: View<'_>) -> Fetched<Markup> {
    let link = view.link;
    let all = schedules(view).await?;
    if let Some(schedule) =
        all.iter().find(|schedule| text(schedule, "/name") == link.get("schedule"))
    {
        return Ok(with_catalog(catalog(view, schedule).await, |all| {
            match all.iter().find(|backup| backup.id == link.get("id")) {
                Some(backup) => contents(view, backup),
                None => {
                    html! { h1 { "There is no such backup" } p.muted { "It may have expired." } }
                }
            }
        }));
    }
    let (report, drills, clones) = tokio::try_join!(
        view.api.get::<Report>(status_of(None)),
        Box::pin(drill_table(view)),
        Box::pin(clone_table(view, link.namespace())),
    )?;
    let cards = schedule_cards(view, &all, link.namespace()).await;
    Ok(html! {
        header { h1 { "Backups" } }
        @for finding in report.findings.iter().filter(|finding| CAUSES.contains(&finding.cause)) {
            section.notice.(findings::tone(finding.severity)) { h2 { (finding.cause.title()) ": " (finding.object) } p { (finding.evidence) } p.muted { (finding.remedy) } }
        }
        (cards)
        (card("Restore drills", &drills.or("No drill is scheduled. `skiff backup drill NAMESPACE --every 7d` tests the backups every week.")))
        (clones.card("Clones"))
    })
}
