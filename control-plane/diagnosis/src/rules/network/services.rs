//! Rules about a Service: its selector, and the readiness of its pods.

use std::net::IpAddr;

use serde_json::Value;
use skiff_api::finding::Cause;
use skiff_api::json::text;
use skiff_api::{Key, Kind, Labels, Object};
use skiff_engine::policy::network::replica_count;
use skiff_objects::{EndpointSlice, Endpoints, Ingress, Parse as _, Service};

use super::{Client, container_port};
use crate::edit::Edit;
use crate::problem::{Problem, edit, outage};
use crate::rules::pods::PATIENCE;
use crate::rules::{Classifier, Purpose};
use crate::text::{listed, pairs};

/// Nodes do not route a Service with this label.
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";

/// How many other namespaces are searched for the pods that a Service lacks.
const NAMESPACES_MAX: usize = 200;

impl Classifier<'_> {
    pub(in crate::rules) fn service(&self, service: &Object) -> Vec<Problem> {
        let key = service.key();
        let leads_to_it = |ingress: Ingress| {
            ingress.backends().any(|backend| backend.service().name() == &*key.name)
        };
        // Policies are checked from the Ingress, whose controller is the client.
        let is_routed = self
            .list(Kind::Ingress, &key.namespace)
            .iter()
            .any(|ingress| ingress.parse_if(&key.name).is_some_and(leads_to_it));
        let client = if is_routed && self.purpose != Purpose::Question {
            Client::Node
        } else if is_routed {
            Client::Gateways
        } else {
            Client::Any
        };
        if service.meta().labels.get(PROXY_NAME).is_some() {
            self.unchecked(format!(
                "the addresses of Service {}, which its label {PROXY_NAME} leaves to another proxy",
                key.name
            ));
        }
        let mut found = self.way_through(service, None, &client);
        let is_unserved = found
            .iter()
            .flat_map(|problem| &problem.symptoms)
            .any(|finding| finding.cause == Cause::ServiceWithoutEndpoints);
        found.extend(
            self.findings_about(&key.into())
                .into_iter()
                .filter(|problem| !is_unserved || problem.cause != Cause::LoadBalancerPending),
        );
        if found.is_empty() {
            found = self.behind(service);
        }
        found
    }

    /// The problems of pods that do not stop their Service. A survey finds them through their workloads.
    pub(super) fn behind(&self, service: &Object) -> Vec<Problem> {
        let pods = (self.purpose == Purpose::Question).then(|| self.pods_behind(service));
        self.sample(pods.into_iter().flatten()).into_iter().filter(Problem::is_alarming).collect()
    }

    /// Why a client's connections fail to the Service's port with the index `only`, or to any of its ports.
    pub(in crate::rules) fn reach(
        &self,
        service: &Object,
        only: Option<usize>,
        client: &Client<'_>,
    ) -> Vec<Problem> {
        self.visit(service, || self.way_through(service, only, client))
    }

    fn way_through(
        &self,
        service: &Object,
        only: Option<usize>,
        client: &Client<'_>,
    ) -> Vec<Problem> {
        let key = service.key();
        let value = service.parse::<Service>();
        let Some(view) = service
            .service()
            .filter(|view| !view.selector.is_empty() && value.spec().type_() != "ExternalName")
        else {
            return self.without_selector(service, &value).into_iter().collect::<Vec<_>>();
        };
        if !self.viewer.may_list(Kind::Pod, &key.namespace) {
            self.unchecked(format!("the pods of Service {}, which you may not list", key.name));
            return Vec::new();
        }
        let selected = self.pods_behind(service);
        let has_unready =
            value.spec().publish_not_ready_addresses() || replica_count(&value).is_some();
        let serves = |pod: &&Object| {
            pod.pod().is_some_and(|view| view.ready || (view.ip.is_some() && has_unready))
        };
        let ready: Vec<_> = selected.iter().copied().filter(serves).collect();
        let labels = pairs(&view.selector);
        if !ready.is_empty() {
            self.checked(format!(
                "Service {} selects {} pod(s) by {labels}, and {} are ready.",
                key.name,
                selected.len(),
                ready.len()
            ));
            let found = self.ports(service, &value, only, &ready, client);
            // A crashing pod without a readiness probe is ready for moments.
            if !found.is_empty()
                || !ready.iter().all(|pod| crate::rules::scope::is_suspect(pod, self.now))
            {
                return found;
            }
            let crashes = |problem: &Problem| {
                problem.symptoms.iter().any(|symptom| symptom.cause == Cause::CrashLoop)
            };
            return self.sample(ready.into_iter()).into_iter().filter(crashes).collect();
        }
        self.unserved(service, &view.selector, &selected)
    }

    /// Why a Service has no ready pod.
    fn unserved(&self, service: &Object, selector: &Labels, selected: &[&Object]) -> Vec<Problem> {
        let key = service.key();
        let labels = pairs(selector);
        let since = selected.iter().filter_map(|pod| pod.pod()?.ready_since).max();
        let mut found = if selected.is_empty() {
            self.selects_nothing(service, selector)
        } else {
            self.sample(selected.iter().copied())
        };
        if found.is_empty() && !selected.is_empty() && !self.came_through(Kind::Pod) {
            found.push(
                Problem::new(Cause::NoEndpoints, key, "", "None of its pods is ready.")
                    .fix("Run `skiff why` on one of them."),
            );
        }
        let symptom = outage(
            Cause::ServiceWithoutEndpoints,
            key,
            &format!("It has no ready pod with the labels {labels}."),
            since,
        );
        found
            .into_iter()
            .map(
                |problem| {
                    if problem.is_alarming() { problem.causing(symptom.clone()) } else { problem }
                },
            )
            .collect()
    }

    /// What keeps one pod from a Service that works for others, as far as the state shows it.
    pub(in crate::rules) fn barrier(
        &self,
        service: &Object,
        port: Option<usize>,
        client: &Object,
    ) -> Option<Problem> {
        let value = service.parse::<Service>();
        let pods = self.pods_behind(service);
        let target = pods.iter().find(|pod| pod.key() != client.key())?;
        let ports = value
            .spec()
            .ports()
            .iter()
            .enumerate()
            .filter(|(index, _)| port.is_none_or(|port| port == *index));
        let blocked = ports.map(|(_, port)| {
            self.blocking_policy(
                &Client::Pod(client),
                target,
                container_port(target, port.target_port())?,
                port.protocol(),
            )
        });
        blocked
            .collect::<Option<Vec<_>>>()
            .and_then(|mut all| all.pop())
            .or_else(|| not_local(service, &value, &pods, client))
    }

    fn without_selector(&self, service: &Object, value: &Service) -> Option<Problem> {
        let key = service.key();
        if let Some(target) = value.spec().external_name_opt() {
            self.checked(format!(
                "Service {} is a name for {target}. Skiff makes no connection to such a host.",
                key.name
            ));
            return self.bad_alias(key, target);
        }
        if [("kube-system", "kube-dns"), ("default", "kubernetes")]
            .contains(&(&key.namespace, &key.name))
        {
            self.checked("Skiff serves it itself.");
            return None;
        }
        let mut slices =
            self.state.list(Kind::EndpointSlice, Some(&key.namespace)).filter(|slice| {
                slice.meta().labels.get("kubernetes.io/service-name") == Some(&key.name)
            });
        // A forecast does not mirror Endpoints.
        let listing = self.state.get(&Key::new(Kind::Endpoints, &key.namespace, &key.name)).filter(
            |endpoints| {
                endpoints.parse::<Endpoints>().subsets().iter().any(|subset| subset.has_addresses())
            },
        );
        let Some(source) = listing.or_else(|| {
            slices.find(|slice| !slice.parse::<EndpointSlice>().endpoints().is_empty())
        }) else {
            let summary = format!(
                "Service {} has no selector, and no Endpoints or EndpointSlice of its name lists an address.",
                key.name
            );
            let problem = Problem::new(Cause::NoEndpoints, key, "spec.selector", summary)
                .fix(edit("Set a selector", key));
            // Programs use a headless one to hold settings, and an operator needs a moment to fill in the endpoints.
            return Some(problem.info_if(
                value.spec().cluster_ip() == "None"
                    || (self.age(service) < PATIENCE && self.purpose != Purpose::Forecast),
            ));
        };
        self.listed_ports(key, value, source)
    }

    /// Compares the names of a Service's ports with those in its Endpoints or EndpointSlice.
    fn listed_ports(&self, key: &Key, value: &Service, source: &Object) -> Option<Problem> {
        let content = self.get(source.key())?.to_value();
        let theirs: Vec<_> = Endpoints::of(&content)
            .subsets()
            .iter()
            .flat_map(|subset| subset.ports())
            .chain(EndpointSlice::of(&content).ports())
            .map(|port| port.name())
            .collect();
        let own: Vec<_> = value.spec().ports().iter().map(|port| port.name()).collect();
        if own.is_empty() || own.iter().any(|name| theirs.contains(name)) {
            let addresses = listed(
                EndpointSlice::of(&content)
                    .endpoints()
                    .iter()
                    .flat_map(|endpoint| endpoint.addresses().iter())
                    .chain(
                        Endpoints::of(&content)
                            .subsets()
                            .first()
                            .map_or(&[][..], |subset| subset.addresses())
                            .iter()
                            .map(|address| address.ip()),
                    ),
            );
            self.checked(format!(
                "Service {} leads to {addresses}. Skiff makes no connection to such hosts.",
                key.name
            ));
            return None;
        }
        let summary = format!(
            "The ports of Service {} are named {own:?}, but those of its endpoints {theirs:?}.",
            key.name
        );
        Some(
            Problem::new(Cause::UnknownPortName, source.key(), "ports", summary)
                .fix(edit("Give them the same names", source.key())),
        )
    }

    /// An `externalName` that cannot resolve.
    pub(in crate::rules) fn bad_alias(&self, key: &Key, target: &str) -> Option<Problem> {
        let find = |name: &str, namespace: &str| Key::new(Kind::Service, namespace, name);
        let why = match target.trim_end_matches('.').split('.').collect::<Vec<_>>()[..] {
            _ if target.parse::<IpAddr>().is_ok() && self.came_through(Kind::Pod) => {
                "is an IP address, but is looked up as a DNS name"
            }
            [name, namespace, "svc", ..] if self.is_missing(&find(name, namespace)) => {
                "is a Service that does not exist"
            }
            [name, namespace] | [name, namespace, "svc"]
                if self.get(&find(name, namespace)).is_some() =>
            {
                "lacks the cluster's domain, and no search domain is added to it"
            }
            [name] if self.get(&find(name, &key.namespace)).is_some() => {
                "is not a full name, and no search domain is added to it"
            }
            _ => return None,
        };
        let problem = Problem::new(
            Cause::WrongAddress,
            key,
            "spec.externalName",
            format!("The externalName {target} of Service {} {why}.", key.name),
        );
        Some(problem.fix(edit("Use a full DNS name, or an EndpointSlice for an address", key)))
    }

    fn selects_nothing(&self, service: &Object, selector: &Labels) -> Vec<Problem> {
        let key = service.key();
        let matches = |labels: &Labels| labels.contains(selector);
        if let Some(template) =
            self.templates(&key.namespace).iter().find(|template| matches(&template.labels))
        {
            self.checked(format!(
                "Service {} selects the pods of {}, which has none now.",
                key.name,
                template.title()
            ));
            let is_batch = matches!(template.workload.kind(), Kind::Job | Kind::CronJob);
            return if is_batch { Vec::new() } else { self.follow(&template.workload) };
        }
        if let Some(stopping) = self.selected(&key.namespace, &matches).first() {
            return self.follow(stopping);
        }
        // What is left are pods that have ended, such as a migration.
        if self.has_labels(&key.namespace, &matches) {
            return Vec::new();
        }
        let summary = format!("No pod in its namespace has the labels {}.", pairs(selector));
        let mut problem = self.with_near_labels(
            Problem::new(Cause::SelectorMatchesNothing, key, "spec.selector", summary),
            key,
            "/spec/selector",
        );
        // A headless Service without pods usually names the pods of a Job.
        if service.parse::<Service>().spec().cluster_ip() != "None" {
            problem.severity = skiff_api::finding::Severity::Warning;
        }
        let is_searched = matches!(self.purpose, Purpose::Question | Purpose::Survey);
        let others = self.names(Kind::Namespace, "").into_iter().take(if is_searched {
            NAMESPACES_MAX
        } else {
            0
        });
        let is_unserved = |other: &str| {
            self.list(Kind::Service, other)
                .iter()
                .all(|service| service.service().is_none_or(|view| view.selector != *selector))
        };
        if let Some(other) = crate::text::only(others.filter(|other| {
            **other != *key.namespace && is_unserved(other) && self.has_labels(other, &matches)
        })) {
            problem.summary += &format!(
                " Such pods are in the namespace {other}, but a Service selects only in its own."
            );
            problem = problem.fix("Put the Service and the workload into one namespace.");
        }
        vec![problem]
    }
}

/// A Service that serves only the clients on its pods' nodes.
pub(super) fn not_local(
    service: &Object,
    value: &Value,
    pods: &[&Object],
    client: &Object,
) -> Option<Problem> {
    const FIELD: &str = "/spec/internalTrafficPolicy";
    let node = client.pod()?.node.as_ref()?;
    if text(value, FIELD) != "Local" {
        return None;
    }
    let key = service.key();
    let summary = format!(
        "Service {} has internalTrafficPolicy Local, and no pod on the client's node {node}.",
        key.name
    );
    let problem = Problem::new(Cause::NoEndpoints, key, "spec.internalTrafficPolicy", summary)
        .fix(edit("Set it to Cluster", key));
    let is_absent =
        pods.iter().filter_map(|pod| pod.pod()?.node.as_ref()).all(|other| other != node);
    is_absent.then(|| problem.or_try(Edit::of(service).set(FIELD, "Cluster").testable()))
}
