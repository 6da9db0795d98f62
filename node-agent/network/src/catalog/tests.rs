use serde_json::{Value, json};
use skiff_api::{Kind, Revision};
use skiff_client::Event;

use super::{Catalog, Cidr, DrainState, Reach, ServiceKey};

fn service(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "namespace": "shop"},
        "spec": {"clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9"],
            "ports": [{"name": "http", "port": 80, "targetPort": 8080, "protocol": "TCP"}]}})
}

/// An EndpointSlice of the Service `of`. Each endpoint is (last octet of its address, ready, serving, terminating).
fn slice(name: &str, of: &str, revision: u64, endpoints: &[(u8, bool, bool, bool)]) -> Value {
    let endpoint = |(number, ready, serving, terminating): &(u8, bool, bool, bool)| {
        json!({"addresses": [format!("10.42.0.{number}")], "nodeName": "n1",
            "conditions": {"ready": ready, "serving": serving, "terminating": terminating},
            "targetRef": {"kind": "Pod", "name": format!("p{number}"), "uid": format!("u{number}")}})
    };
    json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": name, "namespace": "shop", "resourceVersion": revision.to_string(),
            "labels": {"kubernetes.io/service-name": of}},
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
        "endpoints": endpoints.iter().map(endpoint).collect::<Vec<_>>()})
}

fn catalog(events: Vec<(Kind, Event)>) -> Catalog {
    let mut catalog = Catalog::default();
    for (kind, event) in events {
        catalog.apply(kind, event);
    }
    catalog
}

fn addresses(catalog: &Catalog) -> Vec<String> {
    let key = ServiceKey::new("shop", "cart");
    let service = catalog.service(&key).unwrap();
    catalog
        .backends(&key, &service.ports[0])
        .iter()
        .map(|backend| format!("{}:{}", backend.address, backend.port))
        .collect()
}

/// An endpoint as (last octet of its address, ready, serving, terminating).
type Endpoint = (u8, bool, bool, bool);

#[test]
fn new_connections_go_to_ready_endpoints_and_fall_back_to_serving_ones() {
    let cases: [(&str, &[Endpoint], &[&str]); 6] = [
        ("none", &[], &[]),
        (
            "one ready, one on its way out",
            &[(2, true, true, false), (3, false, true, true)],
            &["10.42.0.2:8080"],
        ),
        (
            "all on their way out",
            &[(2, false, true, true), (3, false, false, true)],
            &["10.42.0.2:8080"],
        ),
        ("not ready", &[(2, false, false, false)], &[]),
        (
            "the only one is published, but neither serves nor stays",
            &[(2, true, false, true)],
            &["10.42.0.2:8080"],
        ),
        (
            "one on its way out that is published all the same",
            &[(2, true, true, true), (3, true, true, false)],
            &["10.42.0.3:8080"],
        ),
    ];
    for (case, endpoints, expected) in cases {
        let catalog = catalog(vec![
            (Kind::Service, Event::Applied(service("cart"))),
            (Kind::EndpointSlice, Event::Applied(slice("cart-a", "cart", 7, endpoints))),
        ]);
        assert_eq!(addresses(&catalog), expected, "{case}");
    }
}

#[test]
fn changes_are_found_by_service() {
    let before = catalog(vec![
        (Kind::Service, Event::Restarted(vec![service("cart"), service("user")])),
        (
            Kind::EndpointSlice,
            Event::Restarted(vec![
                slice("cart-a", "cart", 7, &[(2, true, true, false)]),
                slice("user-a", "user", 8, &[(4, true, true, false)]),
            ]),
        ),
    ]);
    assert_eq!(before.revision, Revision(8));
    let mut after = before.clone();
    after.apply(
        Kind::EndpointSlice,
        Event::Applied(slice("cart-a", "cart", 9, &[(3, true, true, false)])),
    );
    let changed: Vec<_> = after.changed_since(&before).into_iter().collect();
    assert_eq!(changed, [ServiceKey::new("shop", "cart")]);
    assert_eq!(addresses(&after), ["10.42.0.3:8080"]);
    assert_eq!(addresses(&before), ["10.42.0.2:8080"], "it never changes");
    after.apply(Kind::EndpointSlice, Event::Deleted(slice("cart-a", "cart", 10, &[])));
    assert!(addresses(&after).is_empty());
    assert_eq!(after.revision, Revision(10));
}

