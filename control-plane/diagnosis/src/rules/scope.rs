//! Chooses the objects from which a survey starts. It reads the summary of every pod, and parses little.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use skiff_api::finding::Count;
use skiff_api::{Key, Kind, Millis, Object, Phase};
use skiff_engine::object::owners::{self, WORKLOADS};
use skiff_engine::policy::volume::is_ready;
use skiff_engine::{State, Viewer};
use skiff_objects::{EndpointSlice, Parse as _, Secret, WorkloadStatus, may_contain};

use super::Purpose;

/// A container that has run this long has recovered. The agent then resets its back-off too.
pub(super) const RECOVERED_AFTER: Duration = Duration::from_secs(600);
/// With more nodes, workloads and Services than this, or more pods than the next, what looks healthy is not examined.
const QUIET_MAX: usize = 500;
const PODS_MAX: usize = 5000;
/// The most workloads with suspect pods that are examined; twice as many as a report has findings.
const SUSPECTS_MAX: usize = 1000;

/// The starting points of a survey.
#[derive(Default)]
pub(crate) struct Scope<'a> {
    /// Those whose summary shows trouble, or that are always examined.
    required: BTreeSet<&'a Key>,
    /// The workloads and Services that look healthy.
    quiet: Vec<&'a Object>,
    suspects: usize,
    nodes: usize,
    /// The pods that should be running.
    pub(crate) pods: Count,
}

/// Whether a pod's summary shows that it is not ready, or that a container has exited recently.
pub(crate) fn is_suspect(pod: &Object, now: Millis) -> bool {
    let has_exited = || pod.last_exit().is_some_and(|at| now.since(at) < RECOVERED_AFTER);
    pod.pod().is_some_and(|view| view.phase != Phase::Succeeded && (!view.ready || has_exited()))
}

/// Each survey asks this of every Service's slices, so the answer is kept.
fn has_ready_endpoint(slice: &Object) -> bool {
    struct HasReady(bool);
    let Ok(known) = slice.cached(|| {
        let slice = slice.parse::<EndpointSlice>();
        let is_ready = slice.endpoints().iter().any(|endpoint| endpoint.conditions().ready());
        Ok::<_, Infallible>(HasReady(is_ready))
    });
    known.0
}

const TLS: &str = "kubernetes.io/tls";

/// Whether an object shows trouble or is cheap to examine. `None` if it is examined only through others.
fn is_required(state: &State, object: &Object) -> Option<bool> {
    match object.kind() {
        _ if object.meta().deletion.is_some() => Some(true),
        kind if WORKLOADS.contains(&kind) && owners::parent(state, object).is_some() => None,
        Kind::Deployment => {
            let status = object.parse_status::<WorkloadStatus>();
            let has_failure =
                status.conditions().iter().any(|condition| condition.status() == "False");
            Some(status.has_unavailable_replicas() || has_failure)
        }
        Kind::Job => (!object.has_condition("Complete")).then_some(true),
        Kind::Service => {
            let mut slices = state.owned_by(&object.meta().uid);
            Some(object.has_balancer() || !slices.any(has_ready_endpoint))
        }
        Kind::Secret => {
            let secret = object.parse_if::<Secret>(TLS)?;
            (secret.type_() == TLS).then_some(true)
        }
        Kind::Node
        | Kind::Ingress
        | Kind::PersistentVolumeClaim
        | Kind::HorizontalPodAutoscaler
        | Kind::PodDisruptionBudget
        | Kind::NetworkPolicy
        | Kind::RoleBinding
        | Kind::ClusterRoleBinding
        | Kind::ValidatingWebhookConfiguration
        | Kind::MutatingWebhookConfiguration => Some(true),
        kind if kind.is_custom() => {
            let status = may_contain(object, "status").then(|| object.status())?;
            status.is_object().then(|| super::objects::reports_trouble(&status))
        }
        kind => WORKLOADS.contains(&kind).then_some(true),
    }
}

impl<'a> Scope<'a> {
    /// Adds the objects of a namespace. The empty name stands for the objects that have none, and `None` for all.
    pub(crate) fn add(
        &mut self,
        state: &'a State,
        viewer: &Viewer,
        namespace: Option<&str>,
        now: Millis,
    ) {
        self.add_pods(state, viewer, namespace, now);
        for kind in state.kinds().filter(|kind| !matches!(*kind, Kind::Pod | Kind::Event)) {
            for object in state.list(kind, namespace) {
                match is_required(state, object).filter(|_| viewer.may_get(object.key())) {
                    Some(true) => self.require(object),
                    Some(false) => self.quiet.push(object),
                    None => {}
                }
            }
        }
    }

    fn require(&mut self, object: &'a Object) {
        self.nodes += usize::from(object.kind() == Kind::Node);
        self.required.insert(object.key());
    }

    fn add_pods(
        &mut self,
        state: &'a State,
        viewer: &Viewer,
        namespace: Option<&str>,
        now: Millis,
    ) {
        // The pods of one owner are adjacent.
        let mut last_owner = None;
        for pod in state.list(Kind::Pod, namespace) {
            let Some(view) = pod.pod() else { continue };
            if let Some(deletion) = pod.meta().deletion {
                // A failed node has its own finding.
                if deletion.due < now && view.node.as_ref().is_none_or(|node| is_ready(state, node))
                {
                    self.add_suspect(pod);
                }
                continue;
            }
            self.pods.total += usize::from(!view.phase.is_terminal());
            self.pods.ready += usize::from(view.ready && !view.phase.is_terminal());
            if is_suspect(pod, now) {
                let owner = pod.meta().controller().map(|owner| &owner.uid);
                if owner.is_none() || owner != last_owner {
                    let top = Some(owners::top(state, pod)).filter(|top| viewer.may_get(top.key()));
                    last_owner = owner.filter(|_| top.is_some_and(|top| top.kind() != Kind::Pod));
                    self.add_suspect(top.unwrap_or(pod));
                }
            } else if view.ready
                && self.pods.total <= PODS_MAX
                && owners::parent(state, pod).is_none()
            {
                self.quiet.push(pod);
            }
        }
    }

    fn add_suspect(&mut self, object: &'a Object) {
        self.suspects += 1;
        if self.suspects <= SUSPECTS_MAX {
            self.require(object);
        }
    }

    pub(crate) fn purpose(&self) -> Purpose {
        if self.quiet.len() + self.nodes > QUIET_MAX || self.pods.total > PODS_MAX {
            Purpose::LargeSurvey
        } else {
            Purpose::Survey
        }
    }

    /// The objects that a survey examines. Ingresses come first, so that their inquiries are never left out.
    pub(crate) fn roots(&self, purpose: Purpose) -> Vec<&'a Key> {
        let quiet = self
            .quiet
            .iter()
            .map(|object| object.key())
            .filter(|_| purpose != Purpose::LargeSurvey)
            .filter(|key| !self.required.contains(key));
        let mut all: Vec<_> = self.required.iter().copied().chain(quiet).collect();
        all.sort_by_key(|key| key.kind != Kind::Ingress);
        all
    }

    /// What a survey leaves out.
    pub(crate) fn unchecked(&self) -> impl Iterator<Item = String> {
        let limits = [
            (
                self.purpose() == Purpose::LargeSurvey,
                "the inside of workloads and Services that look healthy",
            ),
            (self.suspects > SUSPECTS_MAX, "some pods that are not ready"),
        ];
        let reached = limits.into_iter().filter(|(is_reached, _)| *is_reached);
        reached.map(|(_, what)| {
            format!("{what}, because there are too many; ask about one namespace or object")
        })
    }
}
