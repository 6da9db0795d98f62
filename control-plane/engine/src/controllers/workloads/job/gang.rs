//! The Jobs of one PodGroup as a whole: which pods they lack, and whether they could run if no other Job did. A gang that
//! could not must have no pods, because they would hold quota for ever.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{Parse as _, Pod, PodGroup, WorkloadSpec, may_contain};

use super::order::Rank;
use super::{end, is_new, is_ours, number, run};
use crate::controllers::driver::reviews::is_reviewed;
use crate::controllers::workloads::workload::{Workload, has_ended, is_deleted, is_lost};
use crate::controllers::{controller_key, dependents, next_pod};
use crate::object::condition::{self, REPLICA_FAILURE};
use crate::policy::queue::{self, Wait};
use crate::policy::quota::Quotas;
use crate::schedule::{self, Fit, Request};
use crate::{Draft, Stamper, State, Write, kinds};

/// The most pods of a gang that are tried. The scheduler cannot bind more than these at once.
const PODS_MAX: usize = 2000;

/// Why a Job has no pods, and the message that says so.
pub(super) type Obstacle = (Wait, String);

/// A number of equal pods that do not exist yet.
pub(super) struct Pods {
    sample: Object,
    count: usize,
}

impl Pods {
    pub(super) fn of(state: &State, job: &Object, spec: &WorkloadSpec, count: usize) -> Self {
        Self { sample: sample(state, job, spec).object(), count }
    }
}

/// An unfinished Job of a PodGroup that is not suspended.
struct Member<'a> {
    job: &'a Object,
    value: skiff_objects::Workload,
    /// How many pods it runs in parallel.
    wanted: usize,
    pods: Vec<&'a Object>,
}

/// The gang of one Job.
pub(super) struct Gang<'a> {
    state: &'a State,
    group: Key,
    members: Vec<Member<'a>>,
    /// How many pods of the members must start at once.
    needed: usize,
}

impl<'a> Gang<'a> {
    /// `None` if the Job's pods may start one by one.
    ///
    /// # Errors
    /// The PodGroup does not exist.
    pub(super) fn of(job: &Workload<'a>) -> Result<Option<Self>, Obstacle> {
        let state = job.state;
        let Some(group) = group_of(job.owner, job.spec) else {
            return Ok(None);
        };
        let Some(least) = state.get(&group).map(min_count) else {
            let message = format!("PodGroup {} does not exist", group.name);
            return Err((Wait::GangIncomplete, message));
        };
        let succeeded =
            number(job.draft.get::<skiff_objects::Workload>().status(), "succeeded").unwrap_or(0);
        let least = least.saturating_sub(succeeded);
        let needed = least - other_members(state, &group).take(least).count();
        Ok((needed > 0).then(|| Self {
            state,
            members: members(state, &group),
            group,
            needed: needed.min(PODS_MAX),
        }))
    }

    fn pods(&self) -> impl Iterator<Item = &Object> {
        self.members.iter().flat_map(|member| &member.pods).copied()
    }

