//! A simulated cluster for controller tests: the real state, `apply` and controllers, with a fake node agent.

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, Object};

use super::driver::Pass;
use super::{Controller, Reconciliation, controllers};
use crate::Stamp;
use crate::admit::ownership::Writer;
use crate::object::{condition, patch};
use crate::rbac::Subject;
use crate::state::State;
use crate::state::apply::Outcome;
use crate::state::command::{Command, Write};
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;
use crate::write::{self, Operation};

/// More passes than any correct controller needs to converge.
const PASSES_MAX: usize = 200;

pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) now: Millis,
    seed: u64,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = Self { state: State::default(), now: Millis(1_795_398_400_000), seed };
        world.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "d"}}));
        world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
        world
    }

    pub(crate) fn stamper(&mut self) -> Stamper {
        self.seed += 1;
        Stamper::new(self.now, self.seed)
    }

    /// Creates or replaces an object, bypassing admission.
    pub(crate) fn put(&mut self, mut value: Value) -> Object {
        if value["metadata"]["uid"].is_null() {
            value["metadata"]["uid"] = self.stamper().uid().as_str().into();
            value["metadata"]["creationTimestamp"] = self.now.rfc3339().into();
        }
        let object = Object::from_value(value).unwrap();
        let write = match self.state.get(object.key()) {
            Some(old) => Write::replace(old, object.clone()),
            None => Write::create(object.clone()),
        };
        self.apply(vec![write]);
        self.state.get(object.key()).unwrap().clone()
    }

    /// Creates the minimal [`workload`] named `w` in namespace `d` through admission. The JSON in `more` is merged into
    /// its spec.
    pub(crate) fn admit(&mut self, kind: Kind, more: Value) -> Result<Key, String> {
        let patch = json!({"spec": more});
        let value =
            patch::apply(patch::Dialect::Merge, kind.schema(), workload(kind), patch).unwrap();
        let key = self.create(kind, value)?;
        self.settle();
        Ok(key)
    }

    /// Creates an object in namespace `d` through the API server's write path, including admission.
    pub(crate) fn create(&mut self, kind: Kind, value: Value) -> Result<Key, String> {
        let request = write::Request {
            stamp: Stamp::draw(&mut self.stamper()),
            state: &self.state,
            requester: &Subject { user: "u", groups: &[] },
            writer: Writer::Skiff,
            of: &kind.into(),
            part: None,
            dry_run: false,
        };
        let decision = write::begin(&request, Operation::Create("d", value))
            .and_then(|step| step.without_webhooks()?.finish(&self.state))
            .map_err(|status| status.message)?;
        self.apply(decision.write.into_iter().collect());
        Ok(decision.object.key().clone())
    }

    pub(crate) fn value(&self, key: &Key) -> Value {
        self.state.get(key).unwrap().to_value()
    }

    /// Applies a merge patch to an object, and runs the controllers until they converge.
    pub(crate) fn patch(&mut self, key: &Key, patch: Value) {
        self.change(key, |value| {
            *value =
                patch::apply(patch::Dialect::Merge, key.kind.schema(), value.take(), patch).unwrap()
        });
        self.settle();
    }

    pub(crate) fn set_image(&mut self, key: &Key, image: &str) {
        self.change(key, |value| {
            value["spec"]["template"]["spec"]["containers"][0]["image"] = image.into()
        });
        self.settle();
    }

    /// Advances the clock, and runs the controllers until they converge.
    pub(crate) fn wait(&mut self, seconds: i64) {
        self.now.0 += seconds * 1000;
        self.settle();
    }

    /// Acts as the agent: removes deleted pods and starts new ones. Then runs the controllers until they converge.
    pub(crate) fn run_agent(&mut self) {
        self.reap();
        self.run_all();
        self.settle();
    }

    /// Acts as the agent: reports that a pod has exited with `code`.
    pub(crate) fn exit(&mut self, pod: &Key, code: i64) {
        let state = json!({"terminated": {"exitCode": code, "finishedAt": self.now.rfc3339()}});
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        self.patch(pod, json!({"status": {"phase": phase, "containerStatuses": [{"name": "c", "state": state}]}}));
    }

    /// Edits an object directly, without running the controllers.
    pub(crate) fn change(&mut self, key: &Key, change: impl FnOnce(&mut Value)) {
        let mut draft = Draft::of(self.state.get(key).unwrap());
        change(&mut draft.value);
        self.apply(draft.write().into_iter().collect());
    }

    /// Applies writes, and asserts that all of them succeed.
    pub(crate) fn apply(&mut self, writes: Vec<Write>) {
        let applied = self.state.apply(&Command { term: 1, at: self.now, writes });
        for outcome in applied.outcomes {
            assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
        }
    }

    /// Reconciles one key and applies the writes. Asserts that a second pass writes nothing, unless the first requeued
    /// immediately.
    pub(crate) fn step(&mut self, controller: &Controller, key: &Key) -> Reconciliation {
        let mut stamper = self.stamper();
        let mut run = |state: &State| Pass::run(controller, state, vec![key.clone()], &mut stamper);
        let pass = run(&self.state);
        assert!(pass.for_review.is_empty(), "no webhook can be called here");
        self.apply(pass.writes.clone());
        let requeue_at = pass.requeues.first().map(|(_, delay)| self.now.after(*delay));
        if requeue_at.is_none_or(|at| at > self.now) {
            let second = run(&self.state).writes;
            assert_eq!(second, [], "the second pass of {} over {key}", controller.name);
        }
        Reconciliation { writes: pass.writes, requeue_at }
    }

    /// Runs all controllers until they converge. Returns the earliest requeue time.
    pub(crate) fn settle(&mut self) -> Option<Millis> {
        for _ in 0..PASSES_MAX {
            let mut rest = true;
            let mut again: Option<Millis> = None;
            for controller in controllers() {
                for key in (controller.resync)(&self.state) {
                    let result = self.step(&controller, &key);
                    if !result.writes.is_empty() {
                        rest = false;
                    }
                    again = again.into_iter().chain(result.requeue_at).min();
                }
            }
            if rest {
                return again;
            }
        }
        panic!("the controllers do not converge");
    }

    pub(crate) fn list(&self, kind: Kind) -> Vec<Object> {
        self.state.list(kind, Some("d")).cloned().collect()
    }

    /// The pods that are not being deleted.
    pub(crate) fn active(&self) -> Vec<Object> {
        let mut pods = self.list(Kind::Pod);
        pods.retain(|pod| pod.meta().deletion.is_none());
        pods
    }

    /// Acts as the agent: binds a pod to a node and reports it as running, with the given readiness.
    pub(crate) fn run(&mut self, pod: &Key, node: &str, ready: bool) {
        let now = self.now;
        self.change(pod, |pod| {
            pod["spec"]["nodeName"] = node.into();
            pod["status"]["phase"] = "Running".into();
            let status = if ready { "True" } else { "False" };
            let ready = condition::Condition { kind: "Ready", status, reason: "", message: "" };
            condition::set(&mut pod["status"], &ready, now);
        });
    }

    /// Acts as the agent: makes every active pod running and ready.
    pub(crate) fn run_all(&mut self) {
        for pod in self.active() {
            if !pod.pod().unwrap().ready {
                self.run(pod.key(), "n1", true);
            }
        }
    }

    /// Acts as the agent: removes the terminating pods.
    pub(crate) fn reap(&mut self) {
        let gone: Vec<Write> = self
            .list(Kind::Pod)
            .iter()
            .filter(|pod| pod.meta().deletion.is_some())
            .map(Write::remove)
            .collect();
        self.apply(gone);
    }

    /// The messages of the Events with this reason, in the order they were written.
    pub(crate) fn event_messages(&self, reason: &str) -> Vec<String> {
        let mut events: Vec<Object> = self
            .state
            .list(Kind::Event, None)
            .filter(|event| event.to_value()["reason"] == reason)
            .cloned()
            .collect();
        events.sort_by_key(Object::revision);
        events
            .iter()
            .map(|event| event.to_value()["message"].as_str().unwrap().to_owned())
            .collect()
    }
}

