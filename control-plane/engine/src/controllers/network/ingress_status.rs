//! Publishes the gateways' addresses in the status of the Ingresses that Skiff serves, and removes them from Ingresses
//! that it no longer serves.
//!
//! Skiff's status entries list ports, whereas other ingress controllers' entries do not. This distinguishes a stale
//! Skiff entry from one that another controller wrote. The exception is a controller such as Traefik, which copies the
//! entries of its LoadBalancer Service with their ports.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_api::gateway::{Elsewhere, elsewhere};
use skiff_objects::{Ingress, LoadBalancerIngress, Parse as _, Service, Typed as _};

use super::addresses;
use crate::controllers::warning;
use crate::object::event;
use crate::policy::ingress_class;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;
use crate::state::{State, accepts_new_objects};

const SOURCE: &str = "ingress-controller";

/// The addresses or host names at which clients reach gateways, each with its ports.
pub type GatewayAddresses = BTreeMap<String, BTreeSet<u16>>;

/// The Event message for an Ingress without an address. It mentions approval because a gateway does not report its
/// address until an administrator approves it.
const NO_GATEWAY: &str = "No gateway is available for this Ingress. Start an agent with --gateway, and approve it: `skiff label \
     node NAME node-restriction.kubernetes.io/gateway=true`. `skiff gateway status` lists the gateways.";

/// The writes that publish the gateways' addresses on every Ingress that Skiff serves, and remove them from all others.
/// Records an Event on an Ingress that moved to another class, has no existing class, or has no gateway.
#[must_use]
pub fn ingress_statuses(
    state: &State,
    reached: &GatewayAddresses,
    stamper: &mut Stamper,
) -> Vec<Write> {
    let here: Vec<Value> = reached.iter().map(entry).collect();
    let listed = ingress_class::list(state);
    let classes = ingress_class::read(&listed);
    let copied = LazyCell::new(|| balancer_ports(state));
    let is_skiffs =
        |entry: &LoadBalancerIngress| ports_of(entry).any(|port| !copied.contains(&port));
    let mut writes = Vec::new();
    for ingress in state.list(Kind::Ingress, None) {
        let mut draft = Draft::of(ingress);
        let why = elsewhere(ingress_class::named(draft.get()), &classes);
        let has_no_controller = matches!(why, Some(Elsewhere::Unknown(_) | Elsewhere::NoDefault));
        let why = why.map(|why| format!("Skiff's gateways do not serve this Ingress: {why}"));
        let note = why.as_deref().map(|why| warning(ingress, SOURCE, "NotServed", why));
        let known = draft.get::<Ingress>().status().load_balancer().ingress();
        let wanted = if why.is_none() { &here[..] } else { &[] };
        if let Some(note) = note
            && has_no_controller
            && known.is_empty()
            && accepts_new_objects(state, &ingress.key().namespace)
            && event::last_recorded(state, &note).is_none()
        {
            writes.push(event::record(state, &note, stamper));
        }
        if why.is_none() && here.is_empty() && accepts_new_objects(state, &ingress.key().namespace)
        {
            let note = warning(ingress, SOURCE, "NoGateway", NO_GATEWAY);
            if !known.is_empty() || event::last_recorded(state, &note).is_none() {
                writes.push(event::record(state, &note, stamper));
            }
        }
        if known == LoadBalancerIngress::all(wanted)
            || (why.is_some() && !known.iter().all(is_skiffs))
        {
            continue;
        }
        draft.edit::<Ingress>().status_mut().set_load_balancer(if wanted.is_empty() {
            json!({})
        } else {
            json!({ "ingress": wanted })
        });
        writes.extend(note.map(|note| event::record(state, &note, stamper)));
        writes.extend(draft.write());
    }
    writes
}

fn entry((address, ports): (&String, &BTreeSet<u16>)) -> Value {
    let ports: Vec<Value> =
        ports.iter().map(|port| json!({"port": port, "protocol": "TCP"})).collect();
    match address.parse::<IpAddr>() {
        Ok(ip) => json!({"ip": ip.to_string(), "ports": ports}),
        Err(_) => json!({"hostname": address, "ports": ports}),
    }
}

/// The ports that a status entry lists, each with the entry's address.
fn ports_of(entry: &LoadBalancerIngress) -> impl Iterator<Item = (String, i64)> {
    entry.ports().iter().map(|port| (entry.ip().to_owned(), port.port()))
}

/// The addresses and ports in the statuses of all LoadBalancer Services.
fn balancer_ports(state: &State) -> BTreeSet<(String, i64)> {
    let mut ports = BTreeSet::new();
    for service in addresses::balanced(state).map(|service| service.parse::<Service>()) {
        let entries = service.status().load_balancer().ingress();
        ports.extend(entries.iter().flat_map(ports_of));
    }
    ports
}

#[cfg(test)]
mod tests {
    use skiff_api::Object;

    use super::*;
    use crate::controllers::world::World;

