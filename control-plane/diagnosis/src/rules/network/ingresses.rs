//! Rules about the way of a request to an Ingress: its class, the gateways, its rules and each backend's Service.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::finding::{Cause, Reference};
use skiff_api::gateway::host_names::Owners;
use skiff_api::gateway::{self, Elsewhere};
use skiff_api::json::{annotation, at, text};
use skiff_api::{Key, Kind, Object};
use skiff_engine::policy::{host_names, ingress_class};
use skiff_objects::{
    HTTPIngressPath, Ingress, IngressServiceBackend, Parse as _, Secret, ServiceBackendPort,
    ServicePort, ServiceSpec, may_contain,
};

use super::Client;
use crate::edit::Edit;
use crate::environment::each;
use crate::observe::{Answer, Inquiry};
use crate::problem::{Problem, edit, outage};
use crate::rules::cluster::unapproved_gateway;
use crate::rules::{Classifier, Purpose};
use crate::text::{escaped, field_of, listed, only};

const NGINX_CANARY: &str = "nginx.ingress.kubernetes.io/canary";

/// Each path of an Ingress: its JSON pointer, and its host, path and whether it is exact.
fn routes(value: &Value) -> impl Iterator<Item = (String, (&str, &str, bool))> {
    each(value, "/spec/rules").flat_map(move |rule| {
        let host = text(at(value, &rule), "/host");
        each(value, &format!("{rule}/http/paths")).map(move |pointer| {
            let is_exact = HTTPIngressPath::of(at(value, &pointer)).path_type() == "Exact";
            let path = text(at(value, &pointer), "/path");
            (pointer, (host, if is_exact { path } else { path.trim_end_matches('/') }, is_exact))
        })
    })
}

