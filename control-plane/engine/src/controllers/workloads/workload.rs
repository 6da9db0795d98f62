//! Logic shared by all controllers that create pods from a template: finding, admitting, creating and deleting pods,
//! and reporting status and Events. Each controller decides for itself which pods should exist.

mod pods;
pub(crate) mod reload;
pub(crate) mod revisions;
pub(crate) mod template;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_api::fault::Fault;
use skiff_api::{Key, Kind, LabelSelector, Millis, Object};
use skiff_objects::{Parse as _, WorkloadSpec};

pub use self::pods::next_pod;
use super::exclusive::{ExclusiveData, REPLACEMENT_WAITING, ReplacementWait};
use super::{adoption, daemon_set, job, replica_set, stateful_set};
use crate::admit::deletion;
use crate::controllers::{Reconciliation, controllers_of, keys_of, warning};
use crate::object::condition::{self, Condition, REPLICA_FAILURE};
use crate::object::event::{self, Note, Severity};
use crate::object::timestamp::{delay_end, is_future};
use crate::policy::pod_security;
use crate::policy::quota::Quotas;
use crate::policy::refused::Refused;
use crate::state::accepts_new_objects;
use crate::{Change, Draft, Stamper, State, Write, kinds};

/// The maximum number of pods created or deleted by one command, so that it fits into a log entry and does not delay
/// other writers. The next pass continues.
pub(crate) const BURST: usize = 500;
/// The size limit of one pass's writes, in bytes. Needed because the writes all form one atomic group if the namespace
/// has a quota.
pub(crate) const BURST_BYTES: usize = 1 << 20;
/// The minimum age of a terminated pod before it is replaced. Without it, a pod that fails immediately would be
/// recreated in a tight loop.
pub(crate) const BACK_OFF: Duration = Duration::from_secs(10);
/// The maximum number of Events per pass for created pods, and for deleted pods. The last Event summarizes the rest.
pub(crate) const POD_EVENTS_MAX: usize = 10;

/// The working state of one pass over a workload.
pub(crate) struct Workload<'a> {
    pub(crate) state: &'a State,
    pub(crate) owner: &'a Object,
    /// The workload's `spec`.
    pub(crate) spec: &'a WorkloadSpec,
    /// The workload object, with the changes of this pass.
    pub(crate) draft: Draft,
    pub(crate) stamper: &'a mut Stamper,
    pub(crate) result: Reconciliation,
    /// The template's single-writer volumes, which a pod and its replacement must not write at the same time.
    pub(crate) exclusive: ExclusiveData,
    /// Why a replacement pod is not created in this pass.
    pub(crate) wait: Option<ReplacementWait>,
    selector: LabelSelector,
    /// An admission webhook's reason for denying new pods.
    denial: Option<&'a Refused>,
    /// Why a pod could not be created in this pass.
    refusal: Option<Refused>,
    /// The namespace's quotas, loaded when the first pod is created.
    quotas: Option<Quotas>,
    /// Generates the names of new pods.
    names: Stamper,
    used_names: BTreeSet<Arc<str>>,
    created: Vec<Object>,
    deleted: Vec<Object>,
}

/// Reconciles a workload of any kind. If `denial` holds an admission webhook's rejection, creates no pods and
/// reports it in the status.
pub fn workload(
    state: &State,
    key: &Key,
    denial: Option<&Refused>,
    stamper: &mut Stamper,
) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(owner) = state.get(key) else {
        return result;
    };
    let draft = Draft::of(owner);
    let Some(selector) = selector(draft.get()) else {
        return result;
    };
    let pods = adoption::claim(state, owner, &selector, Kind::Pod, &mut result);
    if matches!(key.kind, Kind::StatefulSet | Kind::DaemonSet) {
        let revisions = Kind::ControllerRevision;
        adoption::claim(state, owner, &selector, revisions, &mut result);
        result.writes.extend(reload::reconcile(state, owner, stamper));
    }
    if !result.writes.is_empty() {
        result.requeue(stamper.at());
        return result;
    }
    let spec = draft.get::<skiff_objects::Workload>().spec().clone();
    let mut workload = Workload {
        state,
        owner,
        spec: &spec,
        draft,
        stamper,
        result,
        exclusive: ExclusiveData::of(state, &key.namespace, spec.template()),
        wait: None,
        selector,
        denial,
        refusal: None,
        quotas: None,
        names: pods::names(owner, &pods),
        used_names: BTreeSet::new(),
        created: Vec::new(),
        deleted: Vec::new(),
    };
    match key.kind {
        Kind::Job => return job::decide(workload, &pods),
        Kind::StatefulSet => stateful_set::decide(&mut workload, &pods),
        Kind::DaemonSet => daemon_set::decide(&mut workload, &pods),
        _ => replica_set::decide(&mut workload, &pods),
    }
    workload
        .draft
        .edit::<skiff_objects::Workload>()
        .status_mut()
        .set_observed_generation(owner.meta().generation);
    let (mut result, draft) = workload.finish();
    result.change(draft);
    result
}

