//! Findings about data that could not be brought back: it has no daily restore point, or no backup off its machine.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::time::Duration;

use skiff_api::finding::{Cause, Finding};
use skiff_api::volume::inventory::Role;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::State;
use skiff_engine::kinds::pod_template;
use skiff_engine::object::owners::WORKLOADS;
use skiff_engine::policy::backup::daily::Covered;
use skiff_engine::policy::backup::points::{self, Point, Standing};
use skiff_engine::policy::backup::release_points::{self, Points};
use skiff_engine::policy::backup::{self, Stored, clones, contents, unsaved};
use skiff_engine::policy::release::{self, COMPOSE_PROJECT};
use skiff_objects::settings::EXTERNAL_BACKUPS;

use crate::problem::warning;
use crate::text::listed;

/// The command that has all claims saved outside the cluster.
pub(crate) const SCHEDULE: &str =
    "skiff backup schedule offsite --to s3://BUCKET --s3-from-env --password-file FILE";
/// How long data may be without a backup.
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

pub(super) fn find(state: &State, now: Millis) -> Vec<Finding> {
    let mut found: Vec<_> =
        release_points::all(state).filter_map(|points| failed_point(state, &points)).collect();
    let catalogue = LazyCell::new(|| points::in_namespace(state, ""));
    let is_old = |object: &&Object| now.since(object.meta().created) >= WEEK;
    for namespace in state.list(Kind::Namespace, None).filter(is_old) {
        if clones::is_clone(namespace) || EXTERNAL_BACKUPS.of(&namespace.to_value()) {
            continue;
        }
        let old = |kind| state.list(kind, Some(&namespace.key().name)).filter(is_old);
        let claims: Vec<_> = old(Kind::PersistentVolumeClaim)
            .filter(|claim| contents::has_data_to_save(state, claim))
            .filter(|claim| !contents::is_derived(state, claim))
            .filter(|claim| !is_backed_up(state, claim, &catalogue, now))
            .collect();
        found.extend(
            unsaved_claims(state, namespace.key(), &claims)
                .or_else(|| unsaved_paths(namespace.key(), WORKLOADS.into_iter().flat_map(old))),
        );
    }
    found
}

fn failed_point(state: &State, points: &Points) -> Option<Finding> {
    let failure = points.daily_failure.as_ref()?;
    let record = release::key(Kind::ConfigMap, &points.namespace, &points.project);
    Covered::of(state, &record)?;
    let last = match points.daily.last() {
        Some(point) => format!("Its last one is from {}.", point.time),
        None => "It has none.".to_owned(),
    };
    let evidence = format!(
        "The daily restore point of project {} has failed: {}. {last}",
        points.project, failure.message
    );
    let remedy = "Free disk space, or give the volume `x-skiff: {copies: 2, size: SIZE}`, which needs no pause, also on one machine; it is tried again within six hours. If a backup schedule saves the project, turn the points off: `x-skiff: {daily-points: false}`, or `skiff deploy --daily-points false`";
    Some(warning(Cause::DailyPointFailed, (&record).into(), &evidence, remedy.to_owned()))
}

/// Whether a backup of the last week would outlast the loss of a machine that has the claim's data.
fn is_backed_up(state: &State, claim: &Object, catalogue: &[Point], now: Millis) -> bool {
    let name = points::name_of(claim.key());
    let holders = contents::holders(state, claim);
    catalogue.iter().any(|point| {
        point.claim == name
            && point.role == Role::Backup
            && point.standing != Standing::Unreachable
            && point.node.as_ref().is_none_or(|node| holders != std::slice::from_ref(node))
            && Millis::parse(&point.taken).is_some_and(|taken| now.since(taken) < WEEK)
    })
}

fn unsaved_claims(state: &State, namespace: &Key, claims: &[&Object]) -> Option<Finding> {
    claims.first()?;
    let names = listed(claims.iter().map(|claim| &claim.key().name));
    let evidence = format!("For a week, no backup has left the machine of the claim {names}.");
    let covers = |stored: &Stored| {
        let named = stored.schedule.as_ref().map(|schedule| &schedule.namespaces);
        stored.status.node().is_none()
            && named.is_ok_and(|named| named.is_empty() || named.contains(&*namespace.name))
    };
    let remedy = match backup::schedules(state).into_iter().find(covers) {
        Some(stored) => format!("Run it, and see what fails: skiff backup now {}", stored.name),
        None => format!("Schedule backups: {SCHEDULE}"),
    };
    Some(warning(Cause::NotBackedUp, namespace.into(), &evidence, remedy))
}

/// Only a project's paths count. Those of other workloads are mostly an add-on's logs and sockets.
fn unsaved_paths<'a>(
    namespace: &Key,
    workloads: impl Iterator<Item = &'a Object>,
) -> Option<Finding> {
    let of = |workload: &Object| {
        workload.meta().labels.get(COMPOSE_PROJECT)?;
        let template = pod_template(workload.kind())?;
        Some(unsaved::of(workload.key(), &workload.to_value(), template, &BTreeSet::new()))
    };
    let paths: BTreeSet<_> = workloads.filter_map(of).flatten().map(|path| path.name).collect();
    paths.first()?;
    let evidence = format!("No backup can have the host path {}.", listed(&paths));
    let remedy = format!(
        "Move its data into a volume with `skiff compose import`, or mount it with :ro. If another tool saves it: skiff annotate namespace {} {}=true",
        namespace.name, EXTERNAL_BACKUPS.key
    );
    Some(warning(Cause::NotBackedUp, namespace.into(), &evidence, remedy))
}
