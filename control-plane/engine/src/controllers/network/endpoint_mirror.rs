//! Mirrors the user-written Endpoints of a Service without a selector into EndpointSlices, which nodes and gateways use
//! for routing. Follows Kubernetes' EndpointSlice mirroring controller.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Object};
use skiff_objects::{Endpoint, EndpointAddress, EndpointSlice, Endpoints, Parse as _};

use super::endpoint_slice::{MANAGED_BY, Port, SERVICE_NAME, SLICE_MAX, labels_of, name};
use crate::controllers::{Controller, Reconciliation, all};
use crate::state::apply::Change;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;
use crate::state::{State, accepts_new_objects};

/// The `managed-by` label value of a mirrored slice. Same as in Kubernetes, because other tools recognize it.
const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// The label that excludes an Endpoints object from mirroring.
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// The annotation of Endpoints that are used as a leader election lock.
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";

pub(crate) const CONTROLLER: Controller = Controller {
    name: "endpoint_mirror",
    wakes,
    resync: |state| all(state, Kind::Endpoints),
    reconcile,
};

fn wakes(_state: &State, change: &Change) -> Vec<Key> {
    let key = change.key();
    match key.kind {
        Kind::Endpoints => vec![key.clone()],
        Kind::Service => vec![Key::new(Kind::Endpoints, &key.namespace, &key.name)],
        Kind::EndpointSlice => {
            [&change.was, &change.now].into_iter().flatten().filter_map(mirrored).collect()
        }
        _ => Vec::new(),
    }
}

/// The key of the Endpoints that a slice mirrors.
fn mirrored(slice: &Object) -> Option<Key> {
    let labels = &slice.meta().labels;
    let ours = labels.get(MANAGED_BY) == Some(MANAGER);
    let name = labels.get(SERVICE_NAME)?;
    if !ours {
        return None;
    }
    Some(Key::new(Kind::Endpoints, &slice.key().namespace, name))
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(endpoints) = state.get(key) else {
        // The garbage collector deletes the slices of deleted Endpoints.
        return result;
    };
    let mut old = slices(state, endpoints);
    let contents =
        if is_to_be_mirrored(state, endpoints) { contents(&endpoints.parse()) } else { Vec::new() };
    let mut names = BTreeSet::new();
    for content in contents {
        let draft = match take_best_match(&mut old, &content) {
            Some(slice) => Draft::of(slice),
            None if accepts_new_objects(state, &key.namespace) => {
                let name = name(state, endpoints, &mut names);
                Draft::new(Kind::EndpointSlice, &key.namespace, &name, stamper)
                    .with_meta("generateName", format!("{}-", key.name).into())
                    .owned_by(endpoints)
            }
            None => continue,
        };
        result.change(write(draft, endpoints, content));
    }
    result.writes.extend(old.into_iter().map(Write::remove));
    result
}

fn is_to_be_mirrored(state: &State, endpoints: &Object) -> bool {
    let key = endpoints.key();
    let service = state.get(&Key::new(Kind::Service, &key.namespace, &key.name));
    let unselected = service.and_then(Object::service).is_some_and(|view| view.selector.is_empty());
    let is_lock = || endpoints.annotation(LEADER).is_some();
    unselected && endpoints.meta().labels.get(SKIP) != Some("true") && !is_lock()
}

/// The slices that mirror these Endpoints, sorted by name.
fn slices<'a>(state: &'a State, endpoints: &Object) -> Vec<&'a Object> {
    let all = state.list(Kind::EndpointSlice, Some(&endpoints.key().namespace));
    let owner = &endpoints.meta().uid;
    let is_owner = |slice: &&Object| slice.meta().controller().is_some_and(|of| of.uid == *owner);
    all.filter(is_owner).collect()
}

/// The desired contents of one slice.
struct MirroredSlice {
    family: &'static str,
    ports: Vec<Port>,
    endpoints: Vec<Value>,
}