/// Calls [`workload`] without a webhook denial. Has the signature that a `Controller` needs.
pub(crate) fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    workload(state, key, None, stamper)
}

/// The workloads of `kind` to reconcile after a change.
pub(crate) fn wakes(state: &State, change: &Change, kind: Kind) -> Vec<Key> {
    let object = change.object();
    let namespace = Some(&*object.key().namespace);
    let refused = |namespace| {
        let all = state.list(kind, namespace);
        keys_of(all.filter(|object| object.has_condition(REPLICA_FAILURE)))
    };
    match object.kind() {
        own if own == kind => vec![object.key().clone()],
        Kind::Pod if object.meta().controller().is_none() => adopters(state, kind, object),
        Kind::Pod | Kind::ControllerRevision => controllers_of(change, kind).collect(),
        Kind::Namespace => refused(Some(&object.key().name)),
        Kind::PriorityClass | Kind::RuntimeClass => refused(None),
        Kind::Node if change.was.is_none() => refused(None),
        Kind::ConfigMap if *object.key() == pod_security::config_key() => refused(None),
        Kind::LimitRange | Kind::ResourceQuota | Kind::ServiceAccount => refused(namespace),
        _ => Vec::new(),
    }
}

/// The workloads of `kind` whose selector matches an orphan.
pub(crate) fn adopters(state: &State, kind: Kind, orphan: &Object) -> Vec<Key> {
    let all = state.list(kind, Some(&orphan.key().namespace));
    keys_of(all.filter(|object| selects(object, orphan)))
}

/// A workload's selector; `None` if it is invalid or empty, so that it selects nothing.
pub(crate) fn selector(workload: &skiff_objects::Workload) -> Option<LabelSelector> {
    let selector = LabelSelector::from_json(&kinds::pod_selector(workload)).ok()?;
    (!selector.is_empty()).then_some(selector)
}

fn selects(owner: &Object, object: &Object) -> bool {
    selector(&owner.parse()).is_some_and(|selector| selector.matches(&object.meta().labels))
}

/// Whether a workload controls a pod and its selector still matches the pod.
#[must_use]
pub fn is_claimed_by(owner: &Object, pod: &Object) -> bool {
    let controller = pod.meta().controller();
    controller.is_some_and(|found| found.uid == owner.meta().uid) && selects(owner, pod)
}

/// The Event source that Kubernetes uses for this kind's controller.
pub(crate) fn source(kind: Kind) -> String {
    let name = kind.info().singular.trim_end_matches("controller");
    format!("{name}-controller")
}

pub(crate) fn is_deleted(object: &Object) -> bool {
    object.meta().deletion.is_some()
}

pub(crate) fn is_ready(pod: &Object) -> bool {
    !is_deleted(pod) && pod.pod().is_some_and(|view| view.ready)
}

/// Whether a pod's node is unreachable or has lost its container runtime.
pub(crate) fn is_lost(pod: &Object) -> bool {
    pod.pod().is_some_and(|view| view.lost)
}

pub(crate) fn has_ended(pod: &Object) -> bool {
    pod.pod().is_some_and(|view| view.phase.is_terminal())
}

/// Whether a pod's containers may be running. A deletion with a zero grace period implies that they are not.
pub(crate) fn may_run(pod: &Object) -> bool {
    let deletion = pod.meta().deletion;
    !has_ended(pod) && deletion.is_none_or(|deletion| !deletion.grace.is_zero())
}

