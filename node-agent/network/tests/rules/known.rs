//! Builders for the Services, endpoints and NetworkPolicies that tests pass to the rule syncer.

use serde_json::{Value, json};
use skiff_api::{Kind, replicas};
use skiff_client::Event;
use skiff_network::Catalog;
use skiff_network::rules::Policies;

use crate::world::World;

/// The Services and endpoints that a node would receive from the servers.
#[derive(Clone, Default)]
pub(crate) struct Known {
    pub(crate) catalog: Catalog,
    revision: u64,
    services: Vec<Value>,
}

/// An EndpointSlice entry for the named fake pod.
pub(crate) fn endpoint(world: &World, name: &str) -> Value {
    let node = if name == "far" { "n2" } else { "n1" };
    json!({"addresses": [world.address(name)], "nodeName": node,
        "conditions": {"ready": true}})
}

impl Known {
    /// Marks the catalog as synced without adding a Service.
    pub(crate) fn synced(mut self) -> Self {
        self.catalog.synced = true;
        self.endpoints("nothing", std::iter::empty());
        self
    }

    /// Adds a Service with a cluster IP, one TCP port and one UDP port. `more` overrides spec fields.
    pub(crate) fn service(&mut self, name: &str, more: Value) {
        let mut spec = json!({"clusterIP": crate::CLUSTER_IP, "clusterIPs": [crate::CLUSTER_IP],
            "ports": [{"name": "http", "port": 80, "protocol": "TCP"},
                {"name": "dns", "port": 53, "protocol": "UDP"}]});
        for (field, value) in more.as_object().unwrap() {
            spec[field] = value.clone();
        }
        let service = json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name, "namespace": "shop"}, "spec": spec});
        self.catalog.apply(Kind::Service, Event::Applied(service.clone()));
        self.services.push(service);
        self.catalog.synced = true;
    }

    /// Adds or changes the node of the pod `far`.
    pub(crate) fn other_node(&mut self, address: &str, ready: &str) {
        let node = json!({"metadata": {"name": "n2"}, "spec": {"podCIDR": "10.42.1.0/24"},
            "status": {"addresses": [{"type": "InternalIP", "address": address}],
                "conditions": [{"type": "Ready", "status": ready}]}});
        self.catalog.apply(Kind::Node, Event::Applied(node));
        self.endpoints("nothing", std::iter::empty());
    }

    /// Assigns the node port `port` to both ports of the Service.
    pub(crate) fn node_port(&mut self, name: &str, port: u16) {
        let of = |service: &&mut Value| service["metadata"]["name"] == name;
        let service = self.services.iter_mut().find(of).unwrap();
        service["spec"]["ports"][0]["nodePort"] = port.into();
        service["spec"]["ports"][1]["nodePort"] = port.into();
        self.catalog.apply(Kind::Service, Event::Applied(service.clone()));
    }

    /// Sets the Compose service `app`, with the addresses 10.43.1.1 to 10.43.1.3, these pods, and these holders.
    pub(crate) fn replicas(&mut self, world: &World, pods: &[&str], holders: &str) {
        let service = json!({"spec": {"clusterIP": "None"}, "metadata": {"name": "app", "namespace": "shop",
            "annotations": {replicas::ADDRESSES: "10.43.1.1,10.43.1.2,10.43.1.3"}}});
        self.catalog.apply(Kind::Service, Event::Applied(service));
        self.catalog.synced = true;
        self.revision += 1;
        let mut endpoints: Vec<Value> = pods.iter().map(|name| endpoint(world, name)).collect();
        for (endpoint, name) in endpoints.iter_mut().zip(pods) {
            endpoint["targetRef"] = json!({"kind": "Pod", "name": name});
        }
        let slice = json!({"addressType": "IPv4", "endpoints": endpoints,
            "metadata": {"name": "app-a", "namespace": "shop", "resourceVersion": self.revision.to_string(),
                "labels": {"kubernetes.io/service-name": "app"}, "annotations": {replicas::HOLDERS: holders}}});
        self.catalog.apply(Kind::EndpointSlice, Event::Applied(slice));
    }

    /// Replaces the endpoints of a Service.
    pub(crate) fn endpoints(&mut self, service: &str, endpoints: impl Iterator<Item = Value>) {
        self.revision += 1;
        let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "addressType": "IPv4",
            "metadata": {"name": format!("{service}-a"), "namespace": "shop",
                "resourceVersion": self.revision.to_string(),
                "labels": {"kubernetes.io/service-name": service}},
            "ports": [{"name": "http", "port": crate::world::PORT, "protocol": "TCP"},
                {"name": "dns", "port": crate::world::PORT, "protocol": "UDP"}],
            "endpoints": endpoints.collect::<Vec<_>>()});
        self.catalog.apply(Kind::EndpointSlice, Event::Applied(slice));
    }
}

/// One NetworkPolicy and the given pods, all in the namespace `shop`. Each pod is labeled with its own name.
pub(crate) fn policies(world: &World, spec: &Value, pods: &[&str]) -> Policies {
    let mut policies = Policies::default();
    let policy = json!({"metadata": {"name": "p", "namespace": "shop"}, "spec": spec});
    policies.apply(Kind::NetworkPolicy, Event::Applied(policy));
    for name in pods {
        let pod = json!({"type": "PUT", "namespace": "shop", "name": name,
            "labels": {"app": name}, "ip": world.address(name), "node": "n1",
            "ports": [{"name": "web", "protocol": "TCP", "port": crate::world::PORT}]});
        policies.apply_line(pod.to_string().as_bytes()).unwrap();
    }
    policies
}
