//! Rules about pods that admission refuses, or that no node would take.

use serde_json::Value;
use skiff_api::fault::{Fault, Refusal};
use skiff_api::finding::Cause;
use skiff_api::json::{at, text};
use skiff_api::{Key, Kind, Object, quantity};
use skiff_engine::controllers::next_pod;
use skiff_engine::policy::node_affinity::Affinity;
use skiff_objects::{Container, Event, LimitRange, Parse as _, ResourceQuota, Workload};

use super::{blocked_surge, template_of};
use crate::environment::containers;
use crate::problem::{Problem, edit};
use crate::rules::pods::Pod;
use crate::rules::{Classifier, holds};
use crate::text::escaped;

pub(super) const fn is_missing_reference(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::ServiceAccount | Refusal::PriorityClass | Refusal::RuntimeClass)
}

fn amount(value: &Value) -> Option<i128> {
    quantity::billionths(value.as_str()?).ok()
}

impl Classifier<'_> {
    /// Why admission refuses a workload's pods.
    pub(super) fn uncreated(&self, object: &Object, value: &Value) -> Option<Problem> {
        let sets = self
            .state
            .owned_by(&object.meta().uid)
            .filter(|object| object.kind() == Kind::ReplicaSet);
        let failing = sets.filter(|set| holds(&set.to_value(), "ReplicaFailure", "True").is_some());
        let creator = failing.max_by_key(|set| set.meta().created).unwrap_or(object);
        let condition = holds(value, "ReplicaFailure", "True");
        let events = self.events(creator);
        let is_verdict = |event: &&Event| {
            event.reason() == "FailedCreate"
                || (condition.is_none() && event.reason() == "SuccessfulCreate")
        };
        let event = events.iter().find(is_verdict).filter(|event| event.reason() == "FailedCreate");
        let message = condition.map(|found| found.message()).or(event.map(Event::message));
        let pod = self.open_template(object, value);
        if let Some(Fault::Refused(refusal)) = event.and_then(|event| Fault::of(event)) {
            return Some(pod.refused(&refusal).seen(message?));
        }
        // Events expire.
        match next_pod(
            self.state,
            &object.key().namespace,
            skiff_objects::Pod::of(at(value, template_of(object.kind()))),
        ) {
            Err(refused) if object.kind() != Kind::CronJob => {
                Some(pod.refused(&refused.code).seen(refused.message))
            }
            Err(_) | Ok(_) => Some(pod.refused(&Refusal::Other).seen(message?)),
        }
    }
}

