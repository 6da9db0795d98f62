//! What a Service's slices tell nodes and gateways beyond Kubernetes' fields: whether a missing pod is worth waiting for,
//! and which volumes must be flushed before a response.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::volume::replicated::image;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{Endpoint, Parse as _, WorkloadSpec};

use super::{Member, project};
use crate::policy::volume::{bound_volume, claims_of};
use crate::state::State;

/// The value of [`skiff_api::endpoints::AWAITED`]: the generation of the pods' workload. Without a pod that leads to it,
/// the value stays as it was `before`.
pub(super) fn awaited(
    state: &State,
    service: &Object,
    members: &[&Member<'_>],
    before: Option<&str>,
) -> Option<String> {
    let named = project::deployment(service).and_then(|key| state.get(&key));
    if members.is_empty() && named.is_none() {
        return before.map(str::to_owned);
    }
    let owners = members.iter().filter_map(|member| owner(state, owner(state, member.pod)?));
    let workloads: BTreeMap<&Key, &Object> =
        owners.chain(named).map(|workload| (workload.key(), workload)).collect();
    let wanting = workloads.into_values().filter(|workload| wants_pods(workload));
    Some(wanting.map(|workload| workload.meta().generation).max()?.to_string())
}

/// An object's controller, or the object itself if it has none of a built-in kind. `None` if that is gone.
fn owner<'a>(state: &'a State, object: &'a Object) -> Option<&'a Object> {
    let controller = object.meta().controller();
    match controller.and_then(|owner| Some((owner.served_kind()?, &owner.name))) {
        Some((kind, name)) => state.get(&Key::new(kind, &object.key().namespace, name)),
        None => Some(object),
    }
}

fn wants_pods(workload: &Object) -> bool {
    let has_replicas = matches!(
        workload.kind(),
        Kind::Deployment | Kind::StatefulSet | Kind::ReplicaSet | Kind::ReplicationController
    );
    workload.meta().deletion.is_none()
        && (!has_replicas || workload.parse_spec::<WorkloadSpec>().replicas() > 0)
}

/// The value of [`skiff_api::endpoints::REPLICATED_VOLUMES`] for the slice that has these endpoints.
pub(super) fn replicated_volumes(
    state: &State,
    members: &[&Member<'_>],
    endpoints: &[Value],
) -> Option<String> {
    let listed: BTreeSet<&str> =
        endpoints.iter().map(|endpoint| Endpoint::of(endpoint).target_ref().uid()).collect();
    let mut entries = BTreeSet::new();
    for member in members.iter().filter(|member| listed.contains(member.pod.meta().uid.as_str())) {
        let uid = member.pod.meta().uid.as_str();
        let entry = |claim: &Key| {
            let volume = bound_volume(state, &state.get(claim)?.to_value())?.to_value();
            Some(format!("{uid}/{}", image(&volume)?))
        };
        entries.extend(claims_of(member.pod).iter().filter_map(entry));
    }
    let entries: Vec<String> = entries.into_iter().collect();
    (!entries.is_empty()).then(|| entries.join(","))
}
