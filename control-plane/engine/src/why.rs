//! Explains why an object does not work: follows it to the cause, and names the field, the evidence and the fix.
//!
//! It shows nothing that the user could not read directly. Logs and test connections are inputs: a pass lists what it
//! lacks, and the caller fetches that and runs it again.
#![expect(
    clippy::indexing_slicing,
    reason = "JSON indexing: a missing field reads as null"
)]

mod autoscalers;
mod containers;
mod dependencies;
mod evidence;
mod ingresses;
mod others;
mod placement;
mod pods;
mod policies;
mod problem;
mod services;
mod webhooks;
mod workloads;

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::finding::{Finding, Reference};
use skiff_api::json::text;
use skiff_api::{Key, Kind, Millis, Object};

pub(crate) use self::autoscalers::autoscaler_of;
pub use self::evidence::{Denial, Evidence, Inquiry};
pub use self::problem::{Explanation, Problem};
use crate::findings::{self, Observations};
use crate::journal::{EditView, Past};
use crate::object::{event, owners};
use crate::{State, Viewer};

/// The most problems in an explanation.
const PROBLEMS_MAX: usize = 10;
/// The most objects in a chain. Services may depend on each other in a cycle.
const DEPTH_MAX: usize = 8;
/// The most objects that one pass examines.
const VISITS_MAX: usize = 2000;

/// One pass over the state.
pub struct Why<'a> {
    state: &'a State,
    viewer: &'a Viewer,
    past: Past<'a>,
    evidence: &'a Evidence,
    observed: &'a Observations,
    now: Millis,
    /// By the kind of object that they were derived for.
    findings: RefCell<std::collections::BTreeMap<String, Vec<Finding>>>,
    progress: RefCell<Progress>,
}

#[derive(Default)]
struct Progress {
    path: Vec<Key>,
    visits: usize,
    checked: Vec<String>,
    wanted: BTreeSet<Inquiry>,
}

impl<'a> Why<'a> {
    /// Prepares a pass.
    #[must_use]
    pub fn new(
        past: Past<'a>,
        evidence: &'a Evidence,
        observed: &'a Observations,
        now: Millis,
    ) -> Self {
        Self {
            state: &past.viewer.state,
            viewer: past.viewer,
            past,
            evidence,
            observed,
            now,
            findings: RefCell::default(),
            progress: RefCell::default(),
        }
    }

    /// Explains an object that the user may read. For a Service, `client` is a pod that must be able to reach it.
    /// Also returns the evidence that would improve the answer.
    #[must_use]
    pub fn explain(self, key: &Key, client: Option<&Object>) -> (Explanation, BTreeSet<Inquiry>) {
        let mut problems = match (self.state.get(key), client) {
            (None, _) => vec![self.absent(key).below(key)],
            (Some(object), Some(client)) => self.visit(object, || {
                self.service(object, None, &services::Client::Pod(client))
            }),
            (Some(object), None) => self.follow(object),
        };
        if self.progress.borrow().visits > VISITS_MAX {
            problems.push(
                Problem::new("Incomplete", key, "", "It has too many parts to examine.")
                    .fix("Run `skiff status`, and ask about single objects."),
            );
        }
        let mut seen = BTreeSet::new();
        problems
            .retain(|one| seen.insert((one.cause.clone(), one.object.clone(), one.field.clone())));
        problems.truncate(PROBLEMS_MAX);
        for problem in problems.iter_mut().filter(|one| one.last_change.is_none()) {
            problem.last_change = self.last_changes(&problem.sources, 1).pop();
        }
        let Progress {
            checked, wanted, ..
        } = self.progress.into_inner();
        (Explanation::new(key.into(), problems, checked), wanted)
    }

