//! Decides when a Job may create pods, and reports what it waits for.
//!
//! In a namespace whose ResourceQuota has the [`QUEUE`] annotation, Jobs start in order of priority, then age, each when
//! the quotas allow all of its parallel pods. Under any quota, a gang gets all of its required pods or none.

use std::cmp::Reverse;

use serde_json::Value;
use skiff_api::json::{annotation, condition, flag};
use skiff_api::{Key, Kind, Millis, Object};

use super::{end, gang, is_ours, number, run};
use crate::controllers::keys_of;
use crate::controllers::workloads::workload::{BURST, Workload, is_deleted};
use crate::object::condition::{self, Condition};
use crate::object::event::Severity;
use crate::object::references::mentions;
use crate::policy::priority;
use crate::policy::queue::{self, QUEUE, QUEUED, Wait};
use crate::policy::quota::Quotas;
use crate::{Change, State};

/// How many Jobs of a queue are told their place. Each of them is written whenever the queue moves.
const PLACES_MAX: usize = 50;

/// A Job's sort key in the queue, smallest first.
type Rank<'a> = (Reverse<i64>, Millis, &'a Key);

/// What a Job waits for.
struct Report {
    wait: Wait,
    place: Option<usize>,
    message: String,
}

fn is_enabled(state: &State, namespace: &str) -> bool {
    let mut quotas = state.list(Kind::ResourceQuota, Some(namespace));
    quotas.any(|quota| annotation(&quota.to_value(), QUEUE) == "true")
}

fn rank<'a>(state: &State, job: &'a Object, spec: &Value) -> Rank<'a> {
    let priority = priority::of(state, &spec["template"]);
    (Reverse(priority), job.meta().created, job.key())
}

/// The rank of a Job that is in its namespace's queue.
fn rank_in_queue<'a>(state: &State, job: &'a Object) -> Option<Rank<'a>> {
    // Most Jobs have started, and need not be parsed.
    if is_deleted(job) || (mentions(job, r#""startTime":""#) && !mentions(job, QUEUED)) {
        return None;
    }
    let value = job.to_value();
    let spec = &value["spec"];
    let is_new = value["status"]["startTime"].is_null() && end(&value).is_none();
    let is_blocked = Wait::of(&value).is_some_and(Wait::is_blocked);
    let waits = is_new && !is_blocked && is_ours(spec) && !flag(spec, "/suspend");
    waits.then(|| rank(state, job, spec))
}

/// The waiting Jobs that a change may concern.
pub(super) fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let key = change.key();
    let namespace = Some(&*key.namespace).filter(|name| !name.is_empty());
    let having = |text| {
        let jobs = state.list(Kind::Job, namespace);
        jobs.filter(move |job| mentions(job, text))
    };
    let in_order = || {
        let mut ranks = Vec::from_iter(having(QUEUED).filter_map(|job| rank_in_queue(state, job)));
        ranks.sort_unstable();
        ranks
    };
    let gangs = || having("podGroupName").filter(|job| mentions(job, QUEUED));
    match key.kind {
        Kind::Node => keys_of(having(Wait::GangExceedsNodes.reason())),
        Kind::PodGroup => keys_of(gangs().filter(|job| mentions(job, &key.name))),
        Kind::ResourceQuota if !is_enabled(state, &key.namespace) => keys_of(having(QUEUED)),
        Kind::ResourceQuota => {
            let mut keys = keys_of(having(Wait::GangExceedsQuota.reason()));
            keys.extend(in_order().first().map(|(.., key)| (*key).clone()));
            keys
        }
        Kind::Job if Quotas::limit(state, &key.namespace, Kind::Pod) => {
            let [was, now] = [&change.was, &change.now]
                .map(|job| job.as_ref().and_then(|job| rank_in_queue(state, job)));
            let Some(moved) = was.or(now).filter(|_| was != now) else {
                return Vec::new();
            };
            let mut keys = keys_of(having(Wait::GangIncomplete.reason()));
            let front = in_order().into_iter().take(PLACES_MAX + 1);
            let behind = front.filter(|other| *other > moved);
            keys.extend(behind.map(|(.., key)| key.clone()));
            keys
        }
        _ => Vec::new(),
    }
}

/// Whether a Job may create pods. Sets or removes its `Queued` condition. `running` are its pods that have not ended.
pub(super) fn admits(job: &mut Workload<'_>, running: &[&Object]) -> bool {
    let has_quota = Quotas::limit(job.state, &job.owner.key().namespace, Kind::Pod);
    let report = if job.draft.value["status"]["startTime"].is_null() {
        has_quota.then(|| before_start(job)).flatten()
    } else if is_unschedulable(running) {
        let obstacle = has_quota.then(|| obstacle(job)).flatten();
        obstacle.or_else(|| for_nodes(job))
    } else {
        None
    };
    let Some(report) = report else {
        leave(job);
        return true;
    };
    declare(job, &report);
    if report.wait.is_blocked() {
        run::delete_uncounted(job, running);
        job.report("startTime", None::<Value>);
    }
    report.wait == Wait::Nodes
}

