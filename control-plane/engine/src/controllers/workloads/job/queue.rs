//! Decides when a Job may have pods, and reports what it waits for.
//!
//! In a queue, Jobs start in order of priority, then age, each when the quotas allow all of its parallel pods. Under any
//! quota, a gang gets all of its required pods or none, however many Jobs it has.
//!
//! A gang needs quota and room on the nodes at the same time, and in a queue it has no pods until it has both:
//!
//! 1. [`Wait::Quota`]: it waits for its turn like any Job.
//! 2. [`Wait::Nodes`]: it leaves the queue, and the scheduler finds or reserves room for its placeholders.
//! 3. [`Wait::Reserved`]: it returns to the head of the queue, and keeps the room until the quota is free again.

use serde_json::Value;
use skiff_api::{Kind, Object};
use skiff_objects::AnyObject as _;

use super::gang::{self, Gang, Obstacle, Pods};
use super::order::{self, PLACES_MAX, Rank};
use super::{is_new, number, run};
use crate::controllers::workloads::workload::{BURST, Workload, is_deleted};
use crate::object::condition::{self, Condition};
use crate::object::event::Severity;
use crate::policy::queue::{self, QUEUED, Wait};
use crate::policy::quota::Quotas;
use crate::schedule::Fit;

/// How many gangs of a queue wait for nodes at once. No quota limits them, and the scheduler retries each one whenever
/// room is freed.
const GANGS_FOR_NODES_MAX: usize = 8;

/// What a Job waits for.
struct Report {
    wait: Wait,
    place: Option<usize>,
    message: String,
}

impl From<Obstacle> for Report {
    fn from((wait, message): Obstacle) -> Self {
        Self { wait, place: None, message }
    }
}

/// Whether a Job may create pods. Sets or removes its `Queued` condition. `running` are its pods that have not ended.
pub(super) fn admits(job: &mut Workload<'_>, running: &[&Object]) -> bool {
    // The scheduler may have bound the pods just before the Job tried to delete them.
    let has_node = |pod: &&Object| !is_deleted(pod) && !gang::is_unbound(pod);
    let is_new = is_new(job.draft.get()) && !running.iter().any(has_node);
    let is_refused = !is_new && is_unschedulable(running);
    let is_limited = Quotas::limit(job.state, &job.owner.key().namespace, Kind::Pod);
    let without_pods = if is_limited && is_new {
        before_start(job)
    } else if is_limited && is_refused {
        withdrawal(job, running)
    } else {
        None
    };
    if let Some(report) = without_pods {
        declare(job, &report);
        run::delete_uncounted(job, running);
        job.report("startTime", None::<Value>);
        return false;
    }
    // Other Jobs get no condition, as in Kubernetes.
    if is_refused && (is_queue(job) || gang::group_of(job.owner, job.spec).is_some()) {
        declare(job, &for_nodes(job));
    } else {
        leave(job);
    }
    true
}

/// Records that a Job does not wait.
pub(super) fn leave(job: &mut Workload<'_>) {
    condition::remove(job.draft.status_mut(), QUEUED);
    queue::set_place(&mut job.draft, None);
}

fn declare(job: &mut Workload<'_>, report: &Report) {
    let reason = report.wait.reason();
    if Wait::of(&job.draft.value) != Some(report.wait) {
        let severity = if report.wait.is_blocked() { Severity::Warning } else { Severity::Normal };
        job.note(severity, reason, &report.message);
    }
    let queued = Condition { kind: QUEUED, status: "True", reason, message: &report.message };
    let now = job.now();
    condition::set(job.draft.status_mut(), &queued, now);
    queue::set_place(&mut job.draft, report.place);
}

fn is_queue(job: &Workload<'_>) -> bool {
    order::is_enabled(job.state, &job.owner.key().namespace)
}

fn rank<'a>(job: &Workload<'a>) -> Rank<'a> {
    Rank::of(job.state, job.owner, job.draft.get())
}

/// Whether there are pods, none has a node, and the scheduler has refused one of them.
fn is_unschedulable(pods: &[&Object]) -> bool {
    let is_refused = |pod: &&Object| {
        pod.to_value()
            .condition("PodScheduled")
            .is_some_and(|scheduled| scheduled.reason() == "Unschedulable")
    };
    pods.iter().all(|pod| gang::is_unbound(pod)) && pods.iter().any(is_refused)
}

/// The Job's PodGroup, or null.
fn group(job: &Workload<'_>) -> Value {
    let group = gang::group_of(job.owner, job.spec).and_then(|key| job.state.get(&key));
    group.map(Object::to_value).unwrap_or_default()
}

fn for_nodes(job: &Workload<'_>) -> Report {
    let place = queue::place(&group(job));
    let message = match place {
        Some(place) => format!("Waiting for room on the nodes, at place {place} among the gangs"),
        None => "Waiting for a node on which its pods fit".to_owned(),
    };
    Report { wait: Wait::Nodes, place, message }
}

/// Why a Job whose pods have no node must give their quota back.
fn withdrawal(job: &Workload<'_>, pods: &[&Object]) -> Option<Report> {
    let is_queue = is_queue(job);
    let is_nominated = |pod: &&Object| pod.pod().is_some_and(|view| view.nominated.is_some());
    let mut may_yield = is_queue && !pods.iter().any(is_nominated);
    let gang = match Gang::of(job) {
        Ok(gang) => gang,
        Err(obstacle) => return Some(obstacle.into()),
    };
    if let Some(gang) = gang {
        if let Some(obstacle) = gang.obstacle() {
            return Some(obstacle.into());
        }
        may_yield &= gang.may_request() && !queue::has_room(&group(job));
        match gang.fit() {
            Fit::Never(why) => return Some(gang.exceeds_nodes(&why).into()),
            Fit::Later if may_yield => return Some(for_nodes(job)),
            Fit::Later | Fit::Now => {}
        }
        if gang.lacks_quota() {
            let message = "Waiting until the quota has room for the whole gang";
            return Some((Wait::Quota, message.to_owned()).into());
        }
    }
    let message = "Waiting for quota, behind a gang that has room on the nodes";
    (may_yield && rank(job).delays_gang(job.state))
        .then(|| (Wait::Quota, message.to_owned()).into())
}

