//! Collects every name that Docker's DNS server knows for a service, and creates the Services that resolve them.
//!
//! Each replica gets an address that outlasts its pods and leads to all of its ports. The annotations for that are
//! Skiff's own; to Kubernetes these Services are headless.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::replicas;
use skiff_node_contract::alias::{ALIASES, ALIASES_MAX, is_alias};

use super::build::ObjectBuilder;
use super::hostname::DefaultHostname;
use super::item::Fields;
use super::networks::Networks;
use super::ports::{self, Port};
use super::{Context, Diagnostics, Draft, KeyPath, text};

/// Maximum number of replicas whose container names resolve.
const REPLICAS_MAX: u64 = 16;

/// The DNS names of a project, in lower case. Services are identified by their name in the cluster.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// The name in the Compose file of each service that is on a network.
    services: BTreeMap<String, String>,
    /// The services that each name leads to.
    owners: BTreeMap<String, BTreeSet<String>>,
    /// The services that each possible name of a Service object stands for.
    objects: BTreeMap<String, BTreeSet<String>>,
    /// The aliases from `links`.
    links: BTreeSet<String>,
}

impl Names {
    /// Consumes a service's `container_name` and `links`, and records all of its names.
    pub(super) fn add(
        &mut self,
        draft: &mut Draft<'_>,
        mut chosen: Vec<String>,
        networks: &Networks,
        context: &Context<'_>,
    ) {
        let default_hostname = DefaultHostname::of(draft, context);
        let Draft { name, own_name, fields, .. } = draft;
        for link in fields.take_texts("links") {
            self.add_link(&link);
        }
        let container = fields.take_text("container_name").filter(|name| !name.is_empty());
        let networks = networks.of(name);
        if networks.is_empty() {
            return;
        }
        self.services.insert(name.clone(), own_name.clone());
        let mut all: Vec<_> = fields
            .peek("hostname")
            .and_then(Value::as_str)
            .map(str::to_owned)
            .into_iter()
            .collect();
        let count = replica_count(fields);
        if count <= 1 {
            all.extend(default_hostname.map(|hostname| hostname.name));
        }
        if container.is_none() {
            let numbers = 1..=count.clamp(1, REPLICAS_MAX);
            all.extend(
                numbers.map(|number| format!("{}-{own_name}-{number}", context.project.name)),
            );
            // A name that is too long for DNS does not resolve in Docker either.
            all.retain(|name| is_alias(name));
        }
        chosen.extend(container.into_iter().chain([own_name.clone()]));
        for alias in &chosen {
            self.objects.entry(object_name(alias)).or_default().insert(name.clone());
        }
        for alias in all.iter().chain(&chosen).map(|alias| alias.trim_end_matches('.')) {
            let qualified = networks.iter().map(|network| format!("{alias}.{network}"));
            for alias in qualified.filter(|name| is_alias(name)).chain([alias.to_owned()]) {
                self.owners.entry(alias.to_ascii_lowercase()).or_default().insert(name.clone());
            }
        }
    }

    fn add_link(&mut self, link: &str) {
        if let Some((target, alias)) = link.split_once(':') {
            let alias = alias.to_ascii_lowercase();
            self.objects.entry(object_name(&alias)).or_default().insert(text::name(target));
            self.owners.entry(alias.clone()).or_default().insert(text::name(target));
            self.links.insert(alias);
        }
    }

    /// Warns about the names that resolve differently than in Docker.
    pub(super) fn check(&self, networks: &Networks, remarks: &Diagnostics) {
        for (service, own_name) in &self.services {
            let warn =
                |text: String| remarks.warn(&KeyPath::default().at("services").at(own_name), text);
            for (index, (name, owners)) in self.of(service).enumerate() {
                let is_elsewhere = |other: &String| networks.of(other) != networks.of(service);
                if !is_alias(name) {
                    warn(format!("{name:?} is not a valid DNS name and does not resolve"));
                } else if index >= ALIASES_MAX {
                    warn(format!(
                        "{name} does not resolve; a service has at most {ALIASES_MAX} names"
                    ));
                } else if self.services.contains_key(name) {
                    if name != service {
                        warn(format!(
                            "the DNS name {name} is also used by service {name} and resolves only to that service"
                        ));
                    }
                } else if owners.len() > 1
                    && (self.links.contains(name) || owners.iter().any(is_elsewhere))
                {
                    warn(format!(
                        "the DNS name {name} resolves to all services that have it, whatever the client's networks and links"
                    ));
                }
            }
        }
    }

    /// A service's names, each with all services that have it.
    fn of<'a>(
        &'a self,
        service: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a BTreeSet<String>)> {
        self.owners.iter().filter(move |(_, owners)| owners.contains(service))
    }

    /// The names that lead only to this service, without those that merely append a network to another one.
    pub(super) fn exclusive(&self, service: &str) -> Vec<String> {
        let is_qualified = |name: &str| {
            name.rsplit_once('.').is_some_and(|(start, _)| self.owners.contains_key(start))
        };
        let names = self
            .of(service)
            .filter(|(name, owners)| owners.len() == 1 && is_alias(name) && !is_qualified(name));
        names.map(|(name, _)| name.clone()).filter(|name| name != "localhost").collect()
    }

    /// The highest number of dots in a name.
    pub(super) fn dots_max(&self) -> usize {
        self.owners.keys().map(|name| name.matches('.').count()).max().unwrap_or(0)
    }

    /// A service's own Service, which lists all its names, and one for each alias that an Ingress could refer to.
    pub(super) fn services(
        &self,
        service: &str,
        ports: &[Port],
        replicas: Option<i64>,
        networks: &Networks,
    ) -> Vec<Value> {
        if !self.services.contains_key(service) {
            return Vec::new();
        }
        let mut spec = ObjectBuilder::default();
        spec.set("clusterIP", "None");
        spec.set("selector", json!({"app": service})).set("ports", ports::of_service(ports));
        let (own, spec) = (object_name(service), Value::from(spec));
        let aliases = self
            .of(service)
            .map(|(name, _)| name.as_str())
            .filter(|name| is_alias(name) && *name != own)
            .collect::<Vec<_>>()
            .join(",");
        let count = replicas.unwrap_or(1).max(1).to_string();
        let mut first = ObjectBuilder::default();
        first.set("name", own.as_str()).set("labels", networks.shared_labels(service));
        first.set("annotations", json!({ALIASES: aliases, replicas::COUNT: count}));
        let others = self
            .objects
            .iter()
            .filter(|(name, owners)| {
                let mut owners = owners.iter().chain(self.owners.get(*name).into_iter().flatten());
                **name != own && owners.all(|owner| owner == service)
            })
            .map(|(name, _)| json!({"name": name, "annotations": {replicas::COUNT: count}}));
        std::iter::once(first.into()).chain(others).map(
            |meta| json!({"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": spec}),
        )
        .collect()
    }
}

/// The number of replicas in a service's fields, which it leaves to the workload's conversion.
fn replica_count(service: &Fields<'_>) -> u64 {
    let deploy = service.peek("deploy");
    let count = deploy.and_then(|deploy| deploy.get("replicas")).or(service.peek("scale"));
    count.and_then(|count| count.as_u64().or_else(|| count.as_str()?.parse().ok())).unwrap_or(1)
}

/// The name of a service's Service. It begins with a letter, as in Kubernetes.
pub(super) fn object_name(name: &str) -> String {
    match text::name(name) {
        name if name.starts_with(|c: char| c.is_ascii_digit()) => {
            text::name(&format!("svc-{name}"))
        }
        name => name,
    }
}