impl Classifier<'_> {
    pub(in crate::rules) fn ingress(&self, ingress: &Object) -> Vec<Problem> {
        let key = ingress.key();
        let value = ingress.parse::<Ingress>();
        let stored = ingress_class::list(self.state);
        let classes = ingress_class::read(&stored);
        let elsewhere = gateway::elsewhere(ingress_class::named(&value), &classes);
        let has_address = !value.status().load_balancer().ingress().is_empty();
        let mut failures = Vec::new();
        let mut others = Vec::new();
        let mut client = Client::Any;
        match &elsewhere {
            None => {
                client = Client::Gateways;
                failures.extend(self.gateways(key, has_address));
                let foreign = self.foreign_name(key, &value);
                failures.extend(foreign.or_else(|| self.duplicate(ingress, &value, &classes)));
                failures.extend(self.missing_login(key, &value));
                (failures, others) =
                    failures.into_iter().chain(self.not_honoured(ingress)).partition(|problem| {
                        problem.is_alarming() || problem.cause != Cause::NotHonoured
                    });
            }
            Some(Elsewhere::Class(_) | Elsewhere::Default(_))
                if has_address || self.purpose == Purpose::Forecast => {}
            // Another controller need not report an address.
            Some(why @ (Elsewhere::Class(_) | Elsewhere::Default(_))) => {
                others.push(self.wrong_class(ingress, &value, why).info())
            }
            Some(why) => failures.push(self.wrong_class(ingress, &value, why)),
        }
        for pointer in backends(&value) {
            let service =
                Key::new(Kind::Service, &key.namespace, text(at(&value, &pointer), "/name"));
            let found = self.backend(ingress, &value, &pointer, &service, &client);
            // The main Ingress serves while its canary has no pods.
            failures
                .extend(found.into_iter().filter(|_| annotation(&value, NGINX_CANARY) != "true"));
            others.extend(
                self.get(&service)
                    .into_iter()
                    .flat_map(|object| self.visit(object, || self.behind(object))),
            );
        }
        let hosts = hosts(&value);
        let failures = self.with_traffic(key, &hosts, failures);
        if failures.is_empty() {
            others.splice(..0, self.below_thresholds(key, &hosts));
        }
        self.note_refusals(key);
        let symptom =
            outage(Cause::RouteFailing, key, &format!("Requests for {hosts} fail."), None);
        let failures = failures.into_iter().map(|problem| {
            if problem.is_passing() { problem } else { problem.causing(symptom.clone()) }
        });
        failures.chain(self.certificates(ingress, &value, &client)).chain(others).collect()
    }

    fn wrong_class(&self, ingress: &Object, value: &Ingress, why: &Elsewhere<'_>) -> Problem {
        let key = ingress.key();
        let named = ingress_class::named(value);
        let pointer = if !value.spec().has_ingress_class_name() && named.is_some() {
            format!("/metadata/annotations/{}", escaped(gateway::OLD_CLASS))
        } else {
            "/spec/ingressClassName".to_owned()
        };
        let summary = format!(
            "No controller serves the class of this Ingress: {}.",
            named.unwrap_or("it has none")
        );
        Problem::new(Cause::WrongIngressClass, key, &field_of(&pointer), summary)
            .seen_all(self.viewer.may("list", key, "routes").then(|| why.to_string()))
            .or_try(Edit::of(ingress).set(&pointer, gateway::CLASS).testable())
            .fix(edit(format!("Set the class to {}", gateway::CLASS), key))
    }

    fn gateways(&self, ingress: &Key, has_address: bool) -> Option<Problem> {
        // A new leader has not heard from the gateways yet.
        if !self.observed.gateways.is_empty() || (has_address && self.purpose != Purpose::Forecast)
        {
            self.checked("A gateway serves the class of this Ingress.");
            return None;
        }
        let none = Problem::new(Cause::NoGateway, ingress, "", "No approved gateway is running.")
            .fix("Start a server or an agent with --gateway.");
        self.list(Kind::Node, "").into_iter().find_map(unapproved_gateway).or(Some(none))
    }

    fn owners(&self) -> &Owners {
        self.host_names.get_or_init(|| host_names::recorded(self.state))
    }

    /// A rule for a host name that belongs to another namespace.
    fn foreign_name(&self, key: &Key, value: &Value) -> Option<Problem> {
        let is_allowed = |host| self.owners().allows(host, &key.namespace);
        let (pointer, (host, ..)) = routes(value).find(|(_, (host, ..))| !is_allowed(host))?;
        let summary = format!("{host} belongs to another namespace, so this rule is not served.");
        let remedy = host_names::remedy(host, &key.namespace);
        let problem = Problem::new(Cause::DuplicateRoute, key, &field_of(&pointer), summary);
        Some(problem.fix(format!("Remove the rule, or change its host. {remedy}.")))
    }

    /// A host and path that an Ingress of the name's owner or an older one has too, and sends elsewhere.
    fn duplicate(
        &self,
        ingress: &Object,
        value: &Value,
        classes: &[gateway::Class<'_>],
    ) -> Option<Problem> {
        let key = ingress.key();
        let is_served = |ingress: &Ingress| {
            annotation(ingress, NGINX_CANARY) != "true"
                && gateway::elsewhere(ingress_class::named(ingress), classes).is_none()
        };
        // The search is quadratic, so a large survey relies on the gateway's Event.
        let is_likely = self.purpose != Purpose::LargeSurvey
            || self.events(ingress).iter().any(|event| event.reason() == "DuplicateRoute");
        routes(value)
            .filter(|_| is_likely && is_served(Ingress::of(value)))
            .find_map(|(pointer, route)| {
                let (host, path, _) = route;
                let all = self.state.list(Kind::Ingress, None);
                let rank = |object: &Object| {
                    let is_guest = !self.owners().is_owner(host, &object.key().namespace);
                    (is_guest, object.meta().created, object.key().clone())
                };
                let mut preferred = all.filter(|other| {
                    may_contain(other, host)
                        && rank(other) < rank(ingress)
                        && self.owners().allows(host, &other.key().namespace)
                });
                let winner = preferred.find(|ingress| {
                    let theirs = ingress.parse::<Ingress>();
                    let is_same = |other: &str| {
                        ingress.key().namespace == key.namespace
                            && at(&theirs, other)["backend"] == at(value, &pointer)["backend"]
                    };
                    is_served(&theirs)
                        && routes(&theirs)
                            .any(|(other, claimed)| claimed == route && !is_same(&other))
                })?;
                let name = self
                    .get(winner.key())
                    .map_or("Ingress of another namespace".to_owned(), |object| {
                        Reference::from(object.key()).to_string()
                    });
                let summary = format!(
                    "The {name} also has {host}/{} and takes precedence, so this rule is not served.",
                    path.trim_start_matches('/')
                );
                Some(
                    Problem::new(Cause::DuplicateRoute, key, &field_of(&pointer), summary)
                        .fix("Remove the rule from one of them, or change its host or path."),
                )
            })
    }

    fn missing_login(&self, key: &Key, value: &Value) -> Option<Problem> {
        let name = gateway::login_secret(&key.namespace, |name| {
            Some(annotation(value, name)).filter(|text| !text.is_empty())
        })?;
        let secret = Key::new(Kind::Secret, &key.namespace, name);
        let (cause, why) =
            match self.may_get(&secret).then(|| self.get(&secret).map(Object::to_value))? {
                None => (Cause::SecretMissing, "does not exist"),
                Some(found)
                    if !Secret::of(&found).data().has(gateway::PASSWORDS)
                        && gateway::password_map(&found).is_none() =>
                {
                    (Cause::KeyMissing, "has no key auth")
                }
                Some(_) => return None,
            };
        let problem = Problem::new(
            cause,
            key,
            "metadata.annotations",
            format!("The Secret {name} with the route's passwords {why}."),
        );
        Some(
            problem
                .perhaps(self.namesakes(&secret).filter(|_| self.is_missing(&secret)))
                .involving(&secret)
                .fix("Create it with an htpasswd file under the key auth."),
        )
    }

    fn not_honoured(&self, ingress: &Object) -> Option<Problem> {
        let Answer::Ingress(review) = self.ask(Inquiry::Ingress(ingress.clone()))? else {
            return None;
        };
        review.warnings.first()?;
        let summary = if review.is_refused {
            "The gateway refuses this Ingress, because it cannot honour a setting that may restrict access."
        } else {
            "The gateway ignores a part of this Ingress."
        };
        let problem =
            Problem::new(Cause::NotHonoured, ingress.key(), "metadata.annotations", summary)
                .info_if(!review.is_refused);
        Some(problem.seen_all(review.warnings).fix(edit("Correct or remove it", ingress.key())))
    }

    fn backend(
        &self,
        ingress: &Object,
        value: &Value,
        pointer: &str,
        key: &Key,
        client: &Client<'_>,
    ) -> Vec<Problem> {
        let own = |cause: Cause, field: &str, summary: String, right: Option<Value>| {
            let pointer = format!("{pointer}/{field}");
            let problem = Problem::new(cause, ingress.key(), &field_of(&pointer), summary)
                .involving(key)
                .below(key);
            let problem =
                problem.fix(edit(format!("Provide it, or correct the {field}"), ingress.key()));
            problem
                .or_try(right.and_then(|right| Edit::of(ingress).set(&pointer, right).testable()))
        };
        if !self.may_get(key) {
            return Vec::new();
        }
        let Some(service) = self.get(key) else {
            let summary =
                format!("Service {} does not exist in the Ingress's namespace.", key.name);
            return vec![match self.deletion_of(key) {
                Some(change) => own(Cause::ServiceMissing, "name", summary, None)
                    .fix(format!("Bring it back: {}", self.way_back(&change))),
                None => {
                    own(Cause::ServiceMissing, "name", summary, None).perhaps(self.namesakes(key))
                }
            }];
        };
        let spec = service.parse_spec::<ServiceSpec>();
        let wanted = IngressServiceBackend::of(at(value, pointer)).port();
        let ports = spec.ports();
        let index = port_index(ports, wanted);
        if index.is_some() || spec.type_() == "ExternalName" {
            return self.reach(service, index, client);
        }
        let wanted = wanted.get("name").unwrap_or(wanted.number_json());
        let by_target = ports.iter().find(|port| *port.target_port() == *wanted);
        let summary = format!(
            "Service {} has no port {wanted}.{}",
            key.name,
            by_target.map_or("", |_| " That is its targetPort.")
        );
        let right =
            by_target.or(only(ports)).map(|port| serde_json::json!({"number": port.port_json()}));
        let known = port_list(ports);
        vec![
            own(Cause::WrongServicePort, "port", summary, right)
                .seen(format!("Its ports: {known}.")),
        ]
    }
}

