//! The read-only kinds ServiceCIDR and IPAddress. Their objects are derived from the network settings and the Services
//! for each request, and never stored, so they cannot disagree with the allocator.

use std::net::IpAddr;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Object, Reason};
use skiff_engine::policy::network::{API_SERVICE, CONFIG_NAME, CONFIG_NAMESPACE, Settings};
use skiff_engine::{Change, Stamper, State};
use skiff_objects::{ConfigMap, Parse as _};
use skiff_store::watch::Interest;

use super::json::set;
use crate::http::response::{Refused, refuse};

/// A kind whose objects are derived.
#[derive(Clone, Copy, Debug)]
pub(super) enum Derived {
    /// One ServiceCIDR, for the Service range.
    Range,
    /// An IPAddress for each cluster IP.
    Addresses,
}

impl Derived {
    /// The verbs that these kinds support.
    pub(super) const VERBS: [&str; 3] = ["get", "list", "watch"];

    pub(super) const fn of(kind: Kind) -> Option<Self> {
        match kind {
            Kind::ServiceCIDR => Some(Self::Range),
            Kind::IPAddress => Some(Self::Addresses),
            _ => None,
        }
    }

    /// The response to any other verb.
    pub(super) fn read_only(self) -> Refused {
        let message = match self {
            Self::Range => {
                "ServiceCIDRs are read-only: the Service range is set when the cluster is created"
            }
            Self::Addresses => {
                "IPAddresses are read-only: they show the Services' cluster IPs; to reserve one, set a Service's \
                 spec.clusterIP"
            }
        };
        refuse(Reason::MethodNotAllowed, message)
    }

    /// The stored objects that the derived ones come from.
    pub(super) fn sources(self) -> Interest {
        match self {
            Self::Range => Interest::Object(settings_key()),
            Self::Addresses => Interest::Kind(Kind::Service),
        }
    }

    /// A state with only the derived objects, at the revision of `stored`.
    pub(super) fn state(self, stored: &State) -> State {
        let sources: Vec<&Object> = match self {
            Self::Range => stored.get(&settings_key()).into_iter().collect(),
            Self::Addresses => stored.list(Kind::Service, None).collect(),
        };
        let objects = sources.into_iter().flat_map(|source| self.objects(source));
        State::restore(stored.revision(), objects)
    }

    /// The changes of derived objects that follow from a change of one of the [`sources`](Self::sources).
    pub(super) fn changes(self, change: &Change) -> Vec<Change> {
        let objects = |side: &Option<Object>| {
            let source = side.as_ref();
            source.map_or_else(Vec::new, |source| self.objects(source))
        };
        let revision = change.revision;
        let mut added = objects(&change.now);
        let mut changes = Vec::new();
        for was in objects(&change.was) {
            let kept = added.iter().position(|now| now.key() == was.key());
            changes.push(Change {
                revision,
                was: Some(was),
                now: kept.map(|index| added.remove(index)),
            });
        }
        changes.extend(added.into_iter().map(|now| Change { revision, was: None, now: Some(now) }));
        changes
    }

    /// The objects that come from `source`. They have its revision and creation time.
    fn objects(self, source: &Object) -> Vec<Object> {
        let values = match self {
            Self::Range => vec![range(source)],
            Self::Addresses => {
                let ips = source.service().into_iter().flat_map(|service| &service.cluster_ips);
                ips.map(|ip| address(source, *ip)).collect()
            }
        };
        let objects = values.into_iter().flat_map(Object::from_value);
        objects.map(|object| object.with_revision(source.revision())).collect()
    }
}

fn settings_key() -> Key {
    Key::new(Kind::ConfigMap, CONFIG_NAMESPACE, CONFIG_NAME)
}

fn range(settings: &Object) -> Value {
    let range = Settings::of(settings.parse::<ConfigMap>().data()).services;
    let ready = json!({"type": "Ready", "status": "True", "reason": "", "message": "Kubernetes Service CIDR is ready",
        "lastTransitionTime": settings.meta().created.rfc3339()});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
        "metadata": metadata(settings, API_SERVICE.1),
        "spec": {"cidrs": [range.to_string()]}, "status": {"conditions": [ready]}})
}

fn address(service: &Object, ip: IpAddr) -> Value {
    let family = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
    let labels = json!({"ipaddress.kubernetes.io/ip-family": family,
        "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io"});
    let mut metadata = metadata(service, &ip.to_string());
    set(&mut metadata, "labels", labels);
    let key = service.key();
    let parent =
        json!({"group": "", "resource": "services", "namespace": key.namespace, "name": key.name});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "IPAddress", "metadata": metadata,
        "spec": {"parentRef": parent}})
}

/// The UID depends only on the source's UID and `name`, so that all servers agree on it.
fn metadata(source: &Object, name: &str) -> Value {
    let meta = source.meta();
    let seed = skiff_engine::digest([meta.uid.as_str(), name].map(str::as_bytes));
    let uid = Stamper::new(meta.created, seed).uid();
    json!({"name": name, "uid": uid.as_str(), "creationTimestamp": meta.created.rfc3339()})
}