impl Pod<'_> {
    pub(super) fn refused(&self, refusal: &Refusal) -> Problem {
        const RESOURCES: &str = "/spec/containers/0/resources";
        let other = |pointer: &str, summary: &str| {
            self.at(Cause::PodsRefused, pointer, summary)
                .fix(self.advise("Change the template as the message asks"))
        };
        let reference = |kind: Kind, namespace: &str, pointer: &str| {
            let key = Key::new(kind, namespace, text(&self.value, pointer));
            match self.rules.state.get(&key) {
                None => self.dangling(Cause::PodsRefused, &key, pointer),
                Some(_) => other(pointer, "Its pods cannot be created."),
            }
        };
        match refusal {
            Refusal::QuotaExceeded { quota, resource } => {
                self.full_quota(&self.key_of(Kind::ResourceQuota, quota), resource)
            }
            Refusal::QuotaNeedsResources { quota } => {
                let summary = format!(
                    "ResourceQuota {quota} requires requests or limits that its containers do not set."
                );
                let problem = self
                    .at(Cause::QuotaExceeded, RESOURCES, summary)
                    .involving(&self.key_of(Kind::ResourceQuota, quota));
                problem.fix(self.advise("Set those that the message names"))
            }
            Refusal::LimitRange { name } => {
                let range = self.key_of(Kind::LimitRange, name);
                let outside = || {
                    other(
                        RESOURCES,
                        &format!("Its resources are outside what LimitRange {name} allows."),
                    )
                };
                self.above_default(&range).unwrap_or_else(outside).involving(&range).below(&range)
            }
            Refusal::ServiceAccount => reference(
                Kind::ServiceAccount,
                &self.object.key().namespace,
                "/spec/serviceAccountName",
            ),
            Refusal::PriorityClass => reference(Kind::PriorityClass, "", "/spec/priorityClassName"),
            Refusal::RuntimeClass => reference(Kind::RuntimeClass, "", "/spec/runtimeClassName"),
            Refusal::PodSecurity => other(
                "/spec/securityContext",
                "Its pods violate the Pod Security level of the namespace.",
            ),
            Refusal::WebhookUnavailable { webhook } => self.failed_webhook(webhook),
            Refusal::Other => other("/spec", "Its pods cannot be created."),
        }
    }

    fn failed_webhook(&self, webhook: &str) -> Problem {
        let rules = self.rules;
        let mut readable = rules
            .state
            .webhook_configurations()
            .filter(|configuration| rules.viewer.may_get(configuration.key()));
        let found = readable.find_map(|configuration| {
            rules.visit(configuration, || rules.webhooks(configuration, Some(webhook))).pop()
        });
        let summary =
            format!("Its pods cannot be created, because the webhook {webhook} cannot be called.");
        found.unwrap_or_else(|| {
            self.at(Cause::WebhookUnavailable, "/spec", summary)
                .fix("Ask an administrator to repair the webhook.")
        })
    }

    fn full_quota(&self, quota: &Key, resource: &str) -> Problem {
        let workload = self.source.parse::<Workload>();
        let obstacle = format!("ResourceQuota {} has no room for it in {resource}", quota.name);
        let is_surge = workload.status().replicas() >= workload.spec().replicas();
        if let Some(problem) = blocked_surge(self.source, Cause::QuotaExceeded, &obstacle)
            && is_surge
        {
            return problem.involving(quota).below(quota);
        }
        let summary = format!("ResourceQuota {} has no room for more {resource}.", quota.name);
        quota_problem(quota, resource, summary).involving(self.source.key())
    }

    /// A quota that is below what the pods use already, so that none of them could be replaced.
    pub(super) fn over_quota(&self) -> Option<Problem> {
        self.rules.list(Kind::ResourceQuota, &self.object.key().namespace).into_iter().find_map(
            |quota| {
                let value = Some(quota.parse::<ResourceQuota>()).filter(|quota| {
                    !quota.spec().has_scopes() && !quota.spec().has_scope_selector()
                })?;
                let mut limits = value.spec().hard().entries().filter(|(name, _)| {
                    ["pods", "cpu", "memory"].iter().any(|end| name.ends_with(end))
                });
                let (resource, _) = limits
                    .find(|(name, hard)| amount(&value.status().used()[name]) > amount(hard))?;
                let summary = format!(
                    "ResourceQuota {} allows less {resource} than is in use.",
                    quota.key().name
                );
                Some(quota_problem(quota.key(), resource, summary))
            },
        )
    }

    /// A request above the limit that a LimitRange supplies.
    fn above_default(&self, range: &Key) -> Option<Problem> {
        let value = self.rules.get(range)?.parse::<LimitRange>();
        let mut defaults = value.spec().limits().iter().flat_map(|item| item.default().entries());
        let (container, resource, default) = defaults.find_map(|(resource, default)| {
            let container = containers(&self.value).find(|container| {
                let resources = Container::of(at(&self.value, container)).resources();
                !resources.limits().has(resource)
                    && amount(&resources.requests()[resource]) > amount(default)
            })?;
            Some((container, resource, text(default, "")))
        })?;
        let request =
            text(&Container::of(at(&self.value, &container)).resources().requests()[resource], "");
        let summary = format!(
            "LimitRange {} gives it the default {resource} limit {default}, which is below its request of {request}.",
            range.name
        );
        let pointer = format!("{container}/resources/limits/{}", escaped(resource));
        let problem = self
            .at(Cause::PodsRefused, &pointer, summary)
            .fix(self.advise("Set a limit of its own"));
        Some(problem.or_try(self.set(&pointer, request).testable()))
    }

    /// A selector or node affinity that no node satisfies.
    pub(super) fn lost_nodes(&self) -> Option<Problem> {
        let affinity = Affinity::read(self.value.spec());
        let mut nodes = self.rules.state.list(Kind::Node, None).peekable();
        nodes.peek().filter(|_| {
            self.rules.viewer.may_list(Kind::Node, "") || self.source.kind() == Kind::DaemonSet
        })?;
        if nodes.any(|node| affinity.admits(&node.key().name, &node.meta().labels)) {
            return None;
        }
        let problem = self.at(
            Cause::NoMatchingNode,
            "/spec/affinity/nodeAffinity",
            "No node has the labels that its pods require.",
        );
        self.unmatched_selector()
            .or(Some(problem.fix(self.advise("Label a node, or correct the rule"))))
    }
}

fn quota_problem(quota: &Key, resource: &str, summary: String) -> Problem {
    let problem =
        Problem::new(Cause::QuotaExceeded, quota, &format!("spec.hard.{resource}"), summary);
    problem.fix(edit("Request less, or raise the quota", quota))
}
