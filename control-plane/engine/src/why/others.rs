//! Explains absent and terminating objects, claims and nodes. Any other kind is judged by its
//! findings, its conditions and what it owns.

use serde_json::Value;
use skiff_api::finding::Reference;
use skiff_api::json::{items, text};
use skiff_api::{Key, Kind, Object};

use super::Why;
use super::problem::{Problem, listed};
use super::workloads::{between, holds};
use crate::findings::command;
use crate::journal::Verb;
use crate::object::owners::WORKLOADS;
use crate::policy::volume::{CLAIM_PROTECTION, claims_of};

/// Conditions that are false when something is wrong.
const GOOD: [&str; 8] = [
    "Ready",
    "Available",
    "Established",
    "NamesAccepted",
    "Accepted",
    "Programmed",
    "ResolvedRefs",
    "Synced",
];
/// Conditions that are true when something is wrong.
const BAD: [&str; 4] = ["Failed", "Degraded", "Stalled", "Denied"];

impl Why<'_> {
    pub(super) fn absent(&self, key: &Key) -> Problem {
        let events = self.events_near(key);
        let is_preemption = |event: &&Value| {
            key.kind == Kind::Pod
                && event["reason"] == "Preempted"
                && text(event, "/involvedObject/name") == &*key.name
        };
        if let Some(event) = events.iter().find(is_preemption) {
            let problem = Problem::new(
                "Preempted",
                key,
                "spec.priorityClassName",
                "The pod was deleted to make room for a pod of higher priority.",
            );
            return problem
                .seen(self.preemption(event))
                .fix("Add a node, or raise its priority.");
        }
        match self
            .last_changes(std::slice::from_ref(key), 1)
            .pop()
            .filter(|change| change.action == Verb::Delete)
        {
            Some(change) => {
                let problem = Problem::new(
                    "Deleted",
                    key,
                    "",
                    format!("{} was deleted.", change.object),
                )
                .fix(format!("Bring it back: skiff undo {}", change.revision));
                Problem {
                    last_change: Some(change),
                    ..problem
                }
            }
            None => Problem::new(
                "NotFound",
                key,
                "",
                format!("{} does not exist.", Reference::from(key)),
            )
            .fix("Check its name and namespace, or create it."),
        }
    }

    fn missing_role(&self, binding: &Key, value: &Value) -> Option<Problem> {
        let name = text(value, "/roleRef/name");
        let role = match text(value, "/roleRef/kind") {
            "Role" => Key::new(Kind::Role, &binding.namespace, name),
            _ => Key::cluster(Kind::ClusterRole, name),
        };
        self.is_missing(&role).then(|| self.absent(&role))
    }

    /// The message of a `Preempted` Event, with the other pod's name if the user may read that pod.
    pub(super) fn preemption(&self, event: &Value) -> String {
        let message = text(event, "/message");
        let mut pods = self
            .state
            .pods_on(between(message, "on node ", &[]).unwrap_or_default());
        let other = pods.find(|pod| {
            message.contains(pod.meta().uid.as_str()) && self.viewer.may_get(pod.key())
        });
        other.map_or(message.to_owned(), |pod| {
            message.replace(
                pod.meta().uid.as_str(),
                &format!("{}/{}", pod.key().namespace, pod.key().name),
            )
        })
    }

    pub(super) fn deletion(&self, object: &Object) -> Vec<Problem> {
        let (key, meta) = (object.key(), object.meta());
        let node = object.pod().and_then(|view| view.node.as_ref());
        let mut found = node
            .map(|node| self.failed_node(object, node))
            .unwrap_or_default();
        let awaited: Vec<&Object> = match object.definition() {
            Some(defined) => self.list(defined.kind, ""),
            None if key.kind == Kind::Namespace => self.state.in_namespace(&key.name).collect(),
            None => self.state.owned_by(&meta.uid).collect(),
        };
        found.extend(
            awaited
                .into_iter()
                .filter(|one| one.meta().deletion.is_some())
                .flat_map(|one| self.follow(one)),
        );
        let users = if meta.finalizers.contains(&CLAIM_PROTECTION.into()) {
            self.users(key)
        } else {
            Vec::new()
        };
        if let Some(pod) = users.first() {
            let problem = Problem::new(
                "ClaimInUse",
                key,
                "metadata.finalizers",
                format!(
                    "The claim cannot be deleted while pod {} uses it.",
                    pod.key().name
                ),
            );
            found.push(
                problem
                    .below(pod.key())
                    .fix("Delete the pod, or scale its workload to zero."),
            );
        }
        found.extend(found.is_empty().then(|| Self::own_deletion(object)));
        found
    }

    fn own_deletion(object: &Object) -> Problem {
        let (key, meta) = (object.key(), object.meta());
        if meta.finalizers.is_empty() {
            let value = object.to_value();
            let reasons = items(&value, "/status/conditions")
                .iter()
                .filter(|one| one["status"] == "True")
                .map(|one| text(one, "/message"));
            let problem = Problem::new(
                "Terminating",
                key,
                "",
                format!("{} is being deleted.", Reference::from(key)),
            );

            reasons
                .fold(problem, Problem::seen)
                .fix("Wait for its grace period to end.")
        } else {
            let summary = format!(
                "The deletion of {} waits for the finalizer {}.",
                Reference::from(key),
                listed(&meta.finalizers)
            );
            let fix = format!(
                r#"Start the controller that owns the finalizer. To skip its cleanup: {} --type merge -p '{{"metadata":{{"finalizers":null}}}}'"#,
                command("patch", key)
            );

            Problem::new("Finalizer", key, "metadata.finalizers", summary)
                .seen(text(&object.to_value(), "/status/message"))
                .fix(fix)
        }
    }

    fn users(&self, claim: &Key) -> Vec<&Object> {
        let mut pods = self.list(Kind::Pod, &claim.namespace);
        pods.retain(|pod| claims_of(pod).contains(claim));
        pods
    }

    pub(super) fn other(&self, object: &Object) -> Vec<Problem> {
        let (key, value) = (object.key(), object.to_value());
        let mut found = self.findings_about(&key.into());
        match key.kind {
            Kind::Node => {
                found.extend(found.is_empty().then(|| conditions(key, &value)).flatten());
                let cordoned = Problem::new(
                    "NodeCordoned",
                    key,
                    "spec.unschedulable",
                    format!("Node {} is cordoned, and takes no new pods.", key.name),
                );
                found.extend(
                    (value["spec"]["unschedulable"] == true)
                        .then(|| cordoned.fix(format!("skiff uncordon {}", key.name))),
                );
                found.extend(super::ingresses::unapproved_gateway(object));
            }
            Kind::PersistentVolumeClaim => {
                for full in found.iter_mut().filter(|one| one.cause == "VolumeFilling") {
                    (full.cause, full.field) = (
                        "VolumeFull".into(),
                        Some("spec.resources.requests.storage".into()),
                    );
                }
                if found.is_empty() {
                    found = self.claim(object, &value);
                }
            }
            Kind::RoleBinding | Kind::ClusterRoleBinding => {
                found.extend(self.missing_role(key, &value))
            }
            Kind::HorizontalPodAutoscaler => found.extend(self.autoscaler(key, &value)),
            Kind::ValidatingWebhookConfiguration | Kind::MutatingWebhookConfiguration => {
                found.extend(self.webhooks(object, None))
            }
            _ => {
                let is_part = |one: &&Object| {
                    WORKLOADS.contains(&one.kind())
                        || matches!(
                            one.kind(),
                            Kind::Pod | Kind::Service | Kind::Ingress | Kind::PersistentVolumeClaim
                        )
                };
                let contents = self
                    .state
                    .in_namespace(&key.name)
                    .take_while(|_| key.kind == Kind::Namespace)
                    .filter(|one| crate::object::owners::parent(self.state, one).is_none());
                found.extend(
                    self.state
                        .owned_by(&object.meta().uid)
                        .chain(contents)
                        .filter(is_part)
                        .flat_map(|one| self.follow(one)),
                );
                found.extend(found.is_empty().then(|| conditions(key, &value)).flatten());
            }
        }
        found
    }

    fn claim(&self, claim: &Object, value: &Value) -> Vec<Problem> {
        let (key, is_bound) = (claim.key(), value["status"]["phase"] == "Bound");
        let events = if is_bound {
            Vec::new()
        } else {
            self.events(claim)
        };
        let report = holds(value, "NeedsAttention", "True")
            .or(events.first())
            .unwrap_or(&Value::Null);
        let (reason, message) = (text(report, "/reason"), text(report, "/message"));
        let problem = if is_bound && reason.is_empty() {
            self.checked(format!(
                "It is bound to {}.",
                text(value, "/spec/volumeName")
            ));
            return Vec::new();
        } else if message.contains("no storage class") {
            self.missing_class(key, value)
        } else if ["", "WaitForFirstConsumer"].contains(&reason) {
            let is_reached_from_pod = self
                .progress
                .borrow()
                .path
                .iter()
                .any(|one| one.kind == Kind::Pod);
            let found = if is_reached_from_pod {
                Vec::new()
            } else {
                self.sample(self.users(key).into_iter())
            };
            if !found.is_empty() {
                return found;
            }
            Problem::new(
                "WaitingForPod",
                key,
                "",
                "The claim is bound when a pod that uses it is scheduled.",
            )
            .fix("Start a pod that mounts it.")
        } else {
            let (cause, state) = if is_bound {
                ("VolumeUnavailable", "cannot be used")
            } else {
                ("ClaimUnbound", "has no volume")
            };
            Problem::new(cause, key, "", format!("The claim {} {state}.", key.name)).fix(format!(
                "Correct what the message names. For its data: skiff volume ls -n {}",
                key.namespace
            ))
        };
        vec![problem.seen(message)]
    }

    fn missing_class(&self, key: &Key, value: &Value) -> Problem {
        let classes = self.list(Kind::StorageClass, "");
        let known = (!classes.is_empty()).then(|| {
            format!(
                "The classes are: {}.",
                listed(classes.iter().map(|one| &one.key().name))
            )
        });
        let problem = Problem::new(
            "StorageClassMissing",
            key,
            "spec.storageClassName",
            format!(
                "The storage class {:?} does not exist.",
                text(value, "/spec/storageClassName")
            ),
        );
        problem
            .seen(known.unwrap_or_default())
            .fix("Delete the claim, and create it with an existing class.")
    }
}

/// The first condition that reports a failure.
fn conditions(key: &Key, value: &Value) -> Option<Problem> {
    let of_parents = items(value, "/status/parents")
        .iter()
        .flat_map(|parent| items(parent, "/conditions"));
    let is_bad = |one: &&Value| {
        if one["status"] == "True" {
            BAD.contains(&text(one, "/type"))
        } else {
            GOOD.contains(&text(one, "/type"))
        }
    };
    let (summary, report) = match items(value, "/status/conditions")
        .iter()
        .chain(of_parents)
        .find(is_bad)
    {
        Some(found) => (
            format!(
                "Its condition {} is {}.",
                text(found, "/type"),
                text(found, "/status")
            ),
            found,
        ),
        None if value["status"]["phase"] == "Failed" => {
            ("It has failed.".to_owned(), &value["status"])
        }
        None => return None,
    };
    let problem = Problem::new("NotReady", key, "", summary)
        .seen(text(report, "/reason"))
        .seen(text(report, "/message"));
    Some(problem.fix(format!(
        "Correct what the message names. For its Events: {}",
        command("describe", key)
    )))
}
