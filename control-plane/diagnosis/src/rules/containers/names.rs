//! Resolves a host name as the cluster's DNS would for a pod, and explains a name that leads nowhere.

use std::net::IpAddr;

use skiff_api::finding::Cause;
use skiff_api::isolation::{MEMBER_OF, SHARED_NETWORK};
use skiff_api::{Key, Kind, Object};
use skiff_node_contract::alias::ALIASES;
use skiff_objects::{Parse as _, Workload};

use super::Container;
use crate::environment::{Address, Origin};
use crate::problem::Problem;

/// What a host name or address stands for.
pub(super) enum Destination<'a> {
    Service(&'a Object),
    /// A Service that does not exist.
    Missing(Key),
    /// A pod's name under a Service.
    Peer(String, &'a Object),
    Loopback,
    /// Anything that is not a Service, or that the user may not read.
    Outside,
}

impl<'a> Container<'a> {
    pub(super) fn destination(&self, host: &str) -> Destination<'a> {
        let rules = self.pod.rules;
        let own = &*self.pod.object.key().namespace;
        if let Ok(ip) = host.parse::<IpAddr>() {
            let mut services =
                [own, ""].into_iter().flat_map(|namespace| rules.list(Kind::Service, namespace));
            return if ip == std::net::Ipv4Addr::LOCALHOST {
                Destination::Loopback
            } else {
                let pods = rules.list(Kind::Pod, own);
                let is_running = |pod: &&Object| {
                    pod.pod().is_some_and(|view| view.ip == Some(ip) && !view.phase.is_terminal())
                };
                let pod = pods.into_iter().find(is_running);
                services
                    .find(|service| {
                        service.service().is_some_and(|view| {
                            view.cluster_ips.contains(&ip)
                                || (*service.key().namespace == *own
                                    && pod.is_some_and(|pod| view.selects(&pod.meta().labels)))
                        })
                    })
                    .map_or(Destination::Outside, Destination::Service)
            };
        }
        let host = host.to_lowercase();
        let labels: Vec<_> = host.split('.').take_while(|label| *label != "svc").collect();
        let is_internal = labels.len() < host.split('.').count();
        if let Some(service) = self.service_with_name(&host) {
            return Destination::Service(service);
        }
        let is_namespace =
            |name: &str| name == own || rules.get(&Key::cluster(Kind::Namespace, name)).is_some();
        let find =
            |namespace: &str, name: &str| rules.get(&Key::new(Kind::Service, namespace, name));
        let (peer, name, namespace) = match labels[..] {
            ["localhost"] => return Destination::Loopback,
            _ if self.has_alias(&host) => return Destination::Outside,
            [name] if !is_internal => (None, name, own),
            [peer, name]
                if !is_internal
                    && find(name, peer).is_none()
                    && (find(own, name).is_some() || self.is_pod(peer)) =>
            {
                (Some(peer), name, own)
            }
            [name, namespace] if is_internal || is_namespace(namespace) => (None, name, namespace),
            [peer, name, namespace] if is_internal || is_namespace(namespace) => {
                (Some(peer), name, namespace)
            }
            _ => return Destination::Outside,
        };
        let key = Key::new(Kind::Service, namespace, name);
        match (rules.get(&key), peer) {
            (Some(service), None) => Destination::Service(service),
            (Some(service), Some(peer)) => Destination::Peer(peer.to_owned(), service),
            (None, _) if rules.is_missing(&key) && !name.is_empty() => Destination::Missing(key),
            (None, _) => Destination::Outside,
        }
    }

    /// The Compose service that has a name, in the pod's namespace or on one of its shared networks.
    fn service_with_name(&self, host: &str) -> Option<&'a Object> {
        let rules = self.pod.rules;
        let pod = self.pod.object;
        let labels = &pod.meta().labels;
        let has_name = |service: &&Object| {
            let value = service.parse::<skiff_objects::Service>();
            let aliases = value.metadata().annotations().text(ALIASES);
            *service.key().name == *host || aliases.split(',').any(|alias| alias == host)
        };
        if labels.get(MEMBER_OF).is_none() || host.is_empty() || self.has_alias(host) {
            return None;
        }
        let is_shared = |service: &&Object| {
            let mut keys = service.meta().labels.iter().map(|(key, _)| key);
            keys.any(|key| key.starts_with(SHARED_NETWORK) && labels.get(key).is_some())
        };
        let own = rules.list(Kind::Service, &pod.key().namespace).into_iter().find(has_name);
        own.or_else(|| rules.list(Kind::Service, "").into_iter().filter(is_shared).find(has_name))
    }

    fn is_pod(&self, name: &str) -> bool {
        self.pod.rules.get(&self.pod.key_of(Kind::Pod, name)).is_some()
    }

    fn has_alias(&self, host: &str) -> bool {
        self.pod.value.spec().host_aliases().iter().any(|alias| alias.hostnames().contains(host))
    }

    /// A problem whose summary continues "The variable X names HOST,".
    pub(super) fn wrong_address(&self, cause: Cause, address: &Address, what: &str) -> Problem {
        let own = || Origin::Pod(self.pointer.clone());
        let origin = address.origin.clone().unwrap_or_else(own);
        let summary = format!(
            "{} of container {} names {}, {what}.",
            address.holder, self.name, address.host
        );
        self.pod.at_origin(cause, &origin, summary, "Correct the address")
    }

    pub(super) fn missing_service(&self, address: &Address, key: &Key) -> Problem {
        let rules = self.pod.rules;
        if self.others().any(|other| other.name == address.host) {
            let what = "which is a container of the same pod, and so is at localhost";
            return self.wrong_address(Cause::WrongAddress, address, what);
        }
        if rules.deletion_of(key).is_some() {
            let line = format!("{} of container {} names it.", address.holder, self.name);
            return rules.absent(key).seen(line);
        }
        let what = format!("but the namespace {} has no Service {}", key.namespace, key.name);
        let problem = self.wrong_address(Cause::NotFound, address, &what);
        problem.perhaps(rules.namesakes(key)).below(key)
    }

    /// An address that belongs to no Service.
    pub(super) fn outside(&self, address: &Address) -> Option<Problem> {
        let pod = self.pod;
        let host = &address.host;
        let alias = pod
            .value
            .spec()
            .host_aliases()
            .iter()
            .find(|alias| *alias.ip_json() == **host || alias.hostnames().contains(host));
        if let Some(alias) = alias {
            let summary = format!(
                "The pod's hostAliases send {} to {}, in place of DNS.",
                alias.hostnames()[0],
                alias.ip_json()
            );
            let problem = pod.at(Cause::WrongAddress, "/spec/hostAliases", summary);
            return Some(problem.fix(pod.advise("Correct or remove the entry")).guessed());
        }
        pod.rules.blocked_exit(pod.object, host, address.port).or_else(|| {
            address.origin.as_ref()?;
            let what = "which is no Service of the cluster";
            Some(self.wrong_address(Cause::DependencyUnreachable, address, what).guessed())
        })
    }

    /// A name such as `db-0.db`.
    pub(super) fn peer(&self, address: &Address, name: &str, service: &Object) -> Option<Problem> {
        let rules = self.pod.rules;
        let key = service.key();
        let Some(target) = rules.get(&Key::new(Kind::Pod, &key.namespace, name)) else {
            return self.missing_peer(address, name);
        };
        let subdomain = target.pod()?.own_name.as_ref().map_or("", |(_, subdomain)| subdomain);
        if *subdomain != *key.name {
            let source = rules.open(target).source.key().clone();
            let field = if source.kind == Kind::StatefulSet { "serviceName" } else { "subdomain" };
            let summary = format!(
                "{} does not resolve, because the {field} of pod {name} is {subdomain:?}, and not the Service {}.",
                address.host, key.name
            );
            let advice = format!(
                "Create a headless Service with the name in {field}, and use that in the address."
            );
            let field = format!("spec.{field}");
            return Some(Problem::new(Cause::WrongAddress, &source, &field, summary).fix(advice));
        }
        let is_headless = service.parse::<skiff_objects::Service>().spec().cluster_ip() == "None";
        if !is_headless && !service.service()?.cluster_ips.is_empty() {
            let summary = format!(
                "{} does not resolve, because Service {} is not headless.",
                address.host, key.name
            );
            return Some(
                Problem::new(Cause::WrongAddress, key, "spec.clusterIP", summary)
                    .fix("Create the Service again with clusterIP None."),
            );
        }
        let client = crate::rules::network::Client::Pod(self.pod.object);
        let blocked = address
            .port
            .filter(|_| target.key() != self.pod.object.key())
            .and_then(|port| rules.blocking_policy(&client, target, port, "TCP"));
        let unready =
            || target.pod().filter(|view| !view.ready).and_then(|_| rules.follow(target).pop());
        self.through(address, service).or(blocked).or_else(unready)
    }

    fn missing_peer(&self, address: &Address, name: &str) -> Option<Problem> {
        let set = self.pod.source.parse::<Workload>();
        let ordinal = name
            .strip_prefix(&format!("{}-", self.pod.source.key().name))
            .and_then(|rest| rest.parse::<i64>().ok());
        if ordinal.is_some()
            && ordinal < set.spec().replicas_opt()
            && set.spec().pod_management_policy() == "OrderedReady"
        {
            let summary = format!(
                "Pod {} waits for {name}, which OrderedReady creates only after this pod is ready.",
                self.pod.name()
            );
            return Some(
                Problem::new(
                    Cause::RolloutStuck,
                    self.pod.source.key(),
                    "spec.podManagementPolicy",
                    summary,
                )
                .fix("Create the StatefulSet with podManagementPolicy Parallel."),
            );
        }
        Some(self.wrong_address(
            Cause::WrongAddress,
            address,
            &format!("but there is no pod {name}"),
        ))
    }

    /// An ExternalName Service.
    pub(super) fn alias(
        &self,
        address: &Address,
        service: &Object,
        target: &str,
    ) -> Option<Problem> {
        let rules = self.pod.rules;
        let forwarded =
            Address { host: target.trim_end_matches('.').to_owned(), ..address.clone() };
        let found = rules.visit(service, || {
            let behind = || {
                let Destination::Service(next) = self.destination(&forwarded.host) else {
                    return None;
                };
                self.through(&forwarded, next)
            };
            rules.bad_alias(service.key(), target).or_else(behind).into_iter().collect::<Vec<_>>()
        });
        found.into_iter().next()
    }
}
