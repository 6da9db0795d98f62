//! Decides which pods are behind the Services of a Compose project, and which pod has each replica's address.

use std::cmp::Reverse;

use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::{Key, Kind, Object, Phase, PodView, replicas};
use skiff_objects::{AnyObject as _, Parse as _, Pod, Service, WorkloadSpec};

use super::Member;
use crate::policy::network::{published, replica_count};
use crate::policy::release::{COMPOSE_PROJECT, REVISION};
use crate::state::State;

/// How well a pod can take connections, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Healthy,
    /// It is healthy, but being deleted.
    Leaving,
    Unhealthy,
    /// Its node has failed, or is suspected to.
    Lost,
    Starting,
    /// It is unhealthy, and being deleted.
    Stopping,
    Ended,
}

impl Fitness {
    fn of(state: &State, member: &Member<'_>) -> Self {
        let pod = member.view;
        if pod.phase.is_terminal() {
            return Self::Ended;
        }
        // A pod that gets no replacement is not marked as lost.
        if pod.lost || (!pod.ready || member.terminating) && has_failed_node(state, pod) {
            return Self::Lost;
        }
        match (pod.ready, member.terminating) {
            (true, false) => Self::Healthy,
            (true, true) => Self::Leaving,
            (false, true) => Self::Stopping,
            (false, false) if pod.phase == Phase::Running => Self::Unhealthy,
            (false, false) => Self::Starting,
        }
    }
}

fn has_failed_node(state: &State, pod: &PodView) -> bool {
    let node = pod.node.as_deref().and_then(|name| state.get(&Key::cluster(Kind::Node, name)));
    node.and_then(Object::node).is_some_and(|node| !node.ready)
}

/// Applies Docker's expectations to the pods of a project's Service. Other Services keep Kubernetes' rules.
pub(super) fn choose(state: &State, service: &Service, members: &mut Vec<Member<'_>>) {
    let has_addresses = replica_count(service).is_some();
    if !has_addresses && !service.metadata().labels().has(COMPOSE_PROJECT) {
        return;
    }
    let fitness = |member: &Member<'_>| Fitness::of(state, member);
    let Some(best) = members.iter().map(fitness).min() else {
        return;
    };
    if best < Fitness::Lost {
        // Nodes reset the connections to a pod that leaves its slices.
        members.retain(|member| fitness(member) != Fitness::Lost);
    }
    let has_visitors = service.spec().cluster_ip() == "None" || published::is_copy(service);
    for member in members {
        if has_addresses {
            member.ready = fitness(member) == best && best != Fitness::Ended;
        } else if has_visitors && best == Fitness::Unhealthy && fitness(member) == best {
            member.ready |= has_served(member.pod);
        }
    }
}

/// Whether a pod has opened its port, and its release does not hold it back.
fn has_served(pod: &Object) -> bool {
    let pod = pod.parse::<Pod>();
    let containers = pod.status().container_statuses();
    let is_held = pod.metadata().annotations().has(FIRST_ANSWER) && !pod.is(FIRST_ANSWER);
    !is_held && containers.first().is_some_and(|container| container.started())
}

/// The key of the Deployment behind a project's Service.
pub(super) fn deployment(service: &Object) -> Option<Key> {
    let name = service.service()?.selector.get("app")?;
    Some(Key::new(Kind::Deployment, &service.key().namespace, name))
}

/// How many replicas a Service has now, if they have addresses. A stopped service keeps the number of its file.
pub(super) fn replicas(state: &State, service: &Object, value: &Service) -> Option<usize> {
    let count = replica_count(value)?;
    let deployment = deployment(service).and_then(|key| state.get(&key));
    let scale = deployment.map(|found| found.parse_spec::<WorkloadSpec>().replicas());
    match scale.and_then(|scale| usize::try_from(scale).ok()) {
        None | Some(0) => Some(count),
        Some(scale) => Some(scale.min(replicas::COUNT_MAX)),
    }
}

/// The name of each replica's pod, or nothing. A pod keeps its place until a fitter one needs it, or a healthy one of a
/// newer version. `before` is the previous result.
pub(super) fn holders<'a>(
    state: &State,
    mut members: Vec<&Member<'a>>,
    replicas: usize,
    before: &[&str],
) -> Vec<&'a str> {
    let name = |member: &Member<'a>| -> &'a str { &member.pod.key().name };
    members.sort_by_cached_key(|member| {
        let fitness = Fitness::of(state, member);
        let version = (fitness == Fitness::Healthy).then(|| revision(state, member.pod));
        let is_new = !before.contains(&name(member));
        (fitness, Reverse(version), is_new, member.pod.meta().created, name(member))
    });
    let mut waiting: Vec<&str> = members.into_iter().take(replicas).map(name).collect();
    let mut holders = vec![""; replicas];
    for (holder, former) in holders.iter_mut().zip(before) {
        if let Some(index) = waiting.iter().position(|name| name == former) {
            *holder = waiting.remove(index);
        }
    }
    let vacant = holders.iter_mut().filter(|holder| holder.is_empty());
    for (holder, name) in vacant.zip(waiting) {
        *holder = name;
    }
    holders
}

/// The number of a pod's version among those of its Deployment.
fn revision(state: &State, pod: &Object) -> Option<u64> {
    let owner = pod.meta().controller()?;
    let replica_set = state.get(&Key::new(Kind::ReplicaSet, &pod.key().namespace, &owner.name))?;
    replica_set.annotation(REVISION)?.parse().ok()
}

#[cfg(test)]
mod tests;
