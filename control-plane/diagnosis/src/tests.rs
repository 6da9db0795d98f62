//! A cluster for tests: a state with fixed observations, whose controllers and agents are those of a forecast.

mod advice;
mod applications;
mod findings;
mod recorded;
mod rules;

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, Object, Revision};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::{DeleteOptions, Propagation};
use skiff_engine::object::patch::{self, Dialect};
use skiff_engine::rbac::{MASTERS, Subject};
use skiff_engine::write::{self, Operation};
use skiff_engine::{Draft, Fork, Stamp, Stamper, State, Viewer, Write};

use crate::observe::Recording;
use crate::plan::{self, Limits, Plan, Request, Scenario};
use crate::why::{self, Question};
use crate::{Context, Problem, Repair};

pub(crate) struct World {
    pub(crate) viewer: Viewer,
    pub(crate) recording: Recording,
}

/// An object in the namespace `d`, if its kind has namespaces.
pub(crate) fn key(kind: Kind, name: &str) -> Key {
    let is_namespaced = kind.info().scope == skiff_api::Scope::Namespaced;
    Key::new(kind, if is_namespaced { "d" } else { "" }, name)
}

pub(crate) fn merged(value: Value, patch: Value) -> Value {
    patch::apply(Dialect::Merge, Kind::Pod.schema(), value, patch).unwrap()
}

fn manifest(key: &Key, content: Value) -> Value {
    let info = key.kind.info();
    let namespace = Some(&*key.namespace).filter(|name| !name.is_empty());
    merged(
        content,
        json!({"apiVersion": info.api_version(), "kind": info.name, "metadata": {"name": &*key.name, "namespace": namespace}}),
    )
}

/// A Deployment or StatefulSet whose pods have the label `app`.
pub(crate) fn workload(app: &str, replicas: u32, pod: Value) -> Value {
    let spec = merged(json!({"containers": [{"name": "c", "image": "one"}]}), pod);
    json!({"spec": {"replicas": replicas, "selector": {"matchLabels": {"app": app}}, "template": {"metadata": {"labels": {"app": app}}, "spec": spec}}})
}

impl World {
    pub(crate) fn of(objects: impl IntoIterator<Item = Value>, recording: Recording) -> Self {
        let objects = objects.into_iter().map(|object| {
            let revision = object["metadata"]["resourceVersion"]
                .as_str()
                .map_or(1, |text| text.parse().unwrap());
            Object::from_value(object).unwrap().with_revision(Revision(revision))
        });
        Self { viewer: Viewer::admin(State::restore(Revision(1 << 30), objects)), recording }
    }