/// Groups the addresses into slices by address family and ports. Subsets with the same ports are merged.
fn contents(endpoints: &Endpoints) -> Vec<MirroredSlice> {
    let mut groups: BTreeMap<(&str, Vec<Port>), Vec<Value>> = BTreeMap::new();
    for subset in endpoints.subsets().iter() {
        let ports = Port::all(subset.ports_json());
        for (field, ready) in [("addresses", true), ("notReadyAddresses", false)] {
            for address in subset[field].as_array().into_iter().flatten() {
                let address = EndpointAddress::of(address);
                if let Some(family) = family(address) {
                    let group = groups.entry((family, ports.clone())).or_default();
                    group.push(endpoint(address, ready));
                }
            }
        }
    }
    let mut contents = Vec::new();
    for ((family, ports), endpoints) in groups {
        let chunks = endpoints.chunks(SLICE_MAX).map(|chunk| MirroredSlice {
            family,
            ports: ports.clone(),
            endpoints: chunk.to_vec(),
        });
        contents.extend(chunks);
    }
    contents
}

fn family(address: &EndpointAddress) -> Option<&'static str> {
    match address.ip_opt()?.parse().ok()? {
        IpAddr::V4(_) => Some("IPv4"),
        IpAddr::V6(_) => Some("IPv6"),
    }
}

fn endpoint(address: &EndpointAddress, ready: bool) -> Value {
    let mut endpoint = json!({
        "addresses": [address.ip_json()],
        "conditions": {"ready": ready},
    });
    for field in ["hostname", "nodeName", "targetRef"] {
        if !address[field].is_null() {
            endpoint[field] = address[field].clone();
        }
    }
    endpoint
}

/// Removes and returns the existing slice that is closest to the desired `content`. The slice must have the same
/// address family. Equal ports are preferred, then the most addresses in common.
fn take_best_match<'a>(
    slices: &mut Vec<&'a Object>,
    content: &MirroredSlice,
) -> Option<&'a Object> {
    let wanted: BTreeSet<&str> = content.endpoints.iter().filter_map(ip).collect();
    let fitness = |value: &EndpointSlice| {
        let kept = value
            .endpoints()
            .iter()
            .filter_map(|endpoint| ip(endpoint))
            .filter(|ip| wanted.contains(ip));
        (Port::all(value.ports_json()) == content.ports, kept.count())
    };
    let values = slices.iter().map(|slice| slice.parse::<EndpointSlice>()).enumerate();
    let can = values.filter(|(_, value)| value.address_type() == content.family);
    let ranked = can.map(|(index, value)| (fitness(&value), std::cmp::Reverse(index)));
    let (_, std::cmp::Reverse(index)) = ranked.max()?;
    Some(slices.remove(index))
}

fn ip(endpoint: &Value) -> Option<&str> {
    Endpoint::of(endpoint).addresses().iter().next()
}

fn write(draft: Draft, endpoints: &Object, content: MirroredSlice) -> Draft {
    let mut labels = labels_of(&endpoints.to_value());
    labels[SERVICE_NAME] = endpoints.key().name.as_ref().into();
    labels[MANAGED_BY] = MANAGER.into();
    let ports: Vec<Value> = content.ports.iter().map(Port::wire).collect();
    draft
        .with_meta("labels", labels)
        .with("addressType", content.family.into())
        .with("endpoints", content.endpoints.into())
        .with("ports", ports.into())
}

#[cfg(test)]
mod tests {
    use skiff_api::Revision;

    use super::*;
    use crate::controllers::world::World;