/// A Deployment with its defaults filled in, as after admission.
pub(crate) fn deployment(name: &str, replicas: i64, image: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": name, "namespace": "d", "generation": 1},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "strategy": {"type": "RollingUpdate",
                "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}},
            "progressDeadlineSeconds": 600, "revisionHistoryLimit": 2,
            "template": template(name, image)}})
}

pub(crate) fn template(app: &str, image: &str) -> Value {
    json!({"metadata": {"labels": {"app": app}},
        "spec": {"containers": [{"name": "c", "image": image}]}})
}

/// A minimal manifest for an object of `kind` named `w`.
fn workload(kind: Kind) -> Value {
    let mut once = template("w", "one");
    once["spec"]["restartPolicy"] = "Never".into();
    let selector = json!({"matchLabels": {"app": "w"}});
    let spec = match kind {
        Kind::Job => json!({"template": once}),
        Kind::CronJob => {
            json!({"schedule": "@hourly", "jobTemplate": {"spec": {"template": once}}})
        }
        Kind::ReplicationController => json!({"template": template("w", "one")}),
        Kind::PodDisruptionBudget => json!({"selector": selector}),
        Kind::ResourceQuota => json!({}),
        _ => json!({"selector": selector, "template": template("w", "one")}),
    };
    let field = if kind == Kind::Job { "generateName" } else { "name" };
    json!({"apiVersion": kind.info().api_version(), "kind": kind.info().name, "metadata": {field: "w"}, "spec": spec})
}

/// A new test cluster with one minimal workload of `kind`. The JSON in `spec` is merged into the workload's spec.
pub(crate) fn with(kind: Kind, spec: Value) -> (World, Key) {
    let mut world = World::new(1);
    let key = world.admit(kind, spec).unwrap();
    (world, key)
}

/// Summarizes a pod as its image, followed by `?` if it is not ready or `-` if it is terminating.
pub(crate) fn summarize(pod: &Object) -> String {
    let mark = match (pod.meta().deletion, pod.pod().unwrap().ready) {
        (Some(_), _) => "-",
        (None, false) => "?",
        (None, true) => "",
    };
    format!("{}{mark}", skiff_api::json::text(&pod.to_value(), "/spec/containers/0/image"))
}