    /// The namespace `d`, and three nodes that are also servers.
    pub(crate) fn new() -> Self {
        let mut world =
            Self::of([], Recording { now_millis: 1_800_000_000_000, ..Recording::default() });
        world.apply(Kind::Namespace, "d", json!({}));
        for (host, name) in ["n1", "n2", "n3"].into_iter().enumerate() {
            world.put(Kind::Node, name, json!({
                "metadata": {"labels": {"name": name}, "annotations": {"skiff.io/replication-port": "6445"}},
                "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "20"}, "conditions": [{"type": "Ready", "status": "True"}],
                    "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{host}")}]}}));
            world.recording.observed.voters.insert(name.to_owned(), true);
        }
        let gateway = json!({"name": "n1", "http": "0.0.0.0:80", "connections": 0, "requests": 0, "errors": 0, "host": "node", "heardMillisAgo": 0});
        world.recording.observed.gateways.push(serde_json::from_value(gateway).unwrap());
        world
    }

    pub(crate) fn context(&self) -> Context<'_> {
        Context {
            viewer: &self.viewer,
            observed: &self.recording.observed,
            observer: &self.recording.answers,
            now: Millis(self.recording.now_millis),
        }
    }

    pub(crate) fn fork(&self) -> Fork {
        Fork::new(self.viewer.state.clone())
    }

    pub(crate) fn limits(&self) -> Limits<'static> {
        Limits {
            stamper: Stamper::new(self.context().now, self.viewer.state.revision().0),
            is_overdue: &|| false,
        }
    }

    pub(crate) fn wait(&mut self, seconds: u64) {
        self.recording.now_millis = self.context().now.after(Duration::from_secs(seconds)).0;
    }

    fn admit(
        &self,
        fork: &mut Fork,
        kind: Kind,
        operation: Operation<'_>,
    ) -> Result<(), skiff_api::Status> {
        let request = write::Request {
            stamp: Stamp::draw(&mut Stamper::new(self.context().now, !fork.state.revision().0)),
            state: &fork.state,
            requester: &Subject { user: "admin", groups: &[MASTERS.to_owned()] },
            writer: Writer::Skiff,
            of: &kind.into(),
            part: None,
            dry_run: false,
        };
        let decision =
            write::begin(&request, operation)?.without_webhooks()?.finish(&fork.state)?;
        fork.apply(decision.write.into_iter().collect());
        Ok(())
    }

    fn admit_deletion(&self, fork: &mut Fork, object: &Object) -> Result<(), skiff_api::Status> {
        let options = DeleteOptions {
            propagation: Some(Propagation::Background),
            ..DeleteOptions::default()
        };
        self.admit(fork, object.kind(), Operation::Delete(object, &options))
    }

    /// A fork in which a client has created or patched an object, or with null deleted it.
    pub(crate) fn with(&self, kind: Kind, name: &str, content: Value) -> Fork {
        let key = key(kind, name);
        let mut fork = self.fork();
        let done = match self.viewer.state.get(&key) {
            Some(old) if content.is_null() => self.admit_deletion(&mut fork, old),
            Some(old) => {
                self.admit(&mut fork, kind, Operation::Update(old, merged(old.to_value(), content)))
            }
            None => self.admit(
                &mut fork,
                kind,
                Operation::Create(&key.namespace, manifest(&key, content)),
            ),
        };
        done.unwrap();
        fork
    }

    pub(crate) fn settle(&mut self, fork: &Fork) {
        self.viewer.state =
            plan::forecast_state(self.context(), fork, &Scenario::default(), self.limits()).1;
    }

    /// Makes a client's change, and runs the controllers and agents.
    pub(crate) fn apply(&mut self, kind: Kind, name: &str, content: Value) {
        self.settle(&self.with(kind, name, content));
    }

    /// Creates or patches an object without admission or controllers.
    pub(crate) fn put(&mut self, kind: Kind, name: &str, content: Value) {
        let key = key(kind, name);
        let mut fork = self.fork();
        let old = self.viewer.state.get(&key);
        let base = old.map_or_else(
            || Draft::new(kind, &key.namespace, name, &mut self.limits().stamper).value,
            Object::to_value,
        );
        let new = Object::from_value(merged(base, content)).unwrap();
        fork.apply(vec![
            old.map_or_else(|| Write::create(new.clone()), |old| Write::replace(old, new.clone())),
        ]);
        self.viewer.state = fork.state;
    }

    pub(crate) fn plan(&self, fork: &Fork, scenario: &Scenario) -> Plan {
        plan::forecast(self.context(), fork, scenario, self.limits())
    }

    fn send(&self, fork: &mut Fork, request: &Request) -> Option<()> {
        if request.method == "POST" {
            let value: Value = serde_json::from_str(&request.body).ok()?;
            let key = skiff_api::json::key(Kind::by_name(value["kind"].as_str()?)?, &value);
            return self.admit(fork, key.kind, Operation::Create(&key.namespace, value)).ok();
        }
        let path = request.path.split('?').next()?;
        let old =
            fork.state.objects().find(|object| crate::edit::path_of(object.key()) == path)?.clone();
        if request.method == "DELETE" {
            return self.admit_deletion(fork, &old).ok();
        }
        let patched = patch::apply(
            Dialect::Json,
            old.kind().schema(),
            old.to_value(),
            serde_json::from_str(&request.body).ok()?,
        );
        self.admit(fork, old.kind(), Operation::Update(&old, patched.unwrap())).ok()
    }

    /// The fix that a server would offer.
    fn repair(&self, question: &Question, problem: &Problem) -> Option<Repair> {
        let works = |candidate: &&Repair| {
            let mut fork = self.fork();
            let is_admitted =
                candidate.requests.iter().all(|request| self.send(&mut fork, request).is_some());
            is_admitted
                && why::cures(self.context(), question, problem, candidate, &fork, self.limits())
        };
        problem.candidates.iter().find(works).cloned()
    }

    /// The first problem, with its fix. Also checks that `status` agrees.
    fn diagnose(&self, question: &Question) -> Result<Option<Problem>, String> {
        let first = why::explain(self.context(), question).problems.into_iter().next();
        let status = crate::status::survey(self.context(), None);
        let mut causes = status
            .findings
            .iter()
            .filter(|entry| entry.finding.is_problem())
            .map(|entry| entry.root_cause);
        let agrees = match &first {
            Some(problem) => {
                !problem.is_alarming() || causes.any(|cause| cause == Some(problem.cause))
            }
            None => status.healthy,
        };
        if !agrees {
            return Err(format!(
                "why has {:?}, but status has {:?}",
                first.map(|problem| problem.summary),
                status.findings
            ));
        }
        Ok(first.map(|problem| Problem { repair: self.repair(question, &problem), ..problem }))
    }
}
