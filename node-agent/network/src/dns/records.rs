//! The DNS data of each service, extracted from the catalog. It holds nothing that is secret within the cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Protocol, Reach, ServiceKey};

/// The DNS data of one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The service's namespace.
    pub namespace: Arc<str>,
    /// The service's name.
    pub name: Arc<str>,
    /// What the service's name resolves to.
    pub leads: ResolvesTo,
    /// The endpoints that are published in DNS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Group>,
    /// The service's additional names in its namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<Arc<str>>,
    /// The networks of several Compose projects on which its names resolve too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// The addresses of replicas that the service no longer has. They still lead to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub surplus: Vec<IpAddr>,
}

/// What a service's name resolves to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ResolvesTo {
    /// The service's cluster IPs.
    Addresses {
        /// The cluster IPs.
        ips: Vec<IpAddr>,
        /// The service's named ports.
        ports: Vec<Port>,
    },
    /// The addresses of the service's endpoints (headless service).
    Endpoints,
    /// Another DNS name (`ExternalName`).
    Name(Arc<str>),
}

/// A named port, published as an SRV record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// The port's name.
    pub name: Arc<str>,
    /// The port's protocol, in lower case.
    pub protocol: String,
    /// The port number.
    pub port: u16,
}

/// Endpoints that have the same ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The ports that these endpoints share.
    pub ports: Vec<Port>,
    /// The endpoints.
    pub endpoints: Vec<Endpoint>,
}

/// An endpoint that is published in DNS.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Endpoint {
    /// The endpoint's IP address.
    pub ip: IpAddr,
    /// The endpoint's hostname, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<Arc<str>>,
    /// For a Compose service, its pod's name. That is the hostname of one of several replicas, so peers must resolve it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Arc<str>>,
    /// Whether this node cannot reach it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cut_off: bool,
}

impl Endpoint {
    /// The endpoint's label under the service's name: its hostname, or else its address with dashes.
    #[must_use]
    pub fn label(&self) -> String {
        match &self.hostname {
            Some(name) => name.to_lowercase(),
            None => self.ip.to_string().replace(['.', ':'], "-"),
        }
    }
}

impl Entry {
    /// Extracts the entry of a service. Returns `None` if the catalog lacks the service.
    #[must_use]
    pub fn read(catalog: &Catalog, key: &ServiceKey) -> Option<Self> {
        let service = catalog.service(key)?;
        let (of_replicas, surplus) = catalog.replica_addresses(service);
        let has_replicas = !of_replicas.is_empty();
        let addresses = |ips| ResolvesTo::Addresses {
            ips,
            ports: named(service.ports.iter().map(|p| (&p.name, p.protocol, p.port))),
        };
        let leads = match &service.reach {
            Reach::ClusterIp(ips) => addresses(ips.clone()),
            Reach::Endpoints if has_replicas => {
                addresses(of_replicas.iter().copied().map(IpAddr::V4).collect())
            }
            Reach::Endpoints => ResolvesTo::Endpoints,
            Reach::Name(name) => ResolvesTo::Name(Arc::clone(name)),
        };
        let group = |slice: &Arc<crate::catalog::Slice>| {
            let wanted = slice
                .endpoints
                .iter()
                .filter(|endpoint| endpoint.ready || service.publish_not_ready || has_replicas);
            let endpoints: BTreeSet<Endpoint> = wanted
                .map(|endpoint| Endpoint {
                    ip: endpoint.address,
                    hostname: endpoint.hostname.clone(),
                    pod: if has_replicas { endpoint.pod_name.clone() } else { None },
                    // The members of a cluster find each other through such a service, and must see all.
                    is_cut_off: catalog.is_cut_off(endpoint) && !service.publish_not_ready,
                })
                .collect();
            Group {
                ports: named(slice.ports.iter().map(|p| (&p.name, p.protocol, p.port))),
                endpoints: endpoints.into_iter().collect(),
            }
        };
        let groups = catalog.slices_of(key).map(group);
        Some(Self {
            namespace: Arc::clone(&key.namespace),
            name: Arc::clone(&key.name),
            leads,
            aliases: service.aliases.clone(),
            networks: service.networks.clone(),
            surplus: surplus.iter().copied().map(IpAddr::V4).collect(),
            groups: groups.filter(|group| !group.endpoints.is_empty()).collect(),
        })
    }

    /// The distinct endpoints of all groups.
    #[must_use]
    pub fn endpoints(&self) -> BTreeSet<&Endpoint> {
        self.groups.iter().flat_map(|group| &group.endpoints).collect()
    }

    /// The addresses for the name of a headless service. Those that are cut off count only if no others remain.
    pub(super) fn usable_addresses(&self) -> Vec<IpAddr> {
        let mut endpoints = self.endpoints();
        if endpoints.iter().any(|endpoint| !endpoint.is_cut_off) {
            endpoints.retain(|endpoint| !endpoint.is_cut_off);
        }
        endpoints.into_iter().map(|endpoint| endpoint.ip).collect()
    }

