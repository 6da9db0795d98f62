//! Walks the path of a connection to a Service: selector, readiness, ports, NetworkPolicies, and the pod's socket.

use serde_json::Value;
use skiff_api::json::{flag, items, text};
use skiff_api::{Key, Kind, Labels, Object};

use super::Why;
use super::problem::{Problem, listed};
use crate::findings::command;
use crate::object::references::mentions;

/// How many pods get a test connection for each port.
const TESTED_MAX: usize = 3;

/// Who must be able to connect.
pub(super) enum Client<'a> {
    /// At least someone.
    Any,
    Pod(&'a Object),
    /// The cluster's gateways.
    Gateways,
}

/// The number of a port that is given by number or by name.
pub(super) fn container_port(pod: &Object, port: &Value) -> Option<u16> {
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

fn pairs<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    Vec::from_iter(labels.map(|(key, value)| format!("{key}={value}"))).join(",")
}

/// How much labels resemble a selector: the characters that match at the start and at the end of each pair.
fn resemblance(selector: &Labels, labels: &Labels) -> usize {
    let common = |one: &str, other: &str| {
        let is_same = |(a, b): &(u8, u8)| a == b;
        one.bytes().zip(other.bytes()).take_while(is_same).count()
            + one
                .bytes()
                .rev()
                .zip(other.bytes().rev())
                .take_while(is_same)
                .count()
    };
    selector
        .iter()
        .filter_map(|(key, value)| {
            labels
                .iter()
                .map(|(own, text)| common(key, own) + 2 * common(value, text))
                .max()
        })
        .sum()
}

