//! The Endpoints controller: keeps a legacy Endpoints object for each Service, for clients that do not support
//! EndpointSlices.
//!
//! Terminating pods are omitted, as in Kubernetes. The Endpoints of a Service without a selector are not updated, but
//! are still deleted with the Service.

use serde_json::{Map, Value, json};
use skiff_api::{Key, Kind, Object};
use skiff_objects::{AnyObject as _, EndpointAddress, Parse as _, Service};

use super::endpoint_slice::{Group, HEADLESS, Member, Port, affected_services, groups, labels_of};
use crate::controllers::{Controller, Reconciliation, all, delete};
use crate::state::apply::Change;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;
use crate::state::{State, accepts_new_objects};

/// The maximum number of addresses in an Endpoints object, as in Kubernetes. Further addresses appear only in the
/// slices.
const ADDRESSES_MAX: usize = 1000;
/// The annotation that marks an Endpoints object as truncated.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// The label that names the controller that manages an Endpoints object.
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
/// This controller's `managed-by` label value.
const MANAGER: &str = "endpoint-controller";

pub(crate) const CONTROLLER: Controller =
    Controller { name: "endpoints", wakes, resync: |state| all(state, Kind::Service), reconcile };

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let key = change.key();
    if key.kind == Kind::Endpoints {
        let service = Key::new(Kind::Service, &key.namespace, &key.name);
        // Endpoints may be created before their Service. Reconciling them while the Service is missing would delete
        // them, so skip that case.
        return state.get(&service).map(|_| service).into_iter().collect();
    }
    affected_services(state, change)
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let own = Key::new(Kind::Endpoints, &key.namespace, &key.name);
    let old = state.get(&own);
    let Some(service) = state.get(key) else {
        let deletion = old.and_then(|old| delete(state, old, stamper));
        result.writes.extend(deletion);
        return result;
    };
    let selects = |service: &Object| service.service().is_some_and(|s| !s.selector.is_empty());
    if !selects(service) {
        return result;
    }
    let draft = match old {
        Some(old) => Draft::of(old),
        None if !accepts_new_objects(state, &key.namespace) => return result,
        None => Draft::new(Kind::Endpoints, &key.namespace, &key.name, stamper),
    };
    let value = service.parse::<Service>();
    let groups = groups(state, service, &value);
    let publish = value.spec().publish_not_ready_addresses();
    result.change(write(draft, service, &value, &groups, publish));
    result
}

fn write(
    mut draft: Draft,
    service: &Object,
    value: &Service,
    groups: &[Group<'_>],
    publish: bool,
) -> Draft {
    let mut labels = labels_of(value);
    labels[MANAGED_BY] = MANAGER.into();
    if value.spec().cluster_ip() == "None" {
        labels[HEADLESS] = "".into();
    }
    let mut remaining = ADDRESSES_MAX;
    let listed = |member: &&Member<'_>| publish || !member.terminating;
    let all: usize = groups.iter().map(|(_, members)| members.iter().filter(listed).count()).sum();
    let subsets: Vec<Value> = groups
        .iter()
        .filter_map(|(ports, members)| {
            let members: Vec<_> = members.iter().filter(listed).take(remaining).collect();
            remaining -= members.len();
            (!members.is_empty()).then(|| subset(ports, &members))
        })
        .collect();
    if !draft.value.metadata().has_owner_references() {
        draft = draft.owned_by(service);
    }
    let had = draft.value.metadata().annotations().has(OVER_CAPACITY);
    if had || all > ADDRESSES_MAX {
        draft.annotate(OVER_CAPACITY, (all > ADDRESSES_MAX).then_some("truncated"));
    }
    let mut draft = draft.with_meta("labels", labels);
    if let Value::Object(fields) = &mut draft.value {
        if subsets.is_empty() {
            fields.remove("subsets");
        } else {
            fields.insert("subsets".into(), subsets.into());
        }
    }
    draft
}

fn subset(ports: &[Port], members: &[&Member<'_>]) -> Value {
    let mut subset = Map::new();
    for (field, ready) in [("addresses", true), ("notReadyAddresses", false)] {
        let of = members.iter().filter(|member| member.ready == ready);
        let addresses: Vec<Value> = of.map(|member| address(member)).collect();
        if !addresses.is_empty() {
            subset.insert(field.into(), addresses.into());
        }
    }
    if !ports.is_empty() {
        let ports: Vec<Value> = ports.iter().map(Port::wire).collect();
        subset.insert("ports".into(), ports.into());
    }
    subset.into()
}

fn address(member: &Member<'_>) -> Value {
    member.identify(EndpointAddress(json!({"ip": member.ip.to_string()})))
}

#[cfg(test)]
mod tests {
    use skiff_api::Revision;

    use super::*;
    use crate::controllers::world::World;
    use crate::state::command::Write;

    #[test]
    fn manual_endpoints_are_deleted_with_their_service_but_may_precede_it() {
        let mut world = World::new(1);
        let object = |kind| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "db", "namespace": "d"}});
        let written = world.put(object("Endpoints"));
        let change = |was, now| Change { revision: Revision::default(), was, now };
        let made = change(None, Some(written));
        assert_eq!(wakes(&world.state, &made), []);
        let service = world.put(object("Service"));
        let key = service.key().clone();
        assert_eq!(wakes(&world.state, &made), std::slice::from_ref(&key));
        world.step(&CONTROLLER, &key);
        assert_eq!(world.list(Kind::Endpoints).len(), 1);
        world.apply(vec![Write::remove(&service)]);
        assert_eq!(wakes(&world.state, &change(Some(service), None)), std::slice::from_ref(&key));
        world.step(&CONTROLLER, &key);
        assert_eq!(world.list(Kind::Endpoints), []);
    }
}
