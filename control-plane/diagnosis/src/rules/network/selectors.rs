//! Finds the pods and workloads that a selector matches, or nearly matches.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::Value;
use skiff_api::json::at;
use skiff_api::{Key, Kind, Labels, Object};
use skiff_engine::object::owners::{self, WORKLOADS};
use skiff_objects::AnyObject as _;

use super::ingresses::leads_to;
use crate::environment::template_of;
use crate::problem::{Problem, edit};
use crate::rules::Classifier;
use crate::text::{intended, only, pairs};

/// Built for each namespace when it is first needed.
#[derive(Default)]
pub(in crate::rules) struct Indexes {
    runs: RefCell<BTreeMap<String, Rc<[Run]>>>,
    templates: RefCell<BTreeMap<String, Rc<[Template]>>>,
}

/// Adjacent pods with the same labels, so that a selector is evaluated once for a whole ReplicaSet.
struct Run {
    first: Object,
    more: usize,
}

/// A workload, and the labels of its pods.
pub(in crate::rules) struct Template {
    pub(in crate::rules) workload: Object,
    pub(in crate::rules) labels: Labels,
}

impl Template {
    pub(in crate::rules) fn title(&self) -> String {
        format!("{} {}", self.workload.kind().info().name, self.workload.key().name)
    }
}

pub(super) fn as_json(labels: &Labels) -> Value {
    labels.iter().collect()
}

/// Whether a selector differs from some labels as by a typing error. Another value, such as `version=blue`, is a choice.
fn is_slip(selector: &Labels, labels: &Labels) -> bool {
    let is_near = |(key, value): &(&str, &str)| match labels.get(key) {
        Some(own) => own == *value || intended(value, [own]).is_some(),
        None => labels.iter().any(|(_, own)| own == *value),
    };
    let (near, far): (Vec<_>, Vec<_>) = selector.iter().partition(is_near);
    near.len() >= far.len().max(1) && far.iter().all(|(key, _)| labels.get(key).is_none())
}

impl<'a> Classifier<'a> {
    fn runs(&self, namespace: &str) -> Rc<[Run]> {
        let build = || {
            let pods = self.list(Kind::Pod, namespace);
            let runs = pods.chunk_by(|object, other| object.meta().labels == other.meta().labels);
            runs.map(|run| Run { first: run[0].clone(), more: run.len() - 1 }).collect()
        };
        Rc::clone(self.indexes.runs.borrow_mut().entry(namespace.to_owned()).or_insert_with(build))
    }

    pub(in crate::rules) fn templates(&self, namespace: &str) -> Rc<[Template]> {
        let template = |workload: &Object| Template {
            labels: Labels::from_json(Some(
                at(&workload.to_value(), template_of(workload.kind())).metadata().labels(),
            )),
            workload: workload.clone(),
        };
        let all = WORKLOADS.iter().flat_map(|kind| self.list(*kind, namespace));
        let build = || {
            all.filter(|object| owners::parent(self.state, object).is_none())
                .map(template)
                .collect()
        };
        Rc::clone(
            self.indexes.templates.borrow_mut().entry(namespace.to_owned()).or_insert_with(build),
        )
    }

    /// The pods with matching labels that have not ended.
    pub(in crate::rules) fn selected(
        &self,
        namespace: &str,
        matches: &dyn Fn(&Labels) -> bool,
    ) -> Vec<&'a Object> {
        let mut found = Vec::new();
        for run in self.runs(namespace).iter().filter(|run| matches(&run.first.meta().labels)) {
            found.extend(self.state.get(run.first.key()));
            found.extend(self.state.list_after(run.first.key(), Some(namespace)).take(run.more));
        }
        found.retain(|pod| pod.pod().is_some_and(|view| !view.phase.is_terminal()));
        found
    }

    /// The pods that a Service selects, except those that are being deleted.
    pub(in crate::rules) fn pods_behind(&self, service: &Object) -> Vec<&'a Object> {
        let mut pods = self.selected(&service.key().namespace, &|labels| {
            service.service().is_some_and(|view| view.selects(labels))
        });
        pods.retain(|pod| pod.meta().deletion.is_none());
        pods
    }

    /// The Services that select the pods of a workload or a pod, and the Ingresses that lead to those or to a Service.
    pub(in crate::rules) fn fronts(&self, object: &Object) -> Vec<&'a Object> {
        let key = object.key();
        let templates = self.templates(&key.namespace);
        let template = templates.iter().find(|template| template.workload.key() == key);
        let labels = template
            .map(|template| &template.labels)
            .or(object.pod().map(|_| &object.meta().labels));
        let mut found = self.list(Kind::Service, &key.namespace);
        found.retain(|service| {
            service.key() == key
                || service.service().zip(labels).is_some_and(|(view, labels)| view.selects(labels))
        });
        let mut ingresses = self.list(Kind::Ingress, &key.namespace);
        ingresses.retain(|ingress| found.iter().any(|service| leads_to(ingress, service)));
        found.retain(|service| service.key() != key);
        [ingresses, found].concat()
    }

    /// Whether a pod has matching labels, or a workload's next pod will.
    pub(in crate::rules) fn has_labels(
        &self,
        namespace: &str,
        matches: &dyn Fn(&Labels) -> bool,
    ) -> bool {
        self.runs(namespace).iter().any(|run| matches(&run.first.meta().labels))
            || self.templates(namespace).iter().any(|template| matches(&template.labels))
    }

    /// Completes the problem of a selector that matches nothing. It stays a warning only if it looks like a slip.
    pub(in crate::rules) fn with_near_labels(
        &self,
        problem: Problem,
        key: &Key,
        pointer: &str,
    ) -> Problem {
        let Some(object) = self.get(key) else {
            return problem;
        };
        let selector = Labels::from_json(object.to_value().pointer(pointer));
        let templates = self.templates(&key.namespace);
        let runs = self.runs(&key.namespace);
        let bare = runs
            .iter()
            .map(|run| &run.first)
            .filter(|pod| owners::parent(self.state, pod).is_none());
        let all: Vec<_> = templates
            .iter()
            .map(|template| (&template.workload, &template.labels))
            .chain(bare.map(|pod| (pod, &pod.meta().labels)))
            .collect();
        let near = only(all.iter().filter(|(_, labels)| is_slip(&selector, labels)));
        let shared = |labels: &Labels| {
            selector.iter().filter(|(name, value)| labels.get(name) == Some(value)).count()
        };
        let closest = near.or(all.iter().max_by_key(|(owner, labels)| {
            (shared(labels) + shared(&owner.meta().labels), owner.key().name == key.name)
        }));
        let hint = closest.map(|(owner, labels)| {
            let own = if owner.meta().labels.contains(&selector) {
                " The selector matches its own labels, but not its template's."
            } else {
                ""
            };
            format!(
                "The closest is {} {}, with {}.{own}",
                owner.kind().info().name,
                owner.key().name,
                pairs(labels)
            )
        });
        problem.info_if(near.is_none()).seen_all(hint).fix(edit("Correct the selector", key))
    }
}
