//! The data behind claims: where it is, how full it is, its restore points, and the trash.

use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;
use skiff_api::json::{self, annotation};
use skiff_api::volume::inventory::{NO_CLAIM, PURGE_AFTER, Role, holders};
use skiff_api::volume::{self, replicated::Record};
use skiff_api::{Key, Kind, protocol};
use skiff_client::{ListOptions, Request};
use skiff_engine::policy::backup::points::{Point, Standing, name_of};
use skiff_engine::policy::backup::release_points;
use skiff_objects::PersistentVolumeClaim;

use crate::action::Command;
use crate::api::{Api, Fetched, Items, key_named, listing, status_of};
use crate::view::View;
use crate::widgets::findings::{self, Problems};
use crate::widgets::table::{self, SCANNED_MAX, Table};
use crate::widgets::{self, gauge, linked, offer, size, when};

/// The most restore points in a table.
const POINTS_SHOWN: usize = 200;

/// The volumes and restore points of a namespace's claims.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Catalog {
    items: Vec<Value>,
    /// Newest first.
    restore_points: Vec<Point>,
    #[serde(skip)]
    pub(super) findings: findings::Findings,
}

fn usage(volume: &Value) -> Markup {
    let capacity = volume::capacity(volume) as f64;
    html! { @if let Some(used) = volume::used(volume) { (gauge(used as f64, capacity)) " " (size(used as f64)) " of " } (size(capacity)) }
}

impl Catalog {
    pub(super) async fn read(api: &Api, namespace: Option<&str>) -> Fetched<Self> {
        let request = Request::get(protocol::VOLUMES).query_opt("namespace", namespace);
        let (found, status) = tokio::join!(api.optional(request), api.slow(status_of(namespace)));
        Ok(Self { findings: status.into(), ..found?.unwrap_or_default() })
    }

    fn last_backup(&self, claim: &Key) -> Markup {
        let name = name_of(claim);
        let mut backups = self
            .restore_points
            .iter()
            .filter(|point| point.claim == name && point.role == Role::Backup);
        match backups.find(|point| point.standing != Standing::OnRequest) {
            Some(newest) => when(&newest.taken),
            None => html! { span.badge.warn { "none" } },
        }
    }

    pub(super) fn claims(&self, view: View<'_>, claims: &[Value]) -> Table<'static> {
        let mut table = Table::new(&["Claim", "Status", "Copies", "Size", "Last backup"]);
        let problems = Problems::of(&self.findings.status);
        for claim in claims {
            let key = json::key(Kind::PersistentVolumeClaim, claim);
            let bound = self.items.iter().find(|stored| volume::are_bound(claim, stored));
            table.row(&key, [
                linked(view, Some(&key), &html! { span.muted { (&*key.namespace) "/" } (&*key.name) }),
                html! { (widgets::badge(PersistentVolumeClaim::of(claim).status().phase())) @if let Some(found) = problems.about(&(&key).into()) { " " (findings::badge(found)) } },
                html! { @if let Some(bound) = bound { (holders(bound).join(", ")) @if let Some(record) = Record::of(bound) { span.muted { " (" (record.summary()) ")" } } } },
                bound.map(usage).unwrap_or_default(),
                self.last_backup(&key),
            ]);
        }
        table
    }

    fn volume_of(&self, point: &Point) -> Option<&Value> {
        let name = point.location.strip_prefix("pv/")?;
        self.items.iter().find(|volume| json::name(volume) == name)
    }

    fn actions(&self, view: View<'_>, point: &Point) -> Markup {
        let Some(claim) = key_named(Kind::PersistentVolumeClaim, &point.claim) else {
            return html! {};
        };
        let fields = [("from", point.location.as_str())];
        let is_of_release = point.location.starts_with(release_points::LOCATION);
        html! { div.actions {
            @if point.claim != NO_CLAIM && !is_of_release && point.standing != Standing::Unreachable { (offer(view, Command::Recover, &claim, &fields)) }
            @if self.volume_of(point).is_some() { (offer(view, Command::Purge, &claim, &fields)) }
        } }
    }

    /// The tables of the trash and of the other restore points, for the claims whose `NAMESPACE/NAME` is wanted.
    pub(super) fn points(&self, view: View<'_>, is_wanted: impl Fn(&str) -> bool) -> Markup {
        let mut trash = Table::new(&["Claim", "Deleted", "Size", "Purged", ""]);
        let mut others = Table::new(&["Claim", "Taken", "Kind", "Location", ""]);
        let wanted: Vec<_> =
            self.restore_points.iter().filter(|point| is_wanted(&point.claim)).collect();
        for point in wanted.iter().take(POINTS_SHOWN) {
            let identity = format!("{} {}", point.claim, point.location);
            let volume = self.volume_of(point).unwrap_or(&Value::Null);
            let start = [html! { (point.claim) }, when(&point.taken)];
            if point.role.is_trash() {
                let used = html! { (volume::used(volume).map(|bytes| size(bytes as f64)).unwrap_or_default()) };
                trash.row(
                    identity,
                    start.into_iter().chain([
                        used,
                        when(annotation(volume, PURGE_AFTER)),
                        self.actions(view, point),
                    ]),
                );
                continue;
            }
            let kind = html! {
                (format!("{:?}", point.role))
                @if point.standing == Standing::Unreachable { " " span.badge.bad { "on a lost node" } }
                @if point.standing == Standing::Outdated { " " span.badge.warn { "may lack the last writes" } }
            };
            let location = table::wrap(
                &html! { code { (point.location) } @if let Some(node) = &point.node { " on " (node) } },
            );
            others.row(
                identity,
                start.into_iter().chain([kind, location, self.actions(view, point)]),
            );
        }
        html! {
            (others.card("Restore points")) (trash.card("Trash"))
            @if wanted.len() > POINTS_SHOWN { p.muted { "Only the newest " (POINTS_SHOWN) " restore points are shown. Use the filter." } }
        }
    }
}

pub(super) async fn render(view: View<'_>) -> Fetched<Markup> {
    let link = view.link;
    let request = listing(Kind::PersistentVolumeClaim, view.namespace(), &ListOptions::default());
    let (claims, catalog) = tokio::try_join!(
        view.api.get::<Items<Value>>(request.query("limit", SCANNED_MAX.to_string())),
        Catalog::read(view.api, link.namespace()),
    )?;
    let filter = link.get("q").to_lowercase();
    let mut claims = claims.items;
    claims
        .retain(|claim| name_of(&json::key(Kind::PersistentVolumeClaim, claim)).contains(&filter));
    let (shown, pager) = table::paged(link, &claims);
    Ok(html! {
        header { h1 { "Data" } (widgets::filter(link)) }
        (catalog.findings.notice)
        section.card { h2 { "Claims" } (catalog.claims(view, shown).or("No claims found.")) (pager) }
        (catalog.points(view, |claim| claim.contains(&filter)))
        @if view.access.is_admin() { p.muted { "A schedule's earlier backups are under " a href=(link.to("backups")) { "Backups" } "." } }
    })
}