impl Workload<'_> {
    pub(crate) fn now(&self) -> Millis {
        self.stamper.at()
    }

    /// Whether pods may be created and deleted: neither the workload nor its namespace is being deleted.
    pub(crate) fn may_change_pods(&self) -> bool {
        !is_deleted(self.owner) && accepts_new_objects(self.state, &self.owner.key().namespace)
    }

    /// Whether the time `at` has been reached. If not, requeues the workload for that time.
    pub(crate) fn is_due(&mut self, at: Millis) -> bool {
        if at > self.now() {
            self.result.requeue(at);
        }
        at <= self.now()
    }

    /// Whether a pod has been ready for `minReadySeconds`.
    pub(crate) fn is_available(&mut self, pod: &Object) -> bool {
        let min_ready =
            Duration::from_secs(self.spec.min_ready_seconds_json().as_u64().unwrap_or(0));
        let since = pod.pod().and_then(|view| view.ready_since);
        // If the node's clock is ahead, count from the pod's creation, which a server has dated.
        let now = self.now();
        let since = since.map(|at| if is_future(at, now) { pod.meta().created } else { at });
        is_ready(pod)
            && (min_ready.is_zero()
                || since.is_none_or(|since| self.is_due(delay_end(since, min_ready, now))))
    }

    /// Whether a terminated pod is old enough to be replaced.
    pub(crate) fn may_replace(&mut self, pod: &Object) -> bool {
        self.is_due(delay_end(pod.meta().created, BACK_OFF, self.now()))
    }

    /// Whether this pass is still within its limits after creating or deleting `count` pods. If not, requeues the
    /// workload.
    fn has_capacity(&mut self, count: usize) -> bool {
        let bytes: usize = self.result.writes.iter().map(Write::size).sum();
        let has_room = count < BURST && bytes < BURST_BYTES;
        if !has_room {
            self.result.requeue(self.now());
        }
        has_room
    }

    /// Deletes a pod with its own grace period.
    pub(crate) fn delete(&mut self, pod: &Object) {
        if self.has_capacity(self.deleted.len())
            && let Some(write) = deletion::delete_pod(self.state, pod, self.stamper)
        {
            self.result.writes.push(write);
            self.deleted.push(pod.clone());
        }
    }

    /// Sets a count in the status, omitting zero as Kubernetes does.
    pub(crate) fn count(&mut self, field: &str, number: usize) {
        self.report(field, (number > 0).then_some(number));
    }

    /// Sets or removes a field of the status.
    pub(crate) fn report(&mut self, field: &str, value: Option<impl Into<Value>>) {
        let status = crate::object::edit::entry(&mut self.draft.value, "status");
        match value {
            Some(value) => status.insert(field.into(), value.into()),
            None => status.remove(field),
        };
    }

    /// Sets a condition and records a matching Event, unless the message is unchanged.
    pub(crate) fn declare(&mut self, severity: Severity, condition: &Condition<'_>) {
        if self.set_condition(condition) {
            self.note(severity, condition.reason, condition.message);
        }
    }

    /// Sets a condition, unless its message is unchanged. Returns whether it did.
    fn set_condition(&mut self, condition: &Condition<'_>) -> bool {
        let now = self.now();
        let status = self.draft.edit::<skiff_objects::Workload>().status_mut();
        let known = condition::find(status, condition.kind);
        if known.is_some_and(|known| known.message() == condition.message) {
            return false;
        }
        condition::set(status, condition, now);
        true
    }

    /// Sets the `ReplicaFailure` condition, and keeps an Event with the refusal's code for as long as it lasts.
    fn declare_refusal(&mut self, refusal: Refused) {
        let failure = Condition {
            kind: REPLICA_FAILURE,
            status: "True",
            reason: "FailedCreate",
            message: &refusal.message,
        };
        let message = format!("Error creating: {}", refusal.message);
        let source = source(self.owner.kind());
        let note = warning(self.owner, &source, failure.reason, &message);
        let fault = Fault::Refused(refusal.code);
        if self.set_condition(&failure)
            || event::needs_renewal(self.state, &note, &fault, self.now())
        {
            let write = event::record_coded(self.state, &note, Some(&fault), self.stamper);
            self.result.writes.push(write);
        }
    }

    /// Records an Event about the workload.
    pub(crate) fn note(&mut self, severity: Severity, reason: &str, message: &str) {
        let note = Note {
            about: self.owner,
            severity,
            reason,
            message,
            source: &source(self.owner.kind()),
        };
        self.result.note(self.state, &note, self.stamper);
    }

    /// Records the Events and conditions for created, deleted and rejected pods. The caller must write the returned
    /// draft, which is the updated workload object.
    pub(crate) fn finish(mut self) -> (Reconciliation, Draft) {
        let created = std::mem::take(&mut self.created);
        let deleted = std::mem::take(&mut self.deleted);
        self.record_pod_events("SuccessfulCreate", "Created", &created);
        self.record_pod_events("SuccessfulDelete", "Deleted", &deleted);
        match self.refusal.take() {
            Some(refusal) => self.declare_refusal(refusal),
            None => condition::remove(self.draft.status_mut(), REPLICA_FAILURE),
        }
        match self.wait.take() {
            Some(wait) => self.declare(wait.severity, &wait.condition()),
            None => condition::remove(self.draft.status_mut(), REPLACEMENT_WAITING),
        }
        (self.result, self.draft)
    }

    fn record_pod_events(&mut self, reason: &str, verb: &str, pods: &[Object]) {
        let single = if pods.len() > POD_EVENTS_MAX { POD_EVENTS_MAX - 1 } else { POD_EVENTS_MAX };
        for pod in pods.iter().take(single) {
            let message = format!("{verb} pod: {}", pod.key().name);
            self.note(Severity::Normal, reason, &message);
        }
        if pods.len() > single {
            let message =
                format!("(combined from similar events): {verb} {} pods", pods.len() - single);
            self.note(Severity::Normal, reason, &message);
        }
    }
}