fn before_start(job: &Workload<'_>) -> Option<Report> {
    let place = is_queue(job).then(|| rank(job).place(job.state));
    let was_queued = Wait::of(&job.draft.value) == Some(Wait::Quota);
    // Finding the members of a gang reads all Jobs, which is too costly for each Job of a long queue.
    if was_queued && place > Some(PLACES_MAX) && !queue::is_answered(&group(job)) {
        return for_quota(job, None, place);
    }
    let gang = match Gang::of(job) {
        Ok(Some(gang)) if gang.lacking() > 0 => gang,
        Ok(_) => return for_quota(job, None, place),
        Err(obstacle) => return Some(obstacle.into()),
    };
    let place = place.and(gang.rank()).map(|rank| rank.place(job.state));
    let requests_room = place.is_some() && gang.may_request();
    if let Some(stage) = gang.stage()
        && requests_room
    {
        return with_request(job, &gang, stage, place);
    }
    let report = for_quota(job, Some(&gang), place);
    let report = report.or_else(|| requests_room.then(|| request(job)));
    // `Gang::fit` reads all pods, so it is not repeated whenever the queue moves. Only the first Job delays others.
    let is_repeated = was_queued && report.is_some();
    if is_repeated && place != Some(1) {
        return report;
    }
    let is_known_to_fit = || is_repeated && gang.fits_empty_nodes();
    obstacle(&gang, is_known_to_fit).or(report)
}

fn obstacle(gang: &Gang<'_>, is_known_to_fit: impl Fn() -> bool) -> Option<Report> {
    let on_nodes = || match (!is_known_to_fit()).then(|| gang.fit())? {
        Fit::Never(why) => Some(gang.exceeds_nodes(&why)),
        Fit::Now | Fit::Later => None,
    };
    gang.obstacle().or_else(on_nodes).map(Report::from)
}

/// Lets the gang at the head of the queue ask the scheduler for room.
fn request(job: &Workload<'_>) -> Report {
    if rank(job).gangs_waiting_for_nodes(job.state) < GANGS_FOR_NODES_MAX {
        return for_nodes(job);
    }
    Report {
        wait: Wait::Quota,
        place: Some(1),
        message: format!(
            "Waiting at place 1 in the queue, until fewer than {GANGS_FOR_NODES_MAX} of its gangs wait for nodes"
        ),
    }
}

/// What a gang waits for after it has asked the scheduler for room.
fn with_request(
    job: &Workload<'_>,
    gang: &Gang<'_>,
    stage: Wait,
    place: Option<usize>,
) -> Option<Report> {
    let group = group(job);
    if let Some(obstacle) = obstacle(gang, || queue::is_answered(&group)) {
        return Some(obstacle);
    }
    if !queue::has_room(&group) {
        let report = for_nodes(job);
        // The Jobs whose quota it needs may use the reserved room. If it left the queue again, further ones would start.
        let keeps_turn = stage == Wait::Reserved && report.place == Some(1);
        return Some(if keeps_turn { (Wait::Reserved, report.message).into() } else { report });
    }
    if !gang.is_all_reserved() {
        return Some((Wait::Reserved, "The nodes have room for its gang".to_owned()).into());
    }
    for_quota(job, Some(gang), place).map(|report| Report { wait: Wait::Reserved, ..report })
}

/// `gang` is the Job's gang if that lacks pods, and `place` is `None` outside a queue.
fn for_quota(job: &Workload<'_>, gang: Option<&Gang<'_>>, place: Option<usize>) -> Option<Report> {
    let state = job.state;
    let namespace = &job.owner.key().namespace;
    let required = gang.map_or(0, Gang::lacking);
    let waits = |message| Report {
        wait: Wait::Quota,
        place: place.filter(|place| *place <= PLACES_MAX),
        message,
    };
    let most = match place {
        None if required == 0 => return None,
        None => required,
        Some(1) if gang.is_some_and(Gang::has_pods) => required,
        Some(1) => BURST.max(required),
        Some(place @ ..=PLACES_MAX) => {
            let message = format!("Waiting for quota, at place {place} in the queue");
            return Some(waits(message));
        }
        Some(_) => {
            let message = format!("Waiting for quota, behind {PLACES_MAX} or more Jobs");
            return Some(waits(message));
        }
    };
    let alone = || {
        let done =
            number(job.draft.get::<skiff_objects::Workload>().status(), "succeeded").unwrap_or(0);
        vec![Pods::of(state, job.owner, job.spec, run::wanted(job.spec, done))]
    };
    let pods = gang.map_or_else(alone, |gang| gang.missing_pods(Some(job.owner)));
    // If the parallel pods could never all fit in the quota, require only as many as fit when no other Job runs.
    // Otherwise this Job would block the queue forever.
    let needed = gang::fitting(gang::idle_quotas(state, namespace), &pods, most).max(required);
    (gang::fitting(Quotas::read(state, namespace), &pods, most) < needed).then(|| {
        let first = place.map_or("", |_| ", at place 1 in the queue");
        waits(format!("Waiting until the quota has room for {needed} pods{first}"))
    })
}
