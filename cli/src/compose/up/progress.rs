//! Tells how far the services of a project have started.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::Value;
use skiff_api::{Kind, Subresource, protocol};
use skiff_client::request::{about, object_path};
use skiff_client::{ListOptions, Request};
use skiff_diagnosis::why::Explanation;
use skiff_node_contract::compose::NO_HEALTH_CHECK;

use crate::client::{connect::Cluster, input::Manifest, merge};
use crate::compose::convert::{DependencyCondition, Step};
use crate::compose::marks;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::rollout::blocking;
use crate::verbs::rollout::state::{self, State};

/// After this many restarts, which take about ten seconds, a new version counts as broken.
const RESTARTS_MAX: i64 = 2;
/// How many lines of a failed service's output are shown.
const LOG_LINES: &str = "10";

/// The project's workloads at one time.
pub(super) struct Snapshot {
    deployments: Vec<Value>,
    pods: Vec<Value>,
    /// The Events about health checks that do not exist.
    events: Vec<Value>,
}

impl Snapshot {
    pub(super) async fn read(cluster: &Cluster, steps: &[Step]) -> Result<Self, CliError> {
        let scope = Some(cluster.namespace.as_str());
        let names = Vec::from_iter(steps.iter().map(|step| step.unit.name.as_str()));
        let pods = ListOptions::labels(format!("app in ({})", names.join(",")));
        let events = ListOptions::field(format!("reason={NO_HEALTH_CHECK}"));
        Ok(Self {
            deployments: cluster
                .list(Kind::Deployment, scope, &ListOptions::labels(marks::LABEL))
                .await?,
            pods: cluster.list(Kind::Pod, scope, &pods).await?,
            // Events only end a wait early, so a user who may not read them loses nothing else.
            events: cluster
                .list(Kind::Event, scope, &events)
                .await
                .unwrap_or_default(),
        })
    }

    fn workload(&self, service: &str) -> Option<(Kind, &Value)> {
        let deployments = self.deployments.iter().map(|one| (Kind::Deployment, one));
        let mut all = deployments.chain(self.pods.iter().map(|one| (Kind::Pod, one)));
        all.find(|(_, object)| json::name(object) == service)
    }

    /// The pods of a service's current version.
    pub(super) fn pods<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Value> {
        let workload = self
            .workload(service)
            .map_or(&Value::Null, |(_, object)| object);
        // With the strategy `Recreate`, the old pods are gone once there is an updated one.
        let is_current = self.workload(service).is_some_and(|(kind, object)| {
            kind == Kind::Pod
                || json::int(object, "/status/observedGeneration")
                    >= json::int(object, "/metadata/generation")
                    && json::int(object, "/status/updatedReplicas") > 0
        });
        self.pods.iter().filter(move |pod| {
            is_current
                && marks::label(pod, "app") == Some(service)
                && (!starts_first(workload) || is_version_of(pod, workload))
                && json::at(pod, "/metadata/deletionTimestamp").is_null()
        })
    }

    /// Whether a service has reached a state, is on its way, or never will.
    pub(super) fn state(&self, service: &str, until: DependencyCondition) -> State {
        let Some((kind, object)) = self.workload(service) else {
            return State::Waiting(format!("Waiting for {service} to be created..."));
        };
        let has_started = |pod: &Value| {
            matches!(
                json::text(pod, "/status/phase"),
                "Running" | "Succeeded" | "Failed"
            )
        };
        if until == DependencyCondition::Started && self.pods(service).any(has_started) {
            return State::Done(String::new());
        }
        let is_own = |event: &&Value| {
            self.pods(service)
                .any(|pod| json::at(pod, "/metadata/uid") == json::at(event, "/involvedObject/uid"))
        };
        match (
            state::evaluate(kind, object),
            self.events.iter().find(is_own),
        ) {
            (State::Waiting(_), Some(event)) => State::Failed(format!(
                "service {service}: {}",
                json::text(event, "/message")
            )),
            (State::Done(_), _)
                if until == DependencyCondition::Done
                    && json::text(object, "/status/phase") == "Running" =>
            {
                State::Waiting(format!("Waiting for {service} to complete..."))
            }
            (State::Failed(why), _) if kind == Kind::Pod => {
                State::Failed(format!("{why}; see `skiff logs {service}`"))
            }
            // kubectl's wording blames the old pods.
            (State::Waiting(_), _) if starts_first(object) => State::Waiting(format!(
                "Waiting for the new version of {service} to take over..."
            )),
            (state, _) => state,
        }
    }

    /// What is wrong with a service's containers, as far as the user can correct it.
    async fn problem(&self, cluster: &Cluster, service: &str) -> Option<String> {
        let (kind, object) = self.workload(service)?;
        let pod = self.pods(service).next()?;
        let problem = blocking::first(cluster, &json::key(kind, object))
            .await
            .filter(|one| one.is_alarming())?;
        Some(
            match json::at(
                pod,
                "/status/containerStatuses/0/lastState/terminated/exitCode",
            )
            .as_i64()
            {
                Some(0) => {
                    "it has exited and is restarted; if it should run once, set `restart: \"no\"`"
                        .to_owned()
                }
                Some(_) | None => blocking::line(&problem),
            },
        )
    }