#[test]
fn a_pod_has_left_when_no_slice_sends_it_anything_new() {
    let with = |endpoints: &[(u8, bool, bool, bool)]| {
        catalog(vec![
            (Kind::EndpointSlice, Event::Applied(slice("cart-a", "cart", 7, endpoints))),
            (
                Kind::EndpointSlice,
                Event::Applied(slice("user-a", "user", 9, &[(2, false, true, true)])),
            ),
        ])
    };
    let ready = with(&[(2, true, true, false)]);
    assert_eq!(ready.drain_state("shop", "u2"), DrainState::StillReceiving);
    assert_eq!(ready.drain_state("shop", "u5"), DrainState::NoEndpoint);
    assert_eq!(ready.drain_state("elsewhere", "u2"), DrainState::NoEndpoint);
    let going = with(&[(2, false, true, true)]);
    assert_eq!(going.drain_state("shop", "u2"), DrainState::DrainingSince(Revision(9)));
    let published = with(&[(2, true, true, true)]);
    assert_eq!(
        published.drain_state("shop", "u2"),
        DrainState::DrainingSince(Revision(9)),
        "its service publishes what is not ready"
    );
}

#[test]
fn services_are_read_by_how_they_are_reached() {
    let mut headless = service("cart");
    headless["spec"]["clusterIP"] = "None".into();
    let mut outside = service("cart");
    outside["spec"]["type"] = "ExternalName".into();
    outside["spec"]["externalName"] = "example.org".into();
    let cases = [
        (service("cart"), Reach::ClusterIp(vec!["10.43.0.9".parse().unwrap()])),
        (headless, Reach::Endpoints),
        (outside, Reach::Name("example.org".into())),
    ];
    for (value, expected) in cases {
        let catalog = catalog(vec![(Kind::Service, Event::Applied(value))]);
        let found = catalog.service(&ServiceKey::new("shop", "cart")).unwrap();
        assert_eq!(found.reach, expected);
    }
}

#[test]
fn ranges_are_parsed_split_and_queried() {
    let range: Cidr = "10.42.3.7/24".parse().unwrap();
    assert_eq!(range.to_string(), "10.42.3.0/24");
    assert_eq!(range.gateway().to_string(), "10.42.3.1");
    assert!(range.contains("10.42.3.255".parse().unwrap()));
    assert!(!range.contains("10.42.4.0".parse().unwrap()));
    assert!(!range.contains("fd00::1".parse().unwrap()));
    let all: Cidr = "0.0.0.0/0".parse().unwrap();
    assert!(all.contains("255.1.1.1".parse().unwrap()));
    for wrong in ["", "10.0.0.0", "10.0.0.0/33", "a/8", "10.0.0.0/-1"] {
        assert!(wrong.parse::<Cidr>().is_err(), "{wrong}");
    }
}

#[test]
fn the_routing_view_has_all_that_the_catalog_reads() {
    let read = |node| {
        let mut catalog = Catalog::default();
        catalog.apply(Kind::Node, Event::Applied(node));
        catalog.node("a").cloned().unwrap()
    };
    let node = |annotation: &str, ready| {
        json!({
            "metadata": {"name": "a", "annotations": {annotation: "1s"}},
            "spec": {"podCIDR": "10.42.1.0/24"},
            "status": {
                "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}, {"type": super::ADDRESS_TYPE, "address": "10.42.1.254"}],
                "conditions": [{"type": "Ready", "status": ready}],
            },
        })
    };
    let mode = format!("{}mode", super::ANNOTATION_PREFIX);
    let new = json!({"metadata": {"name": "a"}});
    for node in
        [node(&mode, "True"), node("x", "Unknown"), node(skiff_api::BACK_WITHIN, "True"), new]
    {
        assert_eq!(read(skiff_api::routing::view(&node)), read(node));
    }
}

#[test]
fn a_field_that_routing_does_not_use_cannot_hide_a_service() {
    let service = json!({"metadata": {"name": "web", "namespace": "d", "managedFields": [{"time": "never"}]},
        "spec": {"clusterIP": "10.43.0.9"}, "status": {"conditions": [{"type": "Checked", "status": "True"}]}});
    let mut catalog = Catalog::default();
    catalog.apply(Kind::Service, Event::Applied(service));
    assert_eq!(catalog.services().count(), 1);
}

#[test]
fn endpoints_that_are_cut_off_are_left_out_while_others_remain() {
    let mut other = slice("cart-b", "cart", 8, &[(3, true, true, false)]);
    other["endpoints"][0]["nodeName"] = "n2".into();
    let slices = vec![slice("cart-a", "cart", 7, &[(2, true, true, false)]), other];
    let before = catalog(vec![
        (Kind::Service, Event::Applied(service("cart"))),
        (Kind::EndpointSlice, Event::Restarted(slices)),
    ]);
    let rows: [(&[&str], &[&str]); 2] =
        [(&["n1"], &["10.42.0.3:8080"]), (&["n1", "n2"], &["10.42.0.2:8080", "10.42.0.3:8080"])];
    for (nodes, expected) in rows {
        let mut after = before.clone();
        after.cut_off = nodes.iter().map(|node| (*node).into()).collect();
        assert_eq!(addresses(&after), expected);
        assert_eq!(after.changed_since(&before).len(), 1);
    }
}
