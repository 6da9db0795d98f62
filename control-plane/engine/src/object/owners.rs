//! Follows controller references upwards, from a pod to its workload.

use skiff_api::{Kind, Object};

use crate::State;

/// The built-in kinds that make pods from a template, directly or through one another.
pub const WORKLOADS: [Kind; 7] = [
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::CronJob,
    Kind::Job,
    Kind::ReplicaSet,
    Kind::ReplicationController,
];

/// The workload that controls an object directly.
pub fn parent<'a>(state: &'a State, object: &Object) -> Option<&'a Object> {
    let owner = object.meta().controller()?;
    let found = state.get(&state.owner_key(object, owner)?)?;
    (found.meta().uid == owner.uid && WORKLOADS.contains(&found.kind())).then_some(found)
}

/// The object whose template a user would edit: the Deployment of a pod, or the object itself if it has no workload.
#[must_use]
pub fn top<'a>(state: &'a State, object: &'a Object) -> &'a Object {
    parent(state, object).map_or(object, |first| parent(state, first).unwrap_or(first))
}

/// The pods of a workload, or the pod itself.
pub fn pods<'a>(state: &'a State, object: &'a Object) -> impl Iterator<Item = &'a Object> {
    let with_children = move |owner: &'a Object| {
        let owned = state.owned_by(&owner.meta().uid);
        let children = owned.filter(move |object| {
            owner.kind() != Kind::Pod && object.key().namespace == owner.key().namespace
        });
        std::iter::once(owner).chain(children)
    };
    let below = with_children(object).skip(1).flat_map(with_children);
    std::iter::once(object).chain(below).filter(|object| object.kind() == Kind::Pod)
}
