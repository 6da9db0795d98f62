//! Walks the path of a request to an Ingress: its class, the gateways, its certificates, and each backend's Service.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::gateway::{self, APPROVED, Elsewhere};
use skiff_api::json::{self, annotation, at, items, text};
use skiff_api::{Key, Kind, Object};

use super::Why;
use super::problem::{Problem, field_of, listed};
use super::services::Client;
use crate::findings::command;
use crate::policy::ingress_class;

/// The problem of a node whose gateway no administrator has approved.
pub(super) fn unapproved_gateway(node: &Object) -> Option<Problem> {
    let (key, runs) = (
        node.key(),
        crate::object::references::mentions(node, "\"network.skiff.io/gateway\":"),
    );
    (runs && node.meta().labels.get(APPROVED) != Some("true")).then(|| {
        let summary = format!("The gateway on node {} is not approved, so it has no certificates and gives Ingresses no address.", key.name);
        Problem::new("GatewayNotApproved", key, &format!("metadata.labels.{APPROVED}"), summary).fix(format!("skiff label node {} {APPROVED}=true", key.name))
    })
}

impl Why<'_> {
    pub(super) fn ingress(&self, ingress: &Object) -> Vec<Problem> {
        let (key, value) = (ingress.key(), ingress.to_value());
        let stored = ingress_class::list(self.state);
        let classes = ingress_class::read(&stored);
        let elsewhere = gateway::elsewhere(ingress_class::named(&value), &classes);
        let has_address = json::len(&value, "/status/loadBalancer/ingress") > 0;
        let mut found = match &elsewhere {
            None => self.gateways(key, has_address),
            Some(Elsewhere::Class(_) | Elsewhere::Default(_)) if has_address => Vec::new(),
            Some(why) => {
                let is_annotated = value["spec"]["ingressClassName"].is_null()
                    && ingress_class::named(&value).is_some();
                let field = if is_annotated {
                    format!("metadata.annotations.{}", gateway::OLD_CLASS)
                } else {
                    "spec.ingressClassName".into()
                };
                let problem = Problem::new(
                    "WrongIngressClass",
                    key,
                    &field,
                    "No controller serves the class of this Ingress.",
                );
                let why = if self.viewer.may("list", key, "routes") {
                    why.to_string()
                } else {
                    String::new()
                };
                vec![problem.seen(why).fix(format!(
                    "Set the class to {}: {}",
                    gateway::CLASS,
                    command("edit", key)
                ))]
            }
        };
        let client = if elsewhere.is_none() {
            Client::Gateways
        } else {
            Client::Any
        };
        found.extend(self.backends(key, &value, &client));
        found.extend(self.certificates(ingress, &value));
        if found.is_empty() && !self.evidence.ingress_warnings.is_empty() && elsewhere.is_none() {
            let problem = Problem::new(
                "NotHonoured",
                key,
                "metadata.annotations",
                "The gateway does not honour everything in this Ingress.",
            );
            found.push(
                self.evidence
                    .ingress_warnings
                    .iter()
                    .fold(problem, Problem::seen)
                    .fix(format!("Correct or remove it: {}", command("edit", key))),
            );
        }
        found
    }

    fn backends(&self, key: &Key, value: &Value, client: &Client<'_>) -> Vec<Problem> {
        let mut found = Vec::new();
        let paths = items(value, "/spec/rules")
            .iter()
            .enumerate()
            .flat_map(|(rule, one)| {
                (0..json::len(one, "/http/paths")).map(move |path| {
                    format!("/spec/rules/{rule}/http/paths/{path}/backend/service")
                })
            });
        let mut seen = BTreeSet::new();
        for pointer in paths.chain(["/spec/defaultBackend/service".to_owned()]) {
            if at(value, &pointer).is_object() && seen.insert(at(value, &pointer).to_string()) {
                found.extend(self.backend(key, &field_of(&pointer), at(value, &pointer), client));
            }
        }
        found
    }

    fn gateways(&self, ingress: &Key, has_address: bool) -> Vec<Problem> {
        let unapproved = Vec::from_iter(
            self.list(Kind::Node, "")
                .into_iter()
                .filter_map(unapproved_gateway),
        );
        if has_address || (self.viewer.is_admin() && !self.evidence.gateways.is_empty()) {
            self.checked("A gateway serves the class of this Ingress.".into());
            unapproved
                .into_iter()
                .for_each(|one| self.checked(one.summary));
            return Vec::new();
        } else if unapproved.is_empty() {
            return vec![
                Problem::new("NoGateway", ingress, "", "No approved gateway is running.")
                    .fix("Start a server or an agent with --gateway."),
            ];
        }
        unapproved
    }

    fn backend(
        &self,
        ingress: &Key,
        field: &str,
        backend: &Value,
        client: &Client<'_>,
    ) -> Vec<Problem> {
        let key = Key::new(Kind::Service, &ingress.namespace, text(backend, "/name"));
        let edit = command("edit", ingress);
        let Some(service) = self.get(&key) else {
            let problem = Problem::new(
                "ServiceMissing",
                ingress,
                &format!("{field}.name"),
                format!("Service {} does not exist.", key.name),
            );
            return Vec::from_iter(self.is_missing(&key).then(|| {
                problem
                    .involving(&key)
                    .below(&key)
                    .fix(format!("Create the Service, or correct its name: {edit}"))
            }));
        };
        let (value, wanted) = (service.to_value(), &backend["port"]);
        let ports = items(&value, "/spec/ports");
        let index = ports.iter().position(|one| {
            one["port"] == wanted["number"]
                || (wanted["name"].is_string() && one["name"] == wanted["name"])
        });
        if index.is_none() && value["spec"]["type"] != "ExternalName" {
            let problem = Problem::new(
                "WrongServicePort",
                ingress,
                &format!("{field}.port"),
                format!(
                    "Service {} has no port {}.",
                    key.name,
                    wanted.get("name").unwrap_or(&wanted["number"])
                ),
            );
            let problem = problem.seen(format!(
                "Its ports: {}.",
                listed(ports.iter().map(|one| {
                    format!("{} {}", one["port"], text(one, "/name"))
                        .trim()
                        .to_owned()
                }))
            ));
            return vec![
                problem
                    .involving(&key)
                    .below(&key)
                    .fix(format!("Correct the port: {edit}")),
            ];
        }
        self.visit(service, || self.service(service, index, client))
    }

    fn certificates(&self, ingress: &Object, value: &Value) -> Vec<Problem> {
        let (key, mut found) = (ingress.key(), Vec::new());
        for (index, name) in items(value, "/spec/tls")
            .iter()
            .enumerate()
            .filter_map(|(index, one)| Some((index, one["secretName"].as_str()?)))
        {
            let secret = Key::new(Kind::Secret, &key.namespace, name);
            found.extend(
                self.get(&secret)
                    .into_iter()
                    .flat_map(|one| self.follow(one)),
            );
            if self.is_missing(&secret) {
                let warning = self
                    .events(ingress)
                    .into_iter()
                    .find(|event| event["type"] == "Warning")
                    .unwrap_or_default();
                let fix = if annotation(value, gateway::ACME).is_empty() {
                    "Create the Secret, or correct its name."
                } else {
                    "Check that the host's DNS name and port 80 lead to the gateway."
                };
                let problem = Problem::new(
                    "SecretMissing",
                    key,
                    &format!("spec.tls[{index}].secretName"),
                    format!("The certificate's Secret {name} does not exist."),
                );
                found.push(
                    problem
                        .seen(text(&warning, "/message"))
                        .involving(&secret)
                        .fix(fix),
                );
            }
        }
        found
    }
}