impl Why<'_> {
    /// Checks the port with index `only`, or all ports.
    pub(super) fn service(
        &self,
        service: &Object,
        only: Option<usize>,
        client: &Client<'_>,
    ) -> Vec<Problem> {
        let (key, value) = (service.key(), service.to_value());
        let Some(view) = service.service().filter(|view| {
            !view.selector.is_empty() && self.viewer.may_list(Kind::Pod, &key.namespace)
        }) else {
            return self.by_endpoints(key, &value).into_iter().collect();
        };
        let mut pods = self.list(Kind::Pod, &key.namespace);
        pods.retain(|pod| {
            pod.meta().deletion.is_none() && pod.pod().is_some_and(|one| !one.phase.is_terminal())
        });
        let selected = Vec::from_iter(
            pods.iter()
                .copied()
                .filter(|pod| view.selects(&pod.meta().labels)),
        );
        if selected.is_empty() {
            return self.selects_nothing(key, &view.selector, &pods);
        }
        let serves = |pod: &&Object| {
            pod.pod().is_some_and(|one| {
                one.ready || (one.ip.is_some() && flag(&value, "/spec/publishNotReadyAddresses"))
            })
        };
        let ready = Vec::from_iter(selected.iter().copied().filter(serves));
        self.checked(format!(
            "Service {} selects {} pod(s) by {}, and {} are ready.",
            key.name,
            selected.len(),
            pairs(view.selector.iter()),
            ready.len()
        ));
        if ready.is_empty() {
            let found = self.sample(selected.into_iter());
            let unexplained = Problem::new("NoEndpoints", key, "", "None of its pods is ready.")
                .fix("Run `skiff why` on one of them.");
            return if found.is_empty() {
                vec![unexplained]
            } else {
                found
            };
        }
        let ports = items(&value, "/spec/ports")
            .iter()
            .enumerate()
            .filter(|(index, _)| only.is_none_or(|only| only == *index));
        let mut found = Vec::from_iter(
            ports.filter_map(|(index, port)| self.port(key, index, port, &ready, client)),
        );
        if found.is_empty() {
            // A crashing pod without a readiness probe is ready for moments.
            found = self.sample(
                ready
                    .iter()
                    .copied()
                    .filter(|_| ready.iter().all(|pod| pod.last_exit().is_some())),
            );
        }
        if value["spec"]["type"] == "LoadBalancer" && matches!(client, Client::Any) {
            found.extend(self.findings_about(&key.into()));
        }
        found
    }

    fn by_endpoints(&self, key: &Key, value: &Value) -> Option<Problem> {
        if value["spec"]["type"] == "ExternalName"
            || (&*key.namespace, &*key.name) == ("kube-system", "kube-dns")
            || !self.viewer.may_list(Kind::EndpointSlice, &key.namespace)
        {
            self.checked(format!("Not checked: what is behind Service {}.", key.name));
            return None;
        }
        let slices = self.list(Kind::EndpointSlice, &key.namespace);
        let has_any = slices.iter().any(|slice| {
            slice.meta().labels.get("kubernetes.io/service-name") == Some(&key.name)
                && mentions(slice, "\"addresses\"")
        });
        (!has_any).then(|| {
            Problem::new(
                "NoEndpoints",
                key,
                "spec.selector",
                format!("Service {} has no endpoints.", key.name),
            )
            .fix(format!("Set a selector: {}", command("edit", key)))
        })
    }

    fn selects_nothing(&self, key: &Key, selector: &Labels, pods: &[&Object]) -> Vec<Problem> {
        let mut workloads = [
            Kind::Deployment,
            Kind::StatefulSet,
            Kind::DaemonSet,
            Kind::Job,
        ]
        .into_iter()
        .flat_map(|kind| self.list(kind, &key.namespace));
        if let Some(workload) = workloads.find(|one| {
            Labels::from_json(one.to_value().pointer("/spec/template/metadata/labels"))
                .contains(selector)
        }) {
            return self.follow(workload);
        }
        let closest = pods
            .iter()
            .max_by_key(|pod| resemblance(selector, &pod.meta().labels));
        let hint = closest.map(|pod| {
            format!(
                "The closest is pod {}, with {}.",
                pod.key().name,
                pairs(
                    pod.meta()
                        .labels
                        .iter()
                        .filter(|(key, _)| !key.ends_with("-hash"))
                )
            )
        });
        let problem = Problem::new(
            "SelectorMatchesNothing",
            key,
            "spec.selector",
            format!("No pod has the labels {}.", pairs(selector.iter())),
        );
        vec![
            problem
                .seen(hint.unwrap_or_default())
                .fix(format!("Correct the selector: {}", command("edit", key))),
        ]
    }

    fn port(
        &self,
        key: &Key,
        index: usize,
        port: &Value,
        ready: &[&Object],
        client: &Client<'_>,
    ) -> Option<Problem> {
        let (target, protocol, field) = (
            &port["targetPort"],
            text(port, "/protocol"),
            format!("spec.ports[{index}].targetPort"),
        );
        let fix = format!("Correct targetPort: {}", command("edit", key));
        let targets = Vec::from_iter(
            ready
                .iter()
                .filter_map(|pod| Some((*pod, container_port(pod, target)?)))
                .take(TESTED_MAX),
        );
        if targets.is_empty() {
            return Self::unknown_port_name(key, &field, target, ready).map(|one| one.fix(fix));
        }
        // Not `find_map`: all tests are requested in one pass.
        let found = targets.into_iter().filter_map(|(pod, number)| {
            let name = &pod.key().name;
            let blocked = self.blocking_policy(client, pod, number, protocol);
            let is_tcp = (protocol == "TCP").then_some(()).ok_or("it is not TCP");
            let test = is_tcp.and_then(|()| self.test_port(pod, number));
            let test = test.inspect_err(|why| {
                self.checked(format!(
                    "Not checked: a connection to port {number} of the pods; {why}."
                ))
            });
            let Some((error, listening)) = test
                .as_ref()
                .ok()
                .and_then(|test| Some((test.error.as_ref()?, &test.listening)))
            else {
                test.iter().for_each(|_| {
                    self.checked(format!(
                        "Pod {name} accepts a test connection to port {number}."
                    ))
                });
                return blocked;
            };
            let wrong = Problem::new(
                "WrongTargetPort",
                key,
                &field,
                format!("Nothing listens on port {number} of the pods."),
            );
            Some(self.refused(pod, number, error, listening, wrong.fix(&fix)))
        });
        Vec::from_iter(found).into_iter().next()
    }

    fn unknown_port_name(
        key: &Key,
        field: &str,
        target: &Value,
        ready: &[&Object],
    ) -> Option<Problem> {
        let names = listed(
            ready
                .first()?
                .pod()?
                .named_ports
                .iter()
                .map(|(name, number, _)| format!("{name} ({number})")),
        );
        let problem = Problem::new(
            "UnknownPortName",
            key,
            field,
            format!("The pods are ready, but have no port named {target}."),
        );
        Some(problem.seen(format!("Their named ports: {names}.")))
    }

    /// Why a test connection has failed: because of the pod, or else `wrong_port`.
    fn refused(
        &self,
        pod: &Object,
        number: u16,
        error: &str,
        listening: &[std::net::SocketAddr],
        wrong_port: Problem,
    ) -> Problem {
        let name = &pod.key().name;
        let own =
            |cause, summary: String| self.examine(pod).at(cause, "/spec/containers/0", summary);
        let problem = match listening.iter().find(|socket| socket.port() == number) {
            Some(socket) if socket.ip().to_canonical().is_loopback() => own(
                "ListensOnLoopback",
                format!("The program listens only on {socket}, which other pods cannot reach."),
            )
            .fix("Make it listen on 0.0.0.0."),
            Some(_) => own(
                "NotAccepting",
                format!("The program does not accept connections on port {number}."),
            )
            .fix(format!(
                "Check whether it hangs: {}",
                command("logs", pod.key())
            )),
            None => match self.follow(pod).pop().filter(|_| listening.is_empty()) {
                Some(problem) => return problem,
                None => wrong_port,
            },
        };
        problem
            .seen(format!(
                "A test connection to port {number} of pod {name} failed: {error}"
            ))
            .seen(format!("The pod listens on: {}.", listed(listening)))
            .below(pod.key())
    }
}
