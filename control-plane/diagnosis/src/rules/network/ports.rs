//! Rules about a Service's ports: relates each target port to the sockets of the ready pods.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::Cause;
use skiff_api::json::{at, text};
use skiff_api::observation::PortTest;
use skiff_api::{Kind, Object};
use skiff_engine::object::owners;
use skiff_objects::{Service, ServicePort};

use super::Client;
use super::selectors::as_json;
use super::services::not_local;
use crate::edit::Edit;
use crate::environment::each;
use crate::problem::{Problem, edit, outage};
use crate::rules::Classifier;
use crate::rules::pods::Pod;
use crate::text::{field_of, intended, listed, only};

/// How many pods are tested for each port. Those of different owners come first.
const TESTED_MAX: usize = 8;
/// How long a pod without a readiness probe may take to open its port.
const OPENING_MAX: Duration = Duration::from_secs(20);

/// The number of a port that is given by number or by name.
pub(in crate::rules) fn container_port(pod: &Object, port: &Value) -> Option<u16> {
    match port.as_str() {
        Some(name) => pod
            .pod()?
            .named_ports
            .iter()
            .find(|(own, ..)| **own == *name)
            .map(|(_, number, _)| *number),
        None => port.as_u64()?.try_into().ok(),
    }
}

/// The TCP ports that other pods can reach.
pub(in crate::rules) fn open_ports(test: &PortTest) -> Vec<u16> {
    let reachable =
        test.listening.iter().filter(|socket| !socket.ip().to_canonical().is_loopback());
    reachable.map(std::net::SocketAddr::port).collect::<BTreeSet<_>>().into_iter().collect()
}

/// One port of a Service.
struct Port<'a> {
    rules: &'a Classifier<'a>,
    service: &'a Object,
    value: &'a Service,
    pointer: String,
    /// Whether a known client needs it. Otherwise it may be declared for a feature that is turned off.
    is_needed: bool,
}

/// The test of that port in one pod.
struct Trial<'a> {
    pod: &'a Object,
    number: u16,
    test: PortTest,
}

impl Trial<'_> {
    fn has_udp(&self) -> Option<bool> {
        Some(self.test.listening_udp.as_ref()?.iter().any(|socket| socket.port() == self.number))
    }
}

impl Classifier<'_> {
    pub(super) fn ports(
        &self,
        service: &Object,
        value: &Service,
        only: Option<usize>,
        ready: &[&Object],
        client: &Client<'_>,
    ) -> Vec<Problem> {
        let mut seen = BTreeSet::new();
        let (mut pods, rest): (Vec<&Object>, Vec<&Object>) = ready
            .iter()
            .partition(|pod| seen.insert(pod.meta().controller().map(|owner| &owner.uid)));
        pods.extend(rest);
        let count = value.spec().ports().len();
        // The ports of a headless Service only describe it.
        let is_needed = only.is_some() || (count == 1 && value.spec().cluster_ip() != "None");
        let chosen = each(value, "/spec/ports")
            .enumerate()
            .filter(|(index, _)| only.is_none_or(|only| only == *index));
        let results = chosen.filter_map(|(_, pointer)| {
            Port { rules: self, service, value, pointer, is_needed }.check(&pods, client)
        });
        let (mut found, idle): (Vec<Problem>, Vec<Problem>) =
            results.partition(|problem| problem.is_alarming() || problem.is_passing());
        let is_dead = idle.len() == count && value.spec().cluster_ip() != "None";
        for mut problem in idle {
            if is_dead || is_needed {
                problem.severity = skiff_api::finding::Severity::Warning;
                found.push(problem);
            } else {
                self.checked(format!("A port that no known client uses: {}", problem.summary));
            }
        }
        if let Client::Pod(client) = client {
            found.extend(not_local(service, value, ready, client));
        }
        found
    }
}

