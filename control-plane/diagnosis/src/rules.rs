//! The classifier: follows an object to the causes of its problems. Every view uses these rules, and no others.
//!
//! A rule that needs an observation asks for it and goes on without. The classifier collects those inquiries, has them
//! answered together, and examines the object again.
#![expect(clippy::indexing_slicing, reason = "JSON indexing: a missing field reads as null")]

pub(crate) mod advice;
mod claims;
pub(crate) mod cluster;
mod containers;
mod deletion;
mod inquiries;
mod network;
mod objects;
mod pods;
mod projects;
mod roles;
pub(crate) mod scope;
mod workloads;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::{Cause, Severity};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::object::{event, owners};
use skiff_engine::{State, Viewer, schedule};
use skiff_objects::{AnyObject as _, Condition, Event};

pub(crate) use self::pods::SAMPLE_MAX;
pub(crate) use self::workloads::autoscaler_of;
use crate::observe::{Answer, Context, Inquiry, Observations, Observer};
use crate::problem::Problem;

/// The most objects in a chain. Services may depend on each other in a cycle.
const DEPTH_MAX: usize = 8;
/// The most objects that are examined on behalf of one.
const VISITS_MAX: usize = 2000;
/// How often inquiries are made. Each round can follow one more dependency.
const ROUNDS_MAX: usize = 7;
/// The most inquiries in one round.
const INQUIRIES_MAX: usize = 1024;

/// Why objects are examined. This decides how much is spent on each, but not what counts as a problem.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The user has asked about one object.
    Question,
    /// All objects of a namespace or of the cluster are examined.
    Survey,
    /// A survey of very many objects, which asks neither the scheduler nor Docker about single pods.
    LargeSurvey,
    /// The state is a forecast, so no program has had the chance to complain.
    Forecast,
}

pub(crate) struct Classifier<'a> {
    state: &'a State,
    viewer: &'a Viewer,
    observed: &'a Observations,
    observer: &'a dyn Observer,
    now: Millis,
    purpose: Purpose,
    /// Whether slow and partial failures count. A command that waits for a workload does not ask for them.
    pub(crate) is_thorough: bool,
    /// By the ID of the inquiry; `None` if there was no answer.
    answers: RefCell<BTreeMap<String, Option<Answer>>>,
    /// The open inquiries, by ID.
    wanted: RefCell<BTreeMap<String, Inquiry>>,
    progress: RefCell<Progress>,
    indexes: network::Indexes,
    findings: cluster::Findings,
    scheduler: OnceCell<schedule::Cluster>,
    host_names: OnceCell<skiff_api::gateway::host_names::Owners>,
}

/// What the examination of one object has found.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) problems: Vec<Problem>,
    /// The checks that passed.
    pub(crate) checked: Vec<String>,
    /// What could not be checked, and why.
    pub(crate) unchecked: BTreeSet<String>,
    /// What may be a problem, or may be intended. `skiff status` shows those that have a symptom.
    pub(crate) suspicions: Vec<Problem>,
    /// The latest requests of the routes on the way.
    pub(crate) requests: BTreeSet<String>,
    /// Notes like those of `unchecked` that are too common for `skiff status`. They may quote a program.
    pub(crate) doubts: BTreeSet<String>,
    /// Whether a Secret's values were read. A problem's text may then quote a part of one, such as a host name.
    pub(crate) has_read_secret: bool,
}

#[derive(Default)]
struct Progress {
    path: Vec<Key>,
    visits: usize,
    outcome: Outcome,
    lacks_answers: bool,
}

fn holds<'a>(object: &'a Value, condition: &str, status: &str) -> Option<&'a Condition> {
    object.condition(condition).filter(|condition| condition.status() == status)
}

fn seconds(count: i64) -> Duration {
    Duration::from_secs(count.clamp(0, i32::MAX.into()).unsigned_abs())
}