    pub(super) fn is_scaled_to_zero(&self, service: &str) -> bool {
        self.workload(service)
            .is_some_and(|(_, object)| json::at(object, "/spec/replicas") == 0)
    }

    pub(super) fn keeps_exiting(&self, service: &str) -> bool {
        self.pods(service).any(|pod| {
            let status = json::at(pod, "/status/containerStatuses/0");
            json::int(status, "/restartCount") >= RESTARTS_MAX
                && json::at(status, "/state/running").is_null()
        })
    }

    /// Fails if the workload that has become ready is not the one that was applied.
    pub(super) fn check_current(&self, applied: &Manifest) -> Result<(), CliError> {
        let name = &applied.key.name;
        let live = self
            .workload(name)
            .map_or(&Value::Null, |(_, object)| object);
        let last: Value =
            serde_json::from_str(json::annotation(live, merge::LAST_APPLIED)).unwrap_or_default();
        let [own, running] = [&applied.value, live].map(marks::container);
        // A webhook may rewrite the name of an image that is pulled.
        let has_other_image = json::text(own, "/imagePullPolicy") == "Never"
            && own.get("image") != running.get("image");
        if has_other_image || last.get("spec") != applied.value.get("spec") {
            return Err(CliError::Failed(format!(
                "another command has replaced this version of {name}; see `skiff history`"
            )));
        }
        Ok(())
    }

    /// Prints the diagnosis of a service that has not become ready. Returns `why`, followed by the cause.
    pub(super) async fn explain(&self, cluster: &Cluster, service: &str, why: &str) -> String {
        let Some((kind, object)) = self.workload(service) else {
            return why.to_owned();
        };
        let found: Option<Explanation> = cluster
            .client
            .json(about(protocol::WHY, &json::key(kind, object)))
            .await
            .ok();
        let found = found.filter(|found| !found.problems.is_empty());
        found
            .iter()
            .for_each(|found| print::note(&crate::verbs::why::screen(found)));
        let problem = found.as_ref().and_then(|found| found.problems.first());
        if problem.is_none_or(|problem| problem.log.is_empty()) {
            self.print_output(cluster, service).await;
        }
        let count = |field: &str| json::int(object, &format!("/status/{field}"));
        if starts_first(object)
            && count("readyReplicas") > 0
            && count("replicas") > count("updatedReplicas")
        {
            print::note(&format!(
                "The previous version keeps serving. `skiff undo -n {}` takes back this deployment, but no failed one before it.",
                cluster.namespace
            ));
        }
        problem.map_or_else(
            || why.to_owned(),
            |problem| format!("{why}; {}", blocking::line(problem)),
        )
    }

    async fn print_output(&self, cluster: &Cluster, service: &str) -> Option<()> {
        let key = json::key(Kind::Pod, self.pods(service).next()?);
        let request =
            Request::get(object_path(&key, Some(Subresource::Log))).query("tailLines", LOG_LINES);
        let log = cluster
            .client
            .bytes(request)
            .await
            .ok()
            .filter(|log| !log.is_empty())?;
        print::note(&format!(
            "The last output of pod {}:\n{}",
            key.name,
            String::from_utf8_lossy(&log)
        ));
        Some(())
    }
}

fn starts_first(workload: &Value) -> bool {
    json::text(workload, "/spec/strategy/type") == "RollingUpdate"
}

/// Whether a pod has what usually distinguishes a workload's current version.
fn is_version_of(pod: &Value, workload: &Value) -> bool {
    let same =
        |field: &&str| marks::container(pod).get(field) == marks::container(workload).get(field);
    let mut annotations = json::entries(marks::pod(workload), "/metadata/annotations");
    ["image", "env", "command", "args"].iter().all(same)
        && annotations.all(|(key, value)| value == json::annotation(pod, key))
}

/// Warns once about each service that has a problem.
#[derive(Default)]
pub(super) struct Warnings {
    /// When the leader is asked about each service again; `None` after its warning.
    due: BTreeMap<String, Option<Instant>>,
}

impl Warnings {
    pub(super) async fn show(
        &mut self,
        cluster: &Cluster,
        snapshot: &Snapshot,
        service: &str,
        progress: &mut print::Progress,
    ) {
        let due = self
            .due
            .entry(service.to_owned())
            .or_insert(Some(Instant::now()));
        if due.is_none_or(|due| Instant::now() < due) {
            return;
        }
        let problem = snapshot.problem(cluster, service).await;
        *due = problem
            .is_none()
            .then(|| Instant::now() + blocking::INTERVAL);
        if let Some(problem) = problem {
            progress.clear();
            print::warning(&format!("service {service}: {problem}"));
        }
    }
}