    fn ingress(name: &str, class: Option<&str>, at: &str) -> Value {
        let status = match at {
            "" => json!({}),
            at => json!({"ingress": [{"ip": at}]}),
        };
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": name, "namespace": "d"},
            "spec": {"ingressClassName": class}, "status": {"loadBalancer": status}})
    }

    fn statuses(world: &World) -> String {
        let spell = |object: &Object| {
            let value = object.to_value();
            let all = value["status"]["loadBalancer"]["ingress"].as_array();
            let all: Vec<String> = all
                .into_iter()
                .flatten()
                .map(|address| {
                    let place = address["ip"].as_str().or_else(|| address["hostname"].as_str());
                    let ports = address["ports"]
                        .as_array()
                        .into_iter()
                        .flatten()
                        .map(|port| format!(":{}", port["port"]));
                    place.unwrap().to_owned() + &ports.collect::<String>()
                })
                .collect();
            format!("{}={}", object.key().name, all.join(","))
        };
        let all: Vec<String> = world.list(Kind::Ingress).iter().map(spell).collect();
        all.join(" ")
    }

    /// Runs the Ingress status controller, applies its writes, and asserts that a second pass writes nothing.
    fn settle(world: &mut World, reached: &[(&str, u16)]) {
        let mut wanted = GatewayAddresses::new();
        for (address, port) in reached {
            let ports = wanted.entry((*address).to_owned()).or_default();
            ports.insert(*port);
        }
        let mut stamper = world.stamper();
        let writes = ingress_statuses(&world.state, &wanted, &mut stamper);
        world.apply(writes);
        assert_eq!(ingress_statuses(&world.state, &wanted, &mut stamper), []);
    }

    #[test]
    fn our_ingresses_name_the_gateways() {
        let mut world = World::new(1);
        world.put(ingress("a", Some("skiff"), ""));
        world.put(ingress("b", Some("nginx"), "10.0.0.1"));
        world.put(ingress("c", None, "10.9.9.9"));
        let steps: [(&[(&str, u16)], &str); 4] = [
            (&[], "a= b=10.0.0.1 c="),
            (
                &[("10.0.0.2", 80), ("10.0.0.1", 80), ("10.0.0.1", 443)],
                "a=10.0.0.1:80:443,10.0.0.2:80 b=10.0.0.1 c=10.0.0.1:80:443,10.0.0.2:80",
            ),
            (&[("edge.example", 80)], "a=edge.example:80 b=10.0.0.1 c=edge.example:80"),
            (&[], "a= b=10.0.0.1 c="),
        ];
        for (reached, expected) in steps {
            settle(&mut world, reached);
            assert_eq!(statuses(&world), expected);
        }
        assert!(world.event_messages("NotServed").is_empty());
        assert_eq!(world.event_messages("NoGateway"), [NO_GATEWAY; 2]);
    }

    #[test]
    fn a_status_that_another_controller_copied_from_its_service_stays() {
        let mut world = World::new(1);
        let status =
            json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.2", "ports": [{"port": 80}]}]}});
        world.put(json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "lb", "namespace": "d"},
            "spec": {"type": "LoadBalancer"}, "status": status}));
        let mut served = ingress("a", Some("traefik"), "");
        served["status"] = status;
        world.put(served);
        settle(&mut world, &[("10.0.0.1", 80)]);
        assert_eq!(statuses(&world), "a=10.0.0.2:80");
    }

    #[test]
    fn an_ingress_that_names_another_class_loses_its_address_with_an_event() {
        for before in [Some("skiff"), None, Some("other")] {
            let mut world = World::new(1);
            world.put(ingress("a", before, ""));
            settle(&mut world, &[("10.0.0.1", 80)]);
            let mut moved = world.state.list(Kind::Ingress, None).next().unwrap().to_value();
            moved["spec"]["ingressClassName"] = "other".into();
            world.put(moved);
            settle(&mut world, &[("10.0.0.1", 80)]);
            assert_eq!(
                (statuses(&world).as_str(), world.event_messages("NotServed").len()),
                ("a=", 1)
            );
        }
    }

    #[test]
    fn an_ingress_claimed_by_another_class_loses_its_address_with_an_event() {
        let mut world = World::new(1);
        world.put(ingress("a", Some("skiff"), ""));
        world.put(ingress("b", None, ""));
        settle(&mut world, &[("10.0.0.1", 80)]);
        assert_eq!(statuses(&world), "a=10.0.0.1:80 b=10.0.0.1:80");
        world.put(json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
            "metadata": {"name": "other"}, "spec": {"controller": "example.com/other"}}));
        // The gateway's address may have changed at the same time.
        settle(&mut world, &[("10.0.0.7", 80)]);
        assert_eq!(statuses(&world), "a=10.0.0.7:80 b=");
        let said = world.event_messages("NotServed");
        assert_eq!(said.len(), 1, "{said:?}");
        let why = "it names no class, and no IngressClass is the default";
        assert!(said[0].contains(why), "{said:?}");
    }
}