impl<'a> Classifier<'a> {
    pub(crate) fn new(context: Context<'a>, state: &'a State, purpose: Purpose) -> Self {
        Self {
            state,
            viewer: context.viewer,
            observed: context.observed,
            observer: context.observer,
            now: context.now,
            purpose,
            is_thorough: purpose != Purpose::Forecast,
            answers: RefCell::default(),
            wanted: RefCell::default(),
            progress: RefCell::default(),
            indexes: network::Indexes::default(),
            findings: cluster::Findings::default(),
            scheduler: OnceCell::new(),
            host_names: OnceCell::new(),
        }
    }

    /// Examines each subject until its inquiries have been answered. The outcomes are in the subjects' order.
    pub(crate) fn classify<T>(
        &self,
        subjects: &[T],
        examine: impl Fn(&T) -> Vec<Problem>,
    ) -> Vec<Outcome> {
        let mut outcomes: Vec<_> = subjects.iter().map(|_| Outcome::default()).collect();
        let mut open: Vec<_> = subjects.iter().zip(&mut outcomes).collect();
        for round in 0..=ROUNDS_MAX {
            open.retain_mut(|(subject, outcome)| {
                let problems = examine(subject);
                let progress = self.progress.take();
                **outcome = Outcome { problems, ..progress.outcome };
                progress.lacks_answers
            });
            if open.is_empty() || round == ROUNDS_MAX {
                break;
            }
            self.inquire();
        }
        outcomes
    }

    /// The problems of an object that may not exist. For a Service, `client` is a pod that must be able to reach it.
    pub(crate) fn examine(&self, key: &Key, client: Option<&Object>) -> Vec<Problem> {
        let mut found = match (self.state.get(key), client) {
            (None, _) => vec![self.absent(key).below(key)],
            (Some(service), Some(client)) => {
                self.reach(service, None, &network::Client::Pod(client))
            }
            (Some(object), None) => self.follow(object),
        };
        found.iter_mut().for_each(|problem| self.complete_advice(problem));
        if self.progress.borrow().visits > VISITS_MAX {
            let problem =
                Problem::new(Cause::Incomplete, key, "", "It has too many parts to examine.");
            found.push(problem.info().fix("Ask about single objects."));
            self.unchecked(format!("parts of {key}, which has too many"));
        }
        found
    }

    /// The problems that clients have on their way to a workload, a pod or a Service.
    pub(crate) fn examine_fronts(&self, key: &Key) -> Vec<Problem> {
        let fronts = self.state.get(key).map(|object| self.fronts(object));
        let all = fronts.into_iter().flatten().flat_map(|front| self.examine(front.key(), None));
        let is_on_the_way = |problem: &Problem| {
            let mut pods = problem.chain.iter().filter(|step| step.kind == "Pod");
            key.kind != Kind::Pod || pods.all(|pod| *pod == key.into())
        };
        all.filter(|problem| problem.is_alarming() && is_on_the_way(problem)).collect()
    }

    /// The problems of an object and of what it depends on.
    fn follow(&self, object: &Object) -> Vec<Problem> {
        self.visit(object, || {
            let mut found = self.panics_on(object.key());
            found.extend(match object.kind() {
                _ if object.meta().deletion.is_some() => self.deletion(object),
                Kind::Pod => self.pod(object),
                Kind::Service => self.service(object),
                Kind::Ingress => self.ingress(object),
                Kind::Node => self.node(object),
                Kind::PersistentVolumeClaim => self.claim(object),
                Kind::PersistentVolume => self.volume(object),
                kind if owners::WORKLOADS.contains(&kind) => self.workload(object),
                _ => self.other(object),
            });
            found
        })
    }

    /// Examines an object, if the user may read it, and puts it at the start of each problem's chain.
    fn visit(&self, object: &Object, examine: impl FnOnce() -> Vec<Problem>) -> Vec<Problem> {
        let key = object.key();
        if !self.may_get(key) {
            return Vec::new();
        }
        {
            let mut progress = self.progress.borrow_mut();
            progress.visits += 1;
            if progress.path.contains(key)
                || progress.path.len() >= DEPTH_MAX
                || progress.visits > VISITS_MAX
            {
                return Vec::new();
            }
            progress.path.push(key.clone());
        }
        let found = examine();
        self.progress.borrow_mut().path.pop();
        found.into_iter().map(|problem| problem.below(key)).collect()
    }