/// Records that a Job does not wait.
pub(super) fn leave(job: &mut Workload<'_>) {
    condition::remove(&mut job.draft.value["status"], QUEUED);
    queue::set_place(&mut job.draft, None);
}

fn declare(job: &mut Workload<'_>, report: &Report) {
    let reason = report.wait.reason();
    if Wait::of(&job.draft.value) != Some(report.wait) {
        let severity = match report.wait.is_blocked() {
            true => Severity::Warning,
            false => Severity::Normal,
        };
        job.note(severity, reason, &report.message);
    }
    let queued = Condition {
        kind: QUEUED,
        status: "True",
        reason,
        message: &report.message,
    };
    let now = job.now();
    condition::set(&mut job.draft.value["status"], &queued, now);
    queue::set_place(&mut job.draft, report.place);
}

/// Whether there are pods, none has a node, and the scheduler has refused one of them.
fn is_unschedulable(pods: &[&Object]) -> bool {
    let is_refused = |pod: &&Object| {
        condition(&pod.to_value(), "PodScheduled")
            .is_some_and(|scheduled| scheduled["reason"] == "Unschedulable")
    };
    let is_unbound = |pod: &&Object| pod.pod().is_some_and(|view| view.node.is_none());
    pods.iter().all(is_unbound) && pods.iter().any(is_refused)
}

/// Other Jobs get no condition, as in Kubernetes.
fn for_nodes(job: &Workload<'_>) -> Option<Report> {
    let group = gang::group_of(job);
    if group.is_none() && !is_enabled(job.state, &job.owner.key().namespace) {
        return None;
    }
    let group = group.and_then(|key| job.state.get(&key));
    let place = group.and_then(|group| queue::place(&group.to_value()));
    let message = match place {
        Some(place) => format!("Waiting for room on the nodes, at place {place} among the gangs"),
        None => "Waiting for a node on which its pods fit".to_owned(),
    };
    Some(Report {
        wait: Wait::Nodes,
        place,
        message,
    })
}

fn obstacle(job: &Workload<'_>) -> Option<Report> {
    gang::obstacle(job).map(|(wait, message)| Report {
        wait,
        place: None,
        message,
    })
}

fn before_start(job: &Workload<'_>) -> Option<Report> {
    let report = for_quota(job);
    // The search for an obstacle reads the whole cluster, so it is not repeated whenever the queue moves.
    if report.is_some() && Wait::of(&job.draft.value) == Some(Wait::Quota) {
        return report;
    }
    obstacle(job).or(report)
}

fn for_quota(job: &Workload<'_>) -> Option<Report> {
    let state = job.state;
    let namespace = &job.owner.key().namespace;
    let done = number(&job.draft.value["status"], "succeeded").unwrap_or(0);
    let wanted = run::wanted(job.spec, done);
    let required = gang::needed(job).min(wanted);
    let place = is_enabled(state, namespace).then(|| place(job));
    let waits = |message| Report {
        wait: Wait::Quota,
        place: place.filter(|place| *place <= PLACES_MAX),
        message,
    };
    let most = match place {
        None if required == 0 => return None,
        None => required,
        Some(1) => wanted.min(BURST).max(required),
        Some(place @ ..=PLACES_MAX) => {
            let message = format!("Waiting for quota, at place {place} in the queue");
            return Some(waits(message));
        }
        Some(_) => {
            let message = format!("Waiting for quota, behind {PLACES_MAX} or more Jobs");
            return Some(waits(message));
        }
    };
    let pod = gang::sample(job.owner, job.spec, state).object();
    let fitting = |mut quotas: Quotas| {
        (0..most)
            .take_while(|_| quotas.reserve(None, &pod).is_ok())
            .count()
    };
    // If the Job's parallel pods could never all fit in the quota, require only as many as fit when no other Job runs.
    // Otherwise this Job would block the queue forever.
    let needed = fitting(gang::idle_quotas(state, namespace));
    (fitting(Quotas::read(state, namespace)) < needed).then(|| {
        let first = place.map_or("", |_| ", at place 1 in the queue");
        waits(format!(
            "Waiting until the quota has room for {needed} pods{first}"
        ))
    })
}

/// A Job's place in the queue, up to one more than [`PLACES_MAX`].
fn place(job: &Workload<'_>) -> usize {
    let state = job.state;
    let own = rank(state, job.owner, job.spec);
    let usual = Reverse(priority::of(state, &Value::Null));
    let may_precede = |other: &&Object| {
        (usual, other.meta().created, other.key()) < own || mentions(other, "priorityClassName")
    };
    let jobs = state.list(Kind::Job, Some(&job.owner.key().namespace));
    let ranks = jobs
        .filter(may_precede)
        .filter_map(|other| rank_in_queue(state, other));
    1 + ranks.filter(|other| *other < own).take(PLACES_MAX).count()
}
