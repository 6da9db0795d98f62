//! Rules for the remaining kinds. One without rules of its own is judged by its conditions and by what it owns.

use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::{Cause, Reference};
use skiff_api::json::{int, items};
use skiff_api::{Key, Kind, LabelSelector, Object};
use skiff_engine::object::owners::WORKLOADS;
use skiff_engine::policy::volume::find_node;
use skiff_objects::{
    Condition, HorizontalPodAutoscaler, Parse as _, Pod, PodDisruptionBudget, PodStatus,
    RoleBinding, Secret, Typed as _, Webhook, WebhookConfiguration, may_contain,
};

use super::network::Client;
use super::{Classifier, Purpose};
use crate::problem::{Problem, edit};
use crate::text::{command, field_of};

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
/// How long another controller may take to make its object ready.
const SETTLING_MAX: Duration = Duration::from_secs(60);

impl Classifier<'_> {
    pub(super) fn other(&self, object: &Object) -> Vec<Problem> {
        let key = object.key();
        let value = object.to_value();
        let mut found = self.findings_about(&key.into());
        match key.kind {
            Kind::RoleBinding | Kind::ClusterRoleBinding => {
                found.extend(self.binding(object, RoleBinding::of(&value)))
            }
            Kind::HorizontalPodAutoscaler => {
                found.extend(self.autoscaler(object, HorizontalPodAutoscaler::of(&value)))
            }
            Kind::ValidatingWebhookConfiguration | Kind::MutatingWebhookConfiguration => {
                found.extend(self.webhooks(object, None))
            }
            Kind::PodDisruptionBudget => found.extend(
                self.idle_selector(key, &value, "/spec/selector")
                    .or_else(|| self.budget(key, PodDisruptionBudget::of(&value))),
            ),
            Kind::NetworkPolicy => {
                found.extend(self.idle_selector(key, &value, "/spec/podSelector"));
                found.extend(self.effects_of(key));
            }
            Kind::ConfigMap
                if object.meta().labels.get(skiff_engine::policy::release::LABEL).is_some() => {}
            Kind::Secret
            | Kind::ConfigMap
            | Kind::ServiceAccount
            | Kind::Role
            | Kind::ResourceQuota
            | Kind::LimitRange => {
                if key.kind == Kind::Secret && Secret::of(&value).type_() == "kubernetes.io/tls" {
                    found.extend(self.expiry(object));
                }
                found.extend(self.effects_of(key));
            }
            _ if found.is_empty() => found = self.by_status(object, &value),
            _ => {}
        }
        found
    }

    /// The problems in its namespace in which an object takes part. A survey finds them from the other side.
    fn effects_of(&self, key: &Key) -> Vec<Problem> {
        if self.purpose != Purpose::Question {
            return Vec::new();
        }
        let templates = self.templates(&key.namespace);
        let routes = [Kind::Service, Kind::Ingress].map(|kind| self.list(kind, &key.namespace));
        let users = templates
            .iter()
            .map(|template| &template.workload)
            .chain(routes.into_iter().flatten())
            .filter(|object| {
                !matches!(key.kind, Kind::Secret | Kind::ConfigMap)
                    || may_contain(object, &key.name)
            });
        let mut found: Vec<_> = users.flat_map(|user| self.follow(user)).collect();
        found.retain(|problem| problem.sources.contains(key));
        if found.is_empty() {
            self.checked("No workload, Service or Ingress of its namespace fails because of it.");
        }
        found
    }

    fn by_status(&self, object: &Object, value: &Value) -> Vec<Problem> {
        const PARTS: [Kind; 4] =
            [Kind::Pod, Kind::Service, Kind::Ingress, Kind::PersistentVolumeClaim];
        let owned = self.state.owned_by(&object.meta().uid);
        let parts: Vec<_> = owned
            .filter(|object| WORKLOADS.contains(&object.kind()) || PARTS.contains(&object.kind()))
            .collect();
        let mut found: Vec<_> = parts.iter().flat_map(|part| self.follow(part)).collect();
        found.retain(|problem| problem.is_alarming() || problem.is_passing());
        if found.is_empty() {
            found.extend(self.conditions(object, value));
        }
        if !found.is_empty() || self.purpose != Purpose::Question {
            return found;
        }
        if parts.is_empty() && all_conditions(Pod::of(value).status()).next().is_none() {
            self.unchecked(
                "whether it works; it reports no conditions, and Skiff has no checks for its kind"
                    .into(),
            )
        } else {
            self.checked(format!(
                "Its conditions and the {} object(s) that it owns report no failure.",
                parts.len()
            ))
        }
        found
    }

    /// The first condition that reports a failure.
    pub(super) fn conditions(&self, object: &Object, value: &Value) -> Option<Problem> {
        let status = Pod::of(value).status();
        let (summary, report) = match bad_condition(status) {
            Some(found) => {
                (format!("Its condition {} is {}.", found.type_(), found.status()), found)
            }
            None if status.phase() == "Failed" => {
                ("It has failed.".to_owned(), Condition::of(status))
            }
            None => return None,
        };
        let since = report.last_transition_time().unwrap_or(object.meta().created);
        let advice = format!(
            "Correct what the message names. For its Events: {}",
            command("describe", object.key())
        );
        let problem = Problem::new(Cause::NotReady, object.key(), "", summary).fix(advice);
        Some(
            problem
                .seen(report.reason())
                .seen(report.message())
                .info_if(self.now.since(since) < SETTLING_MAX),
        )
    }

    /// A selector that matches no pod and no workload's template, so that its object has no effect.
    fn idle_selector(&self, key: &Key, value: &Value, pointer: &str) -> Option<Problem> {
        let written = value.pointer(pointer)?;
        let selector = LabelSelector::from_json(written).ok()?;
        if selector.is_empty()
            || self.has_labels(&key.namespace, &|labels| selector.matches(labels))
        {
            return None;
        }
        let summary = format!("No pod has the labels {selector}, so it has no effect.");
        let problem = Problem::new(Cause::SelectorMatchesNothing, key, &field_of(pointer), summary);
        Some(self.with_near_labels(problem, key, &format!("{pointer}/matchLabels")))
    }

    fn budget(&self, key: &Key, value: &PodDisruptionBudget) -> Option<Problem> {
        let [allowed, expected, needed] = ["disruptionsAllowed", "expectedPods", "desiredHealthy"]
            .map(|field| int(&value.status()[field], ""));
        if allowed > 0 || expected == 0 {
            self.checked(format!("It allows {allowed} of its {expected} pod(s) to be evicted."));
            return None;
        }
        let selector = LabelSelector::from_json(value.spec().selector()).ok()?;
        let pods = self.selected(&key.namespace, &|labels| selector.matches(labels));
        if needed < expected {
            return self.sample(pods.into_iter()).into_iter().next();
        }
        let mut nodes =
            pods.iter().filter_map(|pod| find_node(self.state, pod.pod()?.node.as_ref()?)?.node());
        let field = if !value.spec().has_min_available() {
            "spec.maxUnavailable"
        } else {
            "spec.minAvailable"
        };
        let summary = format!(
            "The budget {} needs {needed} of its {expected} pod(s), so no drain can evict any of them.",
            key.name
        );
        let problem = Problem::new(Cause::EvictionBlocked, key, field, summary)
            .info_if(needed == expected && !nodes.any(|node| node.unschedulable));
        Some(problem.fix(edit("Add a replica, or allow one pod to be unavailable", key)))
    }

    /// Checks the backends of all webhooks, or of one that is known to fail.
    pub(super) fn webhooks(&self, configuration: &Object, failing: Option<&str>) -> Vec<Problem> {
        let value = configuration.parse::<WebhookConfiguration>();
        let hooks = value
            .webhooks()
            .iter()
            .enumerate()
            .filter(|(_, hook)| failing.is_none_or(|name| hook.name() == name));
        hooks
            .filter_map(|(index, hook)| self.webhook(configuration.key(), index, hook, failing))
            .collect()
    }

    fn webhook(
        &self,
        key: &Key,
        index: usize,
        hook: &Webhook,
        failing: Option<&str>,
    ) -> Option<Problem> {
        let name = hook.name();
        let own = |field: &str, summary: String| {
            Problem::new(
                Cause::WebhookUnavailable,
                key,
                &format!("webhooks[{index}].clientConfig{field}"),
                summary,
            )
            .info_if(hook.failure_policy() == "Ignore")
            .fix(format!("Repair its backend, or remove it: {}", command("delete", key)))
        };
        let reference = hook.client_config().service();
        let service =
            reference.name_opt().map(|name| Key::new(Kind::Service, reference.namespace(), name));
        if let Some(service) = service.as_ref().filter(|key| self.is_missing(key)) {
            let summary = format!(
                "The webhook {name} has no backend: {} does not exist.",
                Reference::from(service)
            );
            return Some(own(".service", summary).involving(service));
        }
        if service.is_none() && self.purpose == Purpose::Question {
            self.unchecked(format!("the URL of the webhook {name}"));
        }
        let behind = service.and_then(|key| self.reach(self.get(&key)?, None, &Client::Node).pop());
        let behind = behind
            .map(|problem| problem.seen(format!("The webhook {name} therefore has no backend.")));
        let found = behind
            .or_else(|| failing.map(|_| own("", format!("The webhook {name} cannot be called."))));
        if found.is_none() && reference.is_object() {
            self.checked(format!("The Service of the webhook {name} has a ready pod."));
        }
        found
    }
}

/// Whether the status of an object of any kind has a bad or false condition, or the phase `Failed`.
pub(super) fn reports_trouble(status: &Value) -> bool {
    let status = PodStatus::of(status);
    let has_false = all_conditions(status).any(|condition| condition.status() == "False");
    has_false || bad_condition(status).is_some() || status.phase() == "Failed"
}

/// The conditions of the object itself, and those of a route's `parents`.
fn all_conditions(status: &PodStatus) -> impl Iterator<Item = &Condition> {
    let parents = PodStatus::all(items(status, "/parents"));
    [status].into_iter().chain(parents).flat_map(PodStatus::conditions)
}

fn bad_condition(status: &PodStatus) -> Option<&Condition> {
    all_conditions(status).find(|condition| match condition.status() {
        "True" => BAD.contains(&condition.type_()),
        _ => GOOD.contains(&condition.type_()),
    })
}