    fn service(name: &str, selector: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name, "namespace": "d"},
            "spec": {"selector": selector, "clusterIP": "10.43.0.9", "ports": [{"port": 80}]}})
    }

    fn endpoints(name: &str, subsets: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Endpoints",
            "metadata": {"name": name, "namespace": "d", "labels": {"of": "db"}},
            "subsets": subsets})
    }

    fn subset(ready: &[&str], not_ready: &[&str], port: u16) -> Value {
        let of = |ips: &[&str]| ips.iter().map(|ip| json!({"ip": ip})).collect::<Vec<_>>();
        json!({"addresses": of(ready), "notReadyAddresses": of(not_ready),
            "ports": [{"name": "db", "port": port}]})
    }

    fn settle(world: &mut World) {
        for key in (CONTROLLER.resync)(&world.state) {
            world.step(&CONTROLLER, &key);
        }
    }

    /// Formats each EndpointSlice as `family port: address address`. A `-` follows each address that is not ready.
    fn slices(world: &World) -> Vec<String> {
        let spell = |slice: &Object| {
            let value = slice.to_value();
            Kind::EndpointSlice.schema().conform(&mut value.clone()).unwrap();
            let addresses: Vec<String> = value["endpoints"]
                .as_array()
                .unwrap()
                .iter()
                .map(|endpoint| {
                    let ready = endpoint["conditions"]["ready"] == true;
                    let mark = if ready { "" } else { "-" };
                    format!("{}{mark}", endpoint["addresses"][0].as_str().unwrap())
                })
                .collect();
            let family = value["addressType"].as_str().unwrap();
            let port = &value["ports"][0]["port"];
            format!("{family} {port}: {}", addresses.join(" "))
        };
        let mut all: Vec<String> = world.list(Kind::EndpointSlice).iter().map(spell).collect();
        all.sort();
        all
    }

    #[test]
    fn manual_endpoints_are_mirrored_while_eligible() {
        let key = Key::new(Kind::Endpoints, "d", "db");
        let mut world = World::new(1);
        world.put(service("db", json!({})));
        world.put(endpoints(
            "db",
            json!([
                subset(&["10.0.0.1"], &["10.0.0.2"], 5432),
                subset(&["10.0.0.3", "fd00::3"], &[], 5432),
                subset(&["10.0.0.1"], &[], 9187),
            ]),
        ));
        settle(&mut world);
        let first =
            ["IPv4 5432: 10.0.0.1 10.0.0.2- 10.0.0.3", "IPv4 9187: 10.0.0.1", "IPv6 5432: fd00::3"];
        assert_eq!(slices(&world), first);
        let made = world.list(Kind::EndpointSlice);
        let value = made.first().unwrap().to_value();
        let labels = &value["metadata"]["labels"];
        assert_eq!(*labels, json!({"of": "db", SERVICE_NAME: "db", MANAGED_BY: MANAGER}));
        assert_eq!(value["metadata"]["ownerReferences"][0]["kind"], "Endpoints");

        world.change(&key, |value| {
            value["subsets"] = json!([subset(&["10.0.0.4"], &[], 5432)]);
        });
        settle(&mut world);
        assert_eq!(slices(&world), ["IPv4 5432: 10.0.0.4"]);
        let kept = world.list(Kind::EndpointSlice).remove(0);
        assert!(made.iter().any(|old| old.meta().uid == kept.meta().uid));

        for (skip, expected) in [("true", 0), ("false", 1)] {
            world.change(&key, |value| {
                value["metadata"]["labels"][SKIP] = skip.into();
            });
            settle(&mut world);
            assert_eq!(slices(&world).len(), expected);
        }
        world.change(&Key::new(Kind::Service, "d", "db"), |value| {
            value["spec"]["selector"] = json!({"app": "db"});
        });
        settle(&mut world);
        assert_eq!(slices(&world), [""; 0], "the service selects pods now");
    }

    #[test]
    fn locks_and_orphans_are_not_mirrored_and_long_lists_are_truncated() {
        let mut world = World::new(1);
        world.put(endpoints("nobody", json!([subset(&["10.0.0.1"], &[], 80)])));
        world.put(service("lock", json!({})));
        let mut lock = endpoints("lock", json!([subset(&["10.0.0.1"], &[], 80)]));
        lock["metadata"]["annotations"] = json!({LEADER: "{}"});
        world.put(lock);
        settle(&mut world);
        assert_eq!(slices(&world), [""; 0]);
        world.put(service("many", json!({})));
        let ips: Vec<String> = (1..=250).map(|n| format!("10.0.0.{n}")).collect();
        let ips: Vec<&str> = ips.iter().map(String::as_str).collect();
        world.put(endpoints("many", json!([subset(&ips, &[], 80)])));
        settle(&mut world);
        let sizes = world.list(Kind::EndpointSlice);
        let mut sizes: Vec<usize> = sizes
            .iter()
            .map(|slice| slice.to_value()["endpoints"].as_array().unwrap().len())
            .collect();
        sizes.sort_unstable();
        assert_eq!(sizes, [50, 100, 100]);
    }

    #[test]
    fn a_change_of_any_related_object_triggers_a_reconcile() {
        let mut world = World::new(1);
        world.put(service("db", json!({})));
        world.put(endpoints("db", json!([subset(&["10.0.0.1"], &[], 80)])));
        settle(&mut world);
        let slice = world.list(Kind::EndpointSlice).remove(0);
        let service = world.list(Kind::Service).remove(0);
        let endpoints = world.list(Kind::Endpoints).remove(0);
        for object in [slice, service, endpoints] {
            let change = Change { revision: Revision::default(), was: Some(object), now: None };
            let keys = wakes(&world.state, &change);
            assert_eq!(keys, [Key::new(Kind::Endpoints, "d", "db")]);
        }
    }
}