/// The Service's port that a backend names.
fn port_index(ports: &[ServicePort], wanted: &ServiceBackendPort) -> Option<usize> {
    let is_wanted = |port: &ServicePort| {
        port.port_opt() == wanted.number_opt()
            || (wanted.has_name() && port.name() == wanted.name())
    };
    ports
        .iter()
        .position(|port| is_wanted(port) && port.protocol() == "TCP")
        .or(ports.iter().position(is_wanted))
}

fn hosts(value: &Value) -> String {
    listed(
        routes(value)
            .map(|(_, (host, ..))| host)
            .filter(|host| !host.is_empty())
            .collect::<BTreeSet<_>>()
            .into_iter()
            .chain(text(value, "/spec/rules/0/host").is_empty().then_some("any host")),
    )
}

/// The JSON pointers of the distinct Services and ports that an Ingress sends requests to.
fn backends(value: &Value) -> impl Iterator<Item = String> {
    let of_paths = routes(value).map(|(pointer, _)| pointer + "/backend/service");
    let all = of_paths.chain(["/spec/defaultBackend/service".to_owned()]);
    let mut seen = BTreeSet::new();
    all.filter(move |pointer| {
        at(value, pointer).is_object() && seen.insert(at(value, pointer).to_string())
    })
}

pub(super) fn leads_to(ingress: &Object, service: &Object) -> bool {
    let value = ingress.to_value();
    Ingress::of(&value).backends().any(|backend| backend.service().name() == &*service.key().name)
}

fn port_list(ports: &[ServicePort]) -> String {
    listed(ports.iter().map(|port| match port.name_opt() {
        Some(name) => format!("{} ({name})", port.port_json()),
        None => port.port_json().to_string(),
    }))
}