    /// The members that have not started.
    fn waiting(&self) -> impl Iterator<Item = &Member<'a>> {
        let is_waiting =
            |member: &&Member<'a>| is_new(&member.value) && is_ours(member.value.spec());
        self.members.iter().filter(is_waiting)
    }

    pub(super) fn has_pods(&self) -> bool {
        self.pods().next().is_some()
    }

    /// How many more pods must be created before any can start.
    pub(super) fn lacking(&self) -> usize {
        self.needed.saturating_sub(self.pods().count())
    }

    /// Whether the scheduler can be asked for room: no pod has a node, and it will place all of them.
    pub(super) fn may_request(&self) -> bool {
        let is_placed = |member: &Member<'_>| {
            let template = member.value.spec().template();
            schedule::is_ours(template.spec()) && template.spec().node_name().is_empty()
        };
        self.pods().all(is_unbound) && self.members.iter().all(is_placed)
    }

    /// The best rank among the waiting members.
    pub(super) fn rank(&self) -> Option<Rank<'a>> {
        let members = self.waiting();
        members.map(|member| Rank::of(self.state, member.job, &member.value)).min()
    }

    /// How far the furthest member has come, if one has asked the scheduler for room.
    pub(super) fn stage(&self) -> Option<Wait> {
        let is_reached = |wait: &Wait| self.waiting().any(|member| member.wait() == Some(*wait));
        [Wait::Reserved, Wait::Nodes].into_iter().find(is_reached)
    }

    /// Whether all waiting members are at the head of the queue, so that the first may create its pods.
    pub(super) fn is_all_reserved(&self) -> bool {
        self.waiting().all(|member| member.wait() == Some(Wait::Reserved))
    }

    /// The pods that the members have yet to create, beginning with those of the Job `first`.
    pub(super) fn missing_pods(&self, first: Option<&Object>) -> Vec<Pods> {
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_by_key(|member| Some(member.job.key()) != first.map(Object::key));
        let missing = |member: &Member<'_>| {
            let count = member.wanted.saturating_sub(member.pods.len());
            Pods::of(self.state, member.job, member.value.spec(), count)
        };
        members.into_iter().map(missing).collect()
    }

    /// Whether the gang has not begun to run, and the quotas have no room for the rest of its required pods.
    pub(super) fn lacks_quota(&self) -> bool {
        let lacking = self.lacking();
        let quotas = || Quotas::read(self.state, &self.group.namespace);
        lacking > 0
            && self.pods().all(is_unbound)
            && fitting(quotas(), &self.missing_pods(None), lacking) < lacking
    }

    fn lacks(&self, why: &str) -> String {
        let name = &self.group.name;
        let needed = self.needed;
        format!("PodGroup {name} needs {needed} pods at once, but {why}")
    }

    fn placeholders(&self) -> Vec<Vec<Object>> {
        placeholders(self.state, &self.group, &self.members, self.needed)
    }

    /// Why the gang could not get its pods even if no other Job ran.
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        let classes = self.placeholders();
        let all = classes.iter().map(Vec::len).sum::<usize>();
        if all < self.needed {
            let why = format!("its Jobs run only {all} in parallel");
            return Some((Wait::GangIncomplete, self.lacks(&why)));
        }
        let mut quotas = idle_quotas(self.state, &self.group.namespace);
        let pods = classes.iter().flatten();
        let refusals: Vec<_> = pods.filter_map(|pod| quotas.reserve(None, pod).err()).collect();
        let allowed = all - refusals.len();
        if let Some(refusal) = refusals.first()
            && allowed < self.needed
        {
            let why = &refusal.message;
            let why = format!("even without other Jobs only {allowed} fit: {why}");
            return Some((Wait::GangExceedsQuota, self.lacks(&why)));
        }
        self.refused_member()
    }

    /// A required member whose pods admission refuses. A Job that is the whole gang reports that by itself.
    fn refused_member(&self) -> Option<Obstacle> {
        if self.members.len() < 2 {
            return None;
        }
        let mut admitted = 0_usize;
        let mut why = None;
        for member in &self.members {
            let template = member.value.spec().template();
            match next_pod(self.state, &self.group.namespace, template) {
                Ok(_) => admitted = admitted.saturating_add(member.wanted),
                Err(refusal) => why = Some((&member.job.key().name, refusal.message)),
            }
        }
        let (name, why) = why?;
        if admitted >= self.needed {
            return None;
        }
        let why = format!("Job {name} cannot create any: {why}");
        Some((Wait::GangIncomplete, self.lacks(&why)))
    }

    /// When the gang fits on the nodes. This reads all pods of the cluster.
    pub(super) fn fit(&self) -> Fit {
        schedule::fit(self.state, &self.placeholders(), self.needed)
    }

    pub(super) fn fits_empty_nodes(&self) -> bool {
        schedule::fits_empty_nodes(self.state, &self.placeholders(), self.needed)
    }

    pub(super) fn exceeds_nodes(&self, why: &str) -> Obstacle {
        let why = format!("even without other Jobs {why}");
        (Wait::GangExceedsNodes, self.lacks(&why))
    }
}

impl Member<'_> {
    fn wait(&self) -> Option<Wait> {
        Wait::of(&self.value)
    }

    fn is_stuck(&self) -> bool {
        condition::find(self.value.status(), REPLICA_FAILURE).is_some()
            || self.wait().is_some_and(Wait::is_blocked)
    }
}

/// The gangs of a namespace for which the scheduler must find room. `known` are those that it has placeholders for; they
/// keep them until it has tried their real pods.
pub(crate) fn requests(state: &State, namespace: &str, known: &[Key]) -> BTreeMap<Key, Request> {
    let requesting = queue::requesting(state, namespace).filter(|(job, _)| !is_deleted(job));
    let requested: BTreeSet<_> = requesting
        .filter_map(|(job, value)| group_of(job, skiff_objects::Workload::of(&value).spec()))
        .collect();
    let request = |group: &Key| {
        let least = min_count(state.get(group)?).min(PODS_MAX);
        let members = members(state, group);
        let mut pods = members.iter().flat_map(|member| &member.pods);
        let is_starting = pods.any(|pod| is_unbound(pod)) && !members.iter().any(Member::is_stuck);
        let request = (requested.contains(group) || is_starting).then(|| Request {
            pods: placeholders(state, group, &members, least).concat(),
            lacks_quota: members.iter().any(|member| queue::lacks_only_quota(&member.value)),
        });
        Some((group.clone(), request?))
    };
    let groups: BTreeSet<_> = requested.iter().chain(known).collect();
    groups.into_iter().filter_map(request).collect()
}