    /// The addresses that belong to the service itself.
    pub(super) fn own_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let resolved = match &self.leads {
            ResolvesTo::Addresses { ips, .. } => ips.as_slice(),
            ResolvesTo::Endpoints | ResolvesTo::Name(_) => &[],
        };
        resolved.iter().chain(&self.surplus).copied()
    }

    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let endpoints = self.groups.iter().flat_map(|group| &group.endpoints);
        self.own_addresses().chain(endpoints.map(|endpoint| endpoint.ip))
    }

    /// Its aliases, and the names of its pods.
    fn further_names(&self) -> impl Iterator<Item = &Arc<str>> {
        let endpoints = self.groups.iter().flat_map(|group| &group.endpoints);
        self.aliases.iter().chain(endpoints.filter_map(|endpoint| endpoint.pod.as_ref()))
    }

    /// The addresses for one of [`Self::further_names`].
    fn resolve(&self, name: &str) -> Vec<IpAddr> {
        if !self.aliases.iter().any(|alias| **alias == *name) {
            let named = self
                .endpoints()
                .into_iter()
                .filter(|endpoint| endpoint.pod.as_deref() == Some(name));
            return named.map(|endpoint| endpoint.ip).collect();
        }
        self.resolved()
    }

    /// The addresses for the service's own name.
    fn resolved(&self) -> Vec<IpAddr> {
        match &self.leads {
            ResolvesTo::Addresses { ips, .. } => ips.clone(),
            ResolvesTo::Endpoints => self.usable_addresses(),
            ResolvesTo::Name(_) => Vec::new(),
        }
    }
}

fn named<'a>(ports: impl Iterator<Item = (&'a Arc<str>, Protocol, u16)>) -> Vec<Port> {
    ports
        .filter(|(name, _, _)| !name.is_empty())
        .map(|(name, protocol, port)| Port {
            name: Arc::clone(name),
            protocol: protocol.as_str().to_owned(),
            port,
        })
        .collect()
}

/// A service's namespace and name.
pub(super) type Key = (Arc<str>, Arc<str>);

/// All records of the DNS server.
#[derive(Clone, Debug, Default)]
pub struct Records {
    namespaces: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Arc<Entry>>>,
    by_address: HashMap<IpAddr, BTreeSet<Key>>,
    /// The names of the services that have an alias, by namespace and alias.
    by_alias: HashMap<Key, BTreeSet<Arc<str>>>,
    /// The services that are on a shared network.
    shared: BTreeSet<Key>,
    /// Whether a full snapshot has been received. Until then, an unknown name must not get NXDOMAIN.
    pub complete: bool,
}

impl Records {
    /// The records of all services in a catalog.
    #[must_use]
    pub fn of(catalog: &Catalog) -> Self {
        let mut records = Self::default();
        for service in catalog.services() {
            if let Some(entry) = Entry::read(catalog, &service.key) {
                records.put(entry);
            }
        }
        records.complete = catalog.synced;
        records
    }

    /// Adds or replaces a service.
    pub fn put(&mut self, entry: Entry) {
        self.remove(&entry.namespace, &entry.name);
        let key = (Arc::clone(&entry.namespace), Arc::clone(&entry.name));
        for address in entry.addresses() {
            let known = self.by_address.entry(address).or_default();
            known.insert(key.clone());
        }
        for alias in entry.further_names() {
            let names = self.by_alias.entry((Arc::clone(&key.0), Arc::clone(alias)));
            names.or_default().insert(Arc::clone(&key.1));
        }
        if !entry.networks.is_empty() {
            self.shared.insert(key.clone());
        }
        let services = self.namespaces.entry(key.0).or_default();
        services.insert(key.1, Arc::new(entry));
    }

    /// Removes a service.
    pub fn remove(&mut self, namespace: &str, name: &str) {
        let Some(services) = self.namespaces.get_mut(namespace) else {
            return;
        };
        let removed = services.remove(name);
        if services.is_empty() {
            self.namespaces.remove(namespace);
        }
        let Some(entry) = removed else {
            return;
        };
        self.shared.remove(&(Arc::clone(&entry.namespace), Arc::clone(&entry.name)));
        for alias in entry.further_names() {
            let key = (Arc::clone(&entry.namespace), Arc::clone(alias));
            if let Some(names) = self.by_alias.get_mut(&key) {
                names.remove(name);
                if names.is_empty() {
                    self.by_alias.remove(&key);
                }
            }
        }
        for address in entry.addresses() {
            if let Some(keys) = self.by_address.get_mut(&address) {
                keys.retain(|(a, b)| (&**a, &**b) != (namespace, name));
                if keys.is_empty() {
                    self.by_address.remove(&address);
                }
            }
        }
    }

    /// Looks up a service.
    #[must_use]
    pub fn service(&self, namespace: &str, name: &str) -> Option<&Arc<Entry>> {
        self.namespaces.get(namespace)?.get(name)
    }

    /// The addresses of all services of a namespace that have this alias.
    pub(super) fn alias(&self, namespace: &str, alias: &str) -> Vec<IpAddr> {
        let names = self.by_alias.get(&(namespace.into(), alias.into()));
        let entries = names.into_iter().flatten().filter_map(|name| self.service(namespace, name));
        entries.flat_map(|entry| entry.resolve(alias)).collect()
    }

    /// The addresses of the services that have this name on one of these shared networks. A name with dots must end in
    /// the network's, so that no project can take an outside host's name from another.
    pub(super) fn on_networks(&self, networks: &[String], name: &str) -> Vec<IpAddr> {
        let mut addresses = Vec::new();
        for network in networks {
            if name.rsplit_once('.').is_some_and(|(_, last)| last != network) {
                continue;
            }
            let all =
                self.shared.iter().filter_map(|(namespace, own)| self.service(namespace, own));
            for entry in all.filter(|entry| entry.networks.contains(network)) {
                if *entry.name == *name || entry.aliases.iter().any(|alias| **alias == *name) {
                    addresses.extend(entry.resolved());
                }
            }
        }
        addresses
    }

    /// Whether a namespace has any services.
    #[must_use]
    pub fn has_namespace(&self, namespace: &str) -> bool {
        self.namespaces.contains_key(namespace)
    }

    /// The services that have `address` as a cluster IP or an endpoint.
    pub fn at(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Entry>> {
        let keys = self.by_address.get(&address).into_iter().flatten();
        keys.filter_map(|(namespace, name)| self.service(namespace, name))
    }
}