    /// Explains a server, given the address that it advertises.
    #[must_use]
    pub fn explain_server(self, name: &str, address: &str) -> Explanation {
        let server = Reference::server(name);
        let mut problems = self.findings_about(&server);
        for problem in &mut problems {
            problem.chain = vec![server.clone()];
            if problem.cause == "QuorumAtRisk" {
                problem.field = Some("--advertise".into());
                problem.evidence.push(format!("The other servers dial it at {address}. If its address has changed, restart it with the new one."));
            }
        }
        Explanation::new(server, problems, Vec::new())
    }

    /// The problems of an object and of what it depends on.
    fn follow(&self, object: &Object) -> Vec<Problem> {
        self.visit(object, || match object.kind() {
            _ if object.meta().deletion.is_some() => self.deletion(object),
            Kind::Pod => self.pod(object),
            Kind::Service => self.service(object, None, &services::Client::Any),
            Kind::Ingress => self.ingress(object),
            kind if owners::WORKLOADS.contains(&kind) => self.workload(object),
            _ => self.other(object),
        })
    }

    /// Examines an object, if the user may read it, and puts it at the start of each problem's chain.
    fn visit(&self, object: &Object, examine: impl FnOnce() -> Vec<Problem>) -> Vec<Problem> {
        let key = object.key();
        {
            let mut progress = self.progress.borrow_mut();
            progress.visits += 1;
            if !self.viewer.may_get(key)
                || progress.path.contains(key)
                || progress.path.len() >= DEPTH_MAX
                || progress.visits > VISITS_MAX
            {
                return Vec::new();
            }
            progress.path.push(key.clone());
        }
        let found = examine();
        self.progress.borrow_mut().path.pop();
        found
            .into_iter()
            .map(|problem| problem.below(key))
            .collect()
    }

    /// Records a check that passed, or that could not be made.
    fn checked(&self, sentence: String) {
        let mut progress = self.progress.borrow_mut();
        let is_on_request_path = progress
            .path
            .iter()
            .all(|key| matches!(key.kind, Kind::Service | Kind::Ingress));
        if (progress.path.len() == 1 || is_on_request_path) && !progress.checked.contains(&sentence)
        {
            progress.checked.push(sentence);
        }
    }

    fn get(&self, key: &Key) -> Option<&'a Object> {
        self.state.get(key).filter(|_| self.viewer.may_get(key))
    }

    fn is_missing(&self, key: &Key) -> bool {
        self.viewer.may_get(key) && self.state.get(key).is_none()
    }

    fn list(&self, kind: Kind, namespace: &str) -> Vec<&'a Object> {
        let all = self
            .state
            .list(kind, Some(namespace).filter(|name| !name.is_empty()));
        if self.viewer.may_list(kind, namespace) {
            all.collect()
        } else {
            Vec::new()
        }
    }

    /// The Events of objects whose names start with this one's, newest first.
    fn events_near(&self, key: &Key) -> Vec<Value> {
        let mut all = if self.viewer.may_list(Kind::Event, &key.namespace) {
            event::by_prefix(self.state, key)
        } else {
            Vec::new()
        };
        all.reverse();
        all
    }

    /// An object's Events, newest first.
    fn events(&self, object: &Object) -> Vec<Value> {
        let mut all = self.events_near(object.key());
        all.retain(|event| text(event, "/involvedObject/uid") == object.meta().uid.as_str());
        all
    }

    /// Reads the journal, but only in a pass that has all its evidence so far.
    fn last_changes(&self, keys: &[Key], most: usize) -> Vec<EditView> {
        let is_final = self.evidence.is_final || self.progress.borrow().wanted.is_empty();
        if is_final {
            self.past.history(keys, most, false)
        } else {
            Vec::new()
        }
    }

    fn findings_about(&self, object: &Reference) -> Vec<Problem> {
        let mut known = self.findings.borrow_mut();
        let all = known.entry(object.kind.clone()).or_insert_with(|| {
            findings::for_kind(&object.kind, self.state, self.observed, self.now)
        });
        all.iter()
            .filter(|one| one.object == *object && one.is_problem())
            .map(Problem::from)
            .collect()
    }
}