/// The key of the PodGroup of a Job's pods.
pub(super) fn group_of(job: &Object, spec: &WorkloadSpec) -> Option<Key> {
    let name = spec.template().spec().scheduling_group().pod_group_name();
    (!name.is_empty()).then(|| Key::new(Kind::PodGroup, &job.key().namespace, name))
}

/// The Jobs whose template names a PodGroup.
pub(super) fn jobs_naming<'a>(state: &'a State, group: &Key) -> impl Iterator<Item = &'a Object> {
    let name = group.name.clone();
    let jobs = state.list(Kind::Job, Some(&group.namespace));
    jobs.filter(move |job| {
        may_contain(job, &name) && queue::group_name(job).is_some_and(|own| own == *name)
    })
}

pub(super) fn is_unbound(pod: &Object) -> bool {
    pod.pod().is_some_and(|view| view.node.is_none())
}

fn is_live(pod: &Object) -> bool {
    !has_ended(pod) && !is_deleted(pod) && !is_lost(pod)
}

fn min_count(group: &Object) -> usize {
    let least = group.parse::<PodGroup>().spec().scheduling_policy().gang().min_count();
    usize::try_from(least).unwrap_or(0)
}

/// The quotas of a namespace after its Jobs have ended, with the pods that their pods have created.
pub(super) fn idle_quotas(state: &State, namespace: &str) -> Quotas {
    Quotas::counting(state, namespace, |object| {
        let is_of = |kind| controller_key(object, kind).is_some();
        !is_of(Kind::Job) && !is_of(Kind::Pod)
    })
}

/// How many of these pods the quotas allow, up to `most`.
pub(super) fn fitting(mut quotas: Quotas, pods: &[Pods], most: usize) -> usize {
    pods.iter().fold(0, |total, pods| {
        let tries = 0..pods.count.min(most - total);
        let allowed = tries.take_while(|_| quotas.reserve(None, &pods.sample).is_ok());
        total + allowed.count()
    })
}

/// A pod as a Job would create it. No stored pod has its name.
fn sample(state: &State, job: &Object, spec: &WorkloadSpec) -> Draft {
    let namespace = &job.key().namespace;
    let mut stamper = Stamper::new(job.meta().created, 0);
    let pod = Draft::new(Kind::Pod, namespace, schedule::PLACEHOLDER, &mut stamper);
    let mut pod = pod.owned_by(job).with_template(spec.template());
    kinds::complete_pod(state, namespace, &mut pod.value);
    pod
}

/// The live pods in a PodGroup that belong to no Job.
fn other_members<'a>(state: &'a State, group: &'a Key) -> impl Iterator<Item = &'a Object> {
    let pods = state.list(Kind::Pod, Some(&group.namespace));
    pods.filter(|pod| controller_key(pod, Kind::Job).is_none())
        .filter(|pod| is_live(pod) && queue::group_name(pod).as_deref() == Some(&group.name))
}

fn members<'a>(state: &'a State, group: &Key) -> Vec<Member<'a>> {
    let member = |job: &'a Object| {
        let value = job.parse::<skiff_objects::Workload>();
        let spec = value.spec();
        let done = number(value.status(), "succeeded").unwrap_or(0);
        let wanted = run::wanted(spec, done);
        let is_member = group_of(job, spec).as_ref() == Some(group);
        if !is_member || wanted == 0 || end(&value).is_some() || spec.suspend() {
            return None;
        }
        // A Job that has returned to the queue is deleting its pods.
        let has_started = !is_new(&value);
        let pods = dependents(state, job, Kind::Pod).filter(|pod| has_started && is_live(pod));
        Some(Member { job, wanted, pods: pods.collect(), value })
    };
    jobs_naming(state, group).filter(|job| !is_deleted(job)).filter_map(member).collect()
}

/// For each member, up to `most` of the pods that it runs in parallel.
fn placeholders(
    state: &State,
    group: &Key,
    members: &[Member<'_>],
    most: usize,
) -> Vec<Vec<Object>> {
    let mut classes = Vec::new();
    let mut total = 0;
    for member in members {
        let count = member.wanted.min(most);
        let mut pod = sample(state, member.job, member.value.spec());
        // Claims may be created only together with the pods, and a webhook may add tolerations.
        pod.edit::<Pod>().spec_mut().set_volumes(json!([]));
        if is_reviewed(state, &Write::create(pod.clone().object())) {
            pod.edit::<Pod>().spec_mut().set_tolerations(json!([{"operator": "Exists"}]));
        }
        let named = |index| {
            let name = format!("{}{index}-{}", schedule::PLACEHOLDER, group.name);
            pod.clone().with_meta("name", name.into()).object()
        };
        classes.push((total..total + count).map(named).collect::<Vec<_>>());
        total += count;
        if total > 2 * PODS_MAX {
            break;
        }
    }
    classes
}
