//! Assigns endpoints to slices. Existing endpoints stay in their slice, because every changed slice is sent to every
//! node.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_objects::{Endpoint, EndpointAddress, EndpointSlice};

use super::{Group, Member, Port};
use crate::state::draft::Draft;

/// The maximum number of endpoints per slice, as in Kubernetes. A change to one endpoint resends the whole slice.
pub(crate) const SLICE_MAX: usize = 100;

/// The desired contents of one slice.
pub(super) struct SliceContent {
    pub(super) ports: Vec<Port>,
    pub(super) endpoints: Vec<Value>,
}

/// The desired contents of all slices, each with the index of an existing slice, or `None` if a new slice is needed.
pub(super) fn assign(slices: &[Draft], groups: &[Group<'_>]) -> Vec<(Option<usize>, SliceContent)> {
    let mut free: BTreeSet<usize> = (0..slices.len()).collect();
    let slices_by_group: Vec<Vec<usize>> =
        groups.iter().map(|(ports, _)| take_matching(slices, ports, &mut free)).collect();
    let mut placed = Vec::new();
    for ((ports, members), mut group_slices) in groups.iter().zip(slices_by_group) {
        if group_slices.is_empty() {
            // Reuse a slice whose ports no longer match any group.
            group_slices.extend(free.pop_first());
        }
        placed.extend(fill(slices, ports.clone(), members, &group_slices));
    }
    let unused = free.into_iter().filter_map(|index| {
        let ports = ports_of(slices.get(index)?);
        let endpoints = Vec::new();
        Some((Some(index), SliceContent { ports, endpoints }))
    });
    placed.extend(unused);
    placed
}

fn take_matching(slices: &[Draft], ports: &[Port], free: &mut BTreeSet<usize>) -> Vec<usize> {
    let matching = |index: &usize| slices.get(*index).is_some_and(|slice| ports_of(slice) == ports);
    let found: Vec<usize> = free.iter().copied().filter(matching).collect();
    for index in &found {
        free.remove(index);
    }
    found
}

fn ports_of(slice: &Draft) -> Vec<Port> {
    Port::all(slice.get::<EndpointSlice>().ports_json())
}

/// Distributes one group's endpoints over its existing slices, adding new slices as needed.
fn fill(
    slices: &[Draft],
    ports: Vec<Port>,
    members: &[Member<'_>],
    group_slices: &[usize],
) -> Vec<(Option<usize>, SliceContent)> {
    let mut waiting: BTreeMap<&str, &Member<'_>> =
        members.iter().map(|member| (member.pod.meta().uid.as_str(), member)).collect();
    let mut filled: Vec<(Option<usize>, Vec<Value>)> = Vec::new();
    for index in group_slices {
        let old = slices
            .get(*index)
            .map(|slice| slice.get::<EndpointSlice>().endpoints_json())
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let kept = old.filter_map(|endpoint| {
            let uid = Endpoint::of(endpoint).target_ref().uid_opt()?;
            waiting.remove(uid).map(wire)
        });
        filled.push((Some(*index), kept.take(SLICE_MAX).collect()));
    }
    // Add the remaining endpoints in name order.
    let mut rest = members
        .iter()
        .filter(|member| waiting.contains_key(member.pod.meta().uid.as_str()))
        .map(wire)
        .peekable();
    for (_, endpoints) in &mut filled {
        let free_slots = SLICE_MAX.saturating_sub(endpoints.len());
        endpoints.extend(rest.by_ref().take(free_slots));
    }
    while rest.peek().is_some() || filled.is_empty() {
        filled.push((None, rest.by_ref().take(SLICE_MAX).collect()));
    }
    let content = |endpoints| SliceContent { ports: ports.clone(), endpoints };
    filled.into_iter().map(|(index, endpoints)| (index, content(endpoints))).collect()
}

fn wire(member: &Member<'_>) -> Value {
    member.identify(EndpointAddress(json!({
        "addresses": [member.ip.to_string()],
        "conditions": {
            "ready": member.ready,
            "serving": member.serving,
            "terminating": member.terminating,
        },
    })))
}
