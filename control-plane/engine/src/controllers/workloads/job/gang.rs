//! Decides whether a Job's gang could run if no other Job did. A gang that could not must have no pods, because they
//! would hold quota for ever.

use serde_json::{Value, json};
use skiff_api::json::{flag, int, text};
use skiff_api::{Key, Kind, Object};

use super::{end, number, run};
use crate::controllers::controller_key;
use crate::controllers::driver::reviews::is_reviewed;
use crate::controllers::workloads::workload::{Workload, has_ended, is_deleted};
use crate::object::references::mentions;
use crate::policy::queue::Wait;
use crate::policy::quota::Quotas;
use crate::{Draft, Stamper, State, Write, kinds, schedule};

/// The most pods of a gang that are tried. The scheduler cannot bind more than these at once.
const PODS_MAX: usize = 2000;
const GROUP_NAME: &str = "/spec/schedulingGroup/podGroupName";

/// The key of the PodGroup of a Job's pods.
pub(super) fn group_of(job: &Workload<'_>) -> Option<Key> {
    let name = text(&job.spec["template"], GROUP_NAME);
    (!name.is_empty()).then(|| Key::new(Kind::PodGroup, &job.owner.key().namespace, name))
}

/// How many pods of the gang must start at once, including those of other Jobs.
pub(super) fn needed(job: &Workload<'_>) -> usize {
    let group = group_of(job).and_then(|key| job.state.get(&key));
    let least = group.map_or(0, |group| {
        int(&group.to_value(), "/spec/schedulingPolicy/gang/minCount")
    });
    let succeeded = number(&job.draft.value["status"], "succeeded").unwrap_or(0);
    let least = usize::try_from(least).unwrap_or(0);
    least.saturating_sub(succeeded).min(PODS_MAX)
}

/// The quotas of a namespace after its Jobs have ended, with the pods that their pods have created.
pub(super) fn idle_quotas(state: &State, namespace: &str) -> Quotas {
    Quotas::counting(state, namespace, |object| {
        let is_of = |kind| controller_key(object, kind).is_some();
        !is_of(Kind::Job) && !is_of(Kind::Pod)
    })
}

/// A pod as a Job would create it. No stored pod has its name.
pub(super) fn sample(job: &Object, spec: &Value, state: &State) -> Draft {
    let namespace = &job.key().namespace;
    let mut stamper = Stamper::new(job.meta().created, 0);
    let pod = Draft::new(Kind::Pod, namespace, "Next", &mut stamper);
    let mut pod = pod.owned_by(job).with_template(&spec["template"]);
    kinds::complete_pod(state, namespace, &mut pod.value);
    pod
}

/// Why the Job's gang could not run even if no other Job did.
pub(super) fn obstacle(job: &Workload<'_>) -> Option<(Wait, String)> {
    let state = job.state;
    let group = group_of(job)?;
    let name = &group.name;
    if state.get(&group).is_none() {
        let message = format!("PodGroup {name} does not exist");
        return Some((Wait::GangIncomplete, message));
    }
    let needed = needed(job).saturating_sub(other_members(state, &group));
    if needed == 0 {
        return None;
    }
    let classes = members(state, &group, needed);
    let lacks = |why: String| format!("PodGroup {name} needs {needed} pods at once, but {why}");
    let all = classes.iter().map(Vec::len).sum::<usize>();
    if all < needed {
        let message = lacks(format!("its Jobs run only {all} in parallel"));
        return Some((Wait::GangIncomplete, message));
    }
    let mut quotas = idle_quotas(state, &group.namespace);
    let pods = classes.iter().flatten();
    let refusals = Vec::from_iter(pods.filter_map(|pod| quotas.reserve(None, pod).err()));
    let allowed = all - refusals.len();
    if let Some(refusal) = refusals.first().filter(|_| allowed < needed) {
        let why = &refusal.message;
        let message = lacks(format!("even without other Jobs only {allowed} fit: {why}"));
        return Some((Wait::GangExceedsQuota, message));
    }
    let why = schedule::never_fit(state, &classes, needed)?;
    let message = lacks(format!("even without other Jobs {why}"));
    Some((Wait::GangExceedsNodes, message))
}

/// The number of live pods in a PodGroup that belong to no Job.
fn other_members(state: &State, group: &Key) -> usize {
    let pods = state.list(Kind::Pod, Some(&group.namespace));
    pods.filter(|pod| controller_key(pod, Kind::Job).is_none())
        .filter(|pod| !has_ended(pod) && !is_deleted(pod) && mentions(pod, &group.name))
        .filter(|pod| text(&pod.to_value(), GROUP_NAME) == &*group.name)
        .count()
}

/// For each unfinished Job of a PodGroup, up to `most` of the pods that it runs in parallel.
fn members(state: &State, group: &Key, most: usize) -> Vec<Vec<Object>> {
    let mut classes = Vec::new();
    let mut total = 0;
    let jobs = state.list(Kind::Job, Some(&group.namespace));
    for job in jobs.filter(|job| !is_deleted(job) && mentions(job, &group.name)) {
        let value = job.to_value();
        let spec = &value["spec"];
        let is_member = text(&spec["template"], GROUP_NAME) == &*group.name;
        if !is_member || end(&value).is_some() || flag(spec, "/suspend") {
            continue;
        }
        let done = number(&value["status"], "succeeded").unwrap_or(0);
        let count = run::wanted(spec, done).min(most);
        let mut pod = sample(job, spec, state);
        // Claims may be created only together with the pods, and a webhook may add tolerations.
        pod.value["spec"]["volumes"] = json!([]);
        if is_reviewed(state, &Write::create(pod.clone().object())) {
            pod.value["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
        }
        let named = |index| pod.clone().with_meta("name", format!("Next{index}").into());
        classes.push(Vec::from_iter(
            (total..total + count).map(|index| named(index).object()),
        ));
        total += count;
        if total > 2 * PODS_MAX {
            break;
        }
    }
    classes
}