impl Port<'_> {
    fn spec(&self) -> &ServicePort {
        ServicePort::of(at(self.value, &self.pointer))
    }

    /// A problem with one of the port's fields, and the value that would be right.
    fn at(&self, cause: Cause, field: &str, summary: String, right: Option<Value>) -> Problem {
        let key = self.service.key();
        let pointer = format!("{}/{field}", self.pointer);
        let repair = right.and_then(|right| Edit::of(self.service).set(&pointer, right).testable());
        Problem::new(cause, key, &field_of(&pointer), summary)
            .fix(edit(format!("Correct {field}"), key))
            .or_try(repair)
    }

    fn check(&self, pods: &[&Object], client: &Client<'_>) -> Option<Problem> {
        let protocol = self.spec().protocol();
        let targets: Vec<_> = pods
            .iter()
            .filter_map(|pod| Some((*pod, container_port(pod, self.spec().target_port())?)))
            .take(TESTED_MAX)
            .collect();
        if targets.is_empty() {
            return self.unknown_name(pods.first()?);
        }
        let trials = targets.iter().filter_map(|(pod, number)| self.trial(pod, *number));
        let (working, failing): (Vec<Trial<'_>>, Vec<Trial<'_>>) =
            trials.partition(|trial| match protocol {
                "TCP" => trial.test.error.is_none(),
                _ => protocol != "UDP" || trial.has_udp() != Some(false),
            });
        if let Some(first) = working.first() {
            self.rules.checked(format!(
                "{} pod(s) of Service {} listen on port {}/{protocol}.",
                working.len(),
                self.service.key().name,
                first.number
            ));
        }
        let refused = failing
            .iter()
            .map(|trial| self.refused(trial, working.first()))
            .min_by_key(|problem| problem.severity);
        let refused = refused.filter(|problem| working.is_empty() || !problem.is_passing());
        let blocked = || {
            targets.iter().find_map(|(pod, number)| {
                self.rules.blocking_policy(client, pod, *number, protocol)
            })
        };
        refused.or_else(|| Some(blocked()?.info_if(!self.is_needed)))
    }

    fn trial<'p>(&self, pod: &'p Object, number: u16) -> Option<Trial<'p>> {
        let Some(test) = self.rules.test_port(pod, number) else {
            self.rules.unchecked(format!(
                "the ports of the pods on node {}, which did not answer in time",
                pod.pod()?.node.as_ref()?
            ));
            return None;
        };
        Some(Trial { pod, number, test })
    }

    fn unknown_name(&self, pod: &Object) -> Option<Problem> {
        let named = &pod.pod()?.named_ports;
        let target = text(self.spec(), "/targetPort");
        let names = named.iter().map(|(name, ..)| &**name);
        let right = if self.is_needed { only(names.clone()) } else { None };
        let meant = intended(target, names).map(|name| format!("The port {name} is meant."));
        let summary = format!("The pods are ready, but have no port named {target:?}.");
        let problem = self
            .at(Cause::UnknownPortName, "targetPort", summary, right.map(Value::from))
            .info_if(meant.is_none() && !self.is_needed)
            .perhaps(meant);
        let problem = problem.seen(format!(
            "Their named ports: {}.",
            listed(named.iter().map(|(name, number, _)| format!("{name} ({number})")))
        ));
        let symptom = outage(
            Cause::ServiceWithoutEndpoints,
            self.service.key(),
            "No pod has the Service's target port.",
            None,
        );
        Some(if self.is_needed { problem.causing(symptom) } else { problem })
    }

    /// Why a pod does not serve the port. `working` is a pod that does.
    fn refused(&self, trial: &Trial<'_>, working: Option<&Trial<'_>>) -> Problem {
        let rules = self.rules;
        let Trial { number, test, .. } = trial;
        let pod = rules.open(trial.pod);
        let own = |summary: String| Problem::new(Cause::NotAccepting, trial.pod.key(), "", summary);
        let is_new = trial.pod.pod().is_some_and(|view| {
            view.ready_since.is_some_and(|since| rules.now.since(since) < OPENING_MAX)
        });
        let is_tcp = self.spec().protocol() == "TCP";
        let is_silent = test.listening.is_empty();
        // A pod that fails for another reason has not opened its port.
        let is_failing = is_silent || crate::rules::scope::is_suspect(trial.pod, rules.now);
        if let Some(problem) =
            is_failing.then(|| rules.follow(trial.pod)).into_iter().flatten().next()
        {
            return problem;
        }
        let problem = if let Some(problem) =
            self.wrong_protocol(trial).or_else(|| pod.on_loopback(test, *number).filter(|_| is_tcp))
        {
            problem
        } else if is_tcp && open_ports(test).contains(number) {
            own(format!(
                "Pod {} listens on port {number}, but does not accept connections.",
                pod.name()
            ))
        } else if is_new && is_silent {
            return pod.starting();
        } else if let Some(working) = working {
            let alone =
                || {
                    pod.misbehaving(own(format!(
                    "Pod {} is ready, but does not listen on port {number}, while pod {} does.",
                    pod.name(),
                    working.pod.key().name
                )), None)
                };
            self.stranger(trial.pod, working.pod)
                .unwrap_or_else(alone)
                .info_if(self.value.spec().cluster_ip() == "None" && !self.is_needed)
        } else if is_silent
            && test.listening_udp.is_some()
            && self.is_needed
            && !pod.object.pod().is_some_and(|view| view.host_network)
        {
            without_listener(&pod, *number)
        } else {
            self.wrong_target(trial)
        };
        self.with_test(problem, trial)
    }

    /// Adds the result of a test as evidence.
    fn with_test(&self, problem: Problem, trial: &Trial<'_>) -> Problem {
        let rules = self.rules;
        let Trial { pod, number, test } = trial;
        let is_tcp = self.spec().protocol() == "TCP";
        let error = test.error.as_ref().filter(|_| is_tcp).map(|error| {
            format!("A test connection to port {number} of pod {} failed: {error}", pod.key().name)
        });
        let sockets = rules
            .sees_sockets(trial.pod)
            .then(|| format!("The pod listens on: {}.", listed(&test.listening)));
        problem.seen_all(error).seen_all(sockets).below(trial.pod.key())
    }

    fn wrong_protocol(&self, trial: &Trial<'_>) -> Option<Problem> {
        let own = self.spec().protocol();
        let (right, is_served) = if own == "TCP" {
            ("UDP", trial.has_udp()?)
        } else {
            ("TCP", trial.test.error.is_none())
        };
        let has_both = self
            .value
            .spec()
            .ports()
            .iter()
            .any(|port| port.port_opt() == self.spec().port_opt() && port.protocol() == right);
        let summary = format!(
            "The port of Service {} is {own}, but the pods serve port {} only with {right}.",
            self.service.key().name,
            trial.number
        );
        (is_served && !has_both)
            .then(|| self.at(Cause::WrongProtocol, "protocol", summary, Some(right.into())))
    }

    fn wrong_target(&self, trial: &Trial<'_>) -> Problem {
        let mut unused = open_ports(&trial.test);
        let targets: Vec<_> = self
            .value
            .spec()
            .ports()
            .iter()
            .filter_map(|port| container_port(trial.pod, port.target_port()))
            .collect();
        unused.retain(|port| !targets.contains(port) && self.spec().protocol() == "TCP");
        let right = only(&unused).filter(|_| self.rules.sees_sockets(trial.pod));
        let via = self
            .spec()
            .target_port()
            .as_str()
            .map(|name| format!(", which is their containerPort named {name}"))
            .unwrap_or_default();
        let summary = format!("Nothing listens on port {} of the pods{via}.", trial.number);
        let is_idle =
            !self.is_needed && (unused.is_empty() || self.value.spec().cluster_ip() == "None");
        self.at(Cause::WrongTargetPort, "targetPort", summary, right.map(|port| Value::from(*port)))
            .info_if(is_idle)
    }

    /// A selected pod that belongs to another workload than those which serve.
    fn stranger(&self, pod: &Object, working: &Object) -> Option<Problem> {
        let [theirs, right] =
            [pod, working].map(|object| owners::top(self.rules.state, object).key());
        if theirs == right || (theirs.kind == Kind::Pod && right.kind == Kind::Pod) {
            return None;
        }
        let key = self.service.key();
        let templates = self.rules.templates(&key.namespace);
        let labels = templates
            .iter()
            .filter(|template| template.workload.key() == right)
            .flat_map(|template| template.labels.iter());
        let distinct = labels.into_iter().find(|(name, value)| {
            pod.meta().labels.get(name) != Some(value)
                && !name.contains("version")
                && !name.contains("chart")
        });
        let mut selector = as_json(&self.service.service()?.selector);
        if let Some((name, value)) = distinct {
            selector[name] = value.into();
        }
        let summary = format!(
            "Service {} also selects {} {}, which does not serve its port, so a part of the connections fails.",
            key.name,
            theirs.kind.info().name,
            theirs.name
        );
        let problem = Problem::new(Cause::SelectorMatchesOthers, key, "spec.selector", summary)
            .fix(edit("Narrow the selector", key));
        Some(problem.or_try(Edit::of(self.service).set("/spec/selector", selector).testable()))
    }
}

fn without_listener(pod: &Pod<'_>, number: u16) -> Problem {
    let summary = format!(
        "The pods count as ready, but their program listens on no port at all, and so not on {number}."
    );
    pod.misbehaving(
        pod.at(Cause::NotAccepting, "/spec/containers/0", summary).fix("Check its command."),
        None,
    )
}

impl Pod<'_> {
    pub(in crate::rules) fn on_loopback(&self, test: &PortTest, port: u16) -> Option<Problem> {
        let socket = test
            .listening
            .iter()
            .find(|socket| socket.port() == port && !open_ports(test).contains(&port))?;
        let summary = format!(
            "The program listens only on {socket}, which other pods and probes cannot reach."
        );
        Some(
            self.at(Cause::ListensOnLoopback, "/spec/containers/0", summary)
                .fix("Make it listen on 0.0.0.0."),
        )
    }
}