    /// Whether the chain so far has an object of this kind.
    fn came_through(&self, kind: Kind) -> bool {
        self.progress.borrow().path.iter().any(|key| key.kind == kind)
    }

    /// Whether the chain leads here from a pod of another workload.
    fn has_client(&self) -> bool {
        let path = &self.progress.borrow().path;
        path.iter().filter(|key| key.kind == Kind::Pod).count() > 1
            || (path.iter().any(|key| key.kind == Kind::Ingress)
                && path.last().is_some_and(|key| key.kind == Kind::Pod))
    }

    /// Records a check that passed.
    fn checked(&self, sentence: impl Into<String>) {
        let sentence = sentence.into();
        let progress = &mut *self.progress.borrow_mut();
        let is_on_request_path =
            progress.path.iter().all(|key| matches!(key.kind, Kind::Service | Kind::Ingress));
        if (progress.path.len() == 1 || is_on_request_path)
            && !progress.outcome.checked.contains(&sentence)
        {
            progress.outcome.checked.push(sentence);
        }
    }

    /// Records what could not be checked, and why.
    fn unchecked(&self, what: String) {
        self.progress.borrow_mut().outcome.unchecked.insert(what);
    }

    fn is_routed(&self, workload: &Object) -> bool {
        self.fronts(workload).iter().any(|front| front.kind() == Kind::Ingress)
    }

    /// Records what keeps a verdict from being healthy, but is no alarm.
    fn suspect(&self, mut problem: Problem) {
        problem.severity = Severity::Info;
        problem.symptoms.iter_mut().for_each(|symptom| symptom.severity = Severity::Info);
        self.complete_advice(&mut problem);
        self.progress.borrow_mut().outcome.suspicions.push(problem);
    }

    /// Records that the text of the problems may quote a part of a Secret's value.
    fn note_secret_read(&self) {
        self.progress.borrow_mut().outcome.has_read_secret = true;
    }

    /// Whether the user may read an object that a verdict depends on. If not, the verdict says so.
    fn may_get(&self, key: &Key) -> bool {
        let is_allowed = self.viewer.may_get(key);
        if !is_allowed {
            self.unchecked(format!("{}, which you may not read", key.kind.info().plural));
        }
        is_allowed
    }

    fn get(&self, key: &Key) -> Option<&'a Object> {
        self.state.get(key).filter(|_| self.viewer.may_get(key))
    }

    fn is_missing(&self, key: &Key) -> bool {
        self.viewer.may_get(key) && self.state.get(key).is_none()
    }

    /// The objects that the user may list. An empty namespace stands for all.
    fn list(&self, kind: Kind, namespace: &str) -> Vec<&'a Object> {
        if !self.viewer.may_list(kind, namespace) {
            return Vec::new();
        }
        self.state.list(kind, Some(namespace).filter(|name| !name.is_empty())).collect()
    }

    fn names(&self, kind: Kind, namespace: &str) -> Vec<&'a str> {
        self.list(kind, namespace).into_iter().map(|object| &*object.key().name).collect()
    }

    /// The Events of objects whose names start with this one's, newest first.
    fn events_near(&self, key: &Key) -> Vec<Event> {
        if !self.viewer.may_list(Kind::Event, &key.namespace) {
            return Vec::new();
        }
        event::by_prefix(self.state, key).into_iter().rev().map(Event).collect()
    }

    /// An object's Events, newest first.
    fn events(&self, object: &Object) -> Vec<Event> {
        let key = object.key();
        let mut all =
            self.events_near(&Key::new(key.kind, &key.namespace, &format!("{}.", key.name)));
        all.retain(|event| event.involved_object().uid() == object.meta().uid.as_str());
        all
    }

    fn age(&self, object: &Object) -> Duration {
        self.now.since(object.meta().created)
    }
}
