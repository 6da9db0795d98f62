//! Reads how far the services of a release have come, and what a failed one has to show.

use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::Cause;
use skiff_api::json::annotation;
use skiff_api::{Key, Kind, Millis, Reason, Subresource, protocol};
use skiff_client::request::{about, object_path};
use skiff_client::{ClientError, ListOptions, Request};
use skiff_diagnosis::Problem;
use skiff_diagnosis::why::Explanation;
use skiff_node_contract::answer::{Check, Grade, PORT, VISITED_ORIGIN};
use skiff_node_contract::compose::NO_HEALTH_CHECK;
use skiff_objects::{AnyObject as _, ContainerStatus, Event, Pod, Workload};
use skiff_records::release::REVISION;

use super::judge::Seen;
use super::project::Project;
use super::target::{Role, Service};
use super::view::{self, APP};
use crate::Diagnosis;
use crate::objects::rollout::{self, State};

/// A version that has exited within this time was not stable.
const STABLE_TIME: Duration = Duration::from_secs(600);
/// How many lines of a pod's output are shown and recorded, and how many bytes of them at most.
const OUTPUT_LINES: &str = "20";
const OUTPUT_BYTES_MAX: usize = 2048;
/// How long a running pod is asked for its answer. One that speaks no HTTP/1 takes all of it.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
const TEMPLATE_HASH: &str = "pod-template-hash";

/// The workloads and pods of some services at one time.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) deployments: Vec<Value>,
    pub(super) sets: Vec<Value>,
    pub(super) pods: Vec<Pod>,
    /// The Events about health checks that do not exist.
    pub(super) events: Vec<Event>,
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    pod.status().container_statuses().first()
}

/// The port that a running container has yet to open.
fn closed_port(pod: &Pod) -> Option<i64> {
    container(pod)
        .filter(|status| status.started_opt() == Some(false) && status.state().has_running())?;
    pod.spec().containers().first()?.startup_probe().tcp_socket().port().as_i64()
}

/// The exit code and the time of the end before a container's last start.
fn last_exit(pod: &Pod) -> Option<(i64, Millis)> {
    let exit = container(pod)?.last_state().terminated();
    Some((exit.exit_code(), exit.finished_at()?))
}

impl Observed {
    pub(super) async fn read(project: &Project, services: &[String]) -> Result<Self, ClientError> {
        if services.is_empty() {
            return Ok(Self::default());
        }
        let client = &project.client;
        let scope = Some(project.namespace.as_str());
        let own = ListOptions::labels(format!("{APP} in ({})", services.join(",")));
        let deployments = project.of_kind(Kind::Deployment).await?;
        let sets = client.list(Kind::ReplicaSet, scope, &own).await?.items;
        let pods = client.list(Kind::Pod, scope, &own).await?.items;
        // Events only end a wait early, so a user who may not read them loses nothing else.
        let unchecked = ListOptions::field(format!("reason={NO_HEALTH_CHECK}"));
        let events = client.list(Kind::Event, scope, &unchecked).await;
        Ok(Self {
            deployments,
            sets,
            pods,
            events: events.map(|list| list.items).unwrap_or_default(),
        })
    }

    /// A service's Deployment or pod.
    pub(super) fn workload(&self, service: &str) -> Option<(Kind, &Value)> {
        let deployments = self.deployments.iter().map(|deployment| (Kind::Deployment, deployment));
        let mut all = deployments.chain(self.pods.iter().map(|pod| (Kind::Pod, &pod.0)));
        all.find(|(_, object)| skiff_api::json::name(object) == service)
    }

    /// A service's pods of any version.
    pub(super) fn all_pods<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Pod> {
        self.pods.iter().filter(move |pod| {
            pod.metadata().labels().get(APP) == Some(service)
                && !pod.metadata().has_deletion_timestamp()
        })
    }

    /// A service's pods that have exited with 0, for good.
    pub(super) fn succeeded_pods<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Pod> {
        self.all_pods(service).filter(|pod| pod.status().phase() == "Succeeded")
    }

    /// The name of one of a service's ready pods.
    fn ready_pod<'a>(&'a self, service: &'a str) -> Option<&'a str> {
        let is_ready = |pod: &&Pod| container(pod).is_some_and(|status| status.ready());
        let pod = self.all_pods(service).find(is_ready)?;
        Some(pod.metadata().name())
    }

    /// The pods of a service's newest version.
    pub(super) fn pods<'a>(&'a self, service: &'a str) -> Vec<&'a Pod> {
        let Some((Kind::Deployment, deployment)) = self.workload(service) else {
            return self.all_pods(service).collect();
        };
        let is_newest = |set: &&Value| {
            let labels = set.metadata().labels();
            labels.get(APP).is_some_and(|name| name == service)
                && annotation(set, REVISION) == annotation(deployment, REVISION)
        };
        let newest = self.sets.iter().find(is_newest);
        let hash =
            newest.and_then(|set| set.metadata().labels().get(TEMPLATE_HASH).map(str::to_owned));
        // Under `Recreate`, the revision changes only when the old pods are gone.
        let hash = hash.filter(|_| rollout::has_updated_pods(Workload::of(deployment)));
        let is_own = |pod: &&Pod| {
            hash.is_some() && pod.metadata().labels().get(TEMPLATE_HASH) == hash.as_deref()
        };
        self.all_pods(service).filter(is_own).collect()
    }

    pub(super) fn see(&self, service: &Service) -> Seen {
        let pods = self.pods(&service.name);
        let containers: Vec<_> = pods.iter().filter_map(|pod| container(pod)).collect();
        let answers = pods.iter().filter_map(|pod| view::answer(pod));
        Seen {
            state: self.state(service, &pods),
            has_started: pods
                .iter()
                .any(|pod| pod.status().phase() == "Running" || pod.has_ended()),
            is_serving: containers.iter().any(|status| status.ready()),
            restarts: containers.iter().map(|status| status.restart_count()).sum(),
            exits: containers
                .iter()
                .filter(|status| status.restart_count() > 0 && !status.state().has_running())
                .map(|status| status.restart_count() + 1)
                .max()
                .unwrap_or(0),
            answer: answers.min_by_key(|answer| (answer.has_passed, answer.grade)),
        }
    }

    fn state(&self, service: &Service, pods: &[&Pod]) -> State {
        let name = &service.name;
        if service.is_scheduled() {
            return State::Done(String::new());
        }
        let Some((kind, object)) = self.workload(name) else {
            return State::Waiting(format!("Waiting for {name} to be created..."));
        };
        let closed_port = pods.iter().find_map(|pod| closed_port(pod));
        let is_own = |event: &&Event| {
            pods.iter().any(|pod| pod.metadata().uid() == event.involved_object().uid())
        };
        match (rollout::evaluate(kind, object), self.events.iter().find(is_own)) {
            (State::Waiting(_), Some(event)) => {
                State::Failed(format!("service {name}: {}", event.message()))
            }
            (State::Done(_), _)
                if service.role != Role::Lasting && !Pod::of(object).has_ended() =>
            {
                State::Waiting(format!("Waiting for {name} to complete..."))
            }
            (State::Waiting(_), _) if closed_port.is_some() => State::Waiting(format!(
                "Waiting for {name} to listen on 0.0.0.0:{}...",
                closed_port.unwrap_or_default()
            )),
            // kubectl's wording blames the old pods.
            (State::Waiting(_), _) if view::starts_first(object) => {
                State::Waiting(format!("Waiting for the new version of {name} to take over..."))
            }
            (State::Waiting(_), _) => State::Waiting(format!("Waiting for {name} to be ready...")),
            (state, _) => state,
        }
    }

    /// The pod of a service's newest version that has restarted most often, or else one that is not ready.
    fn worst_pod<'a>(&'a self, service: &'a str) -> Option<&'a Pod> {
        let trouble =
            |pod: &&Pod| container(pod).map(|status| (status.restart_count(), !status.ready()));
        self.pods(service).into_iter().max_by_key(trouble)
    }

    /// Whether one of a service's containers has exited lately.
    pub(super) fn is_unstable(&self, service: &str, now: Millis) -> bool {
        let ready = |pod: &&Pod| view::answer(pod).is_none_or(|answer| answer.has_passed);
        let mut exits = self.all_pods(service).filter(ready).filter_map(last_exit);
        exits.any(|(_, at)| now.since(at) < STABLE_TIME)
    }

    /// Whether a service's container was restarted after it had exited with 0.
    pub(super) fn has_completed(&self, service: &str) -> bool {
        let exit = self.pods(service).into_iter().find_map(last_exit);
        exit.is_some_and(|(code, _)| code == 0)
    }
}

impl Project {
    pub(super) async fn delete_pod(&self, name: &str) -> Result<(), ClientError> {
        let key = self.key(Kind::Pod, name);
        let options = skiff_client::DeleteOptions::default();
        match self.client.delete(&key, &options).await {
            Err(error) if !error.is_not_found() => Err(error),
            Ok::<Value, _>(_) | Err(_) => Ok(()),
        }
    }

    /// The end of a pod's output.
    pub(super) async fn output(&self, pod: &str) -> String {
        self.log(pod, false).await
    }

    async fn log(&self, pod: &str, of_previous_run: bool) -> String {
        let path = object_path(&self.key(Kind::Pod, pod), Some(Subresource::Log));
        let request = Request::get(path).query("tailLines", OUTPUT_LINES);
        let request = request.query("previous", of_previous_run.to_string());
        let log = self.client.bytes(request).await.unwrap_or_default();
        let end = log.get(log.len().saturating_sub(OUTPUT_BYTES_MAX)..);
        String::from_utf8_lossy(end.unwrap_or_default()).into_owned()
    }

    /// Grades the answer of a service's ready pod through the API's proxy, with the visitors' host name.
    pub(super) async fn ask(&self, observed: &Observed, service: &str, check: &Check) -> Grade {
        let Some(pod) = observed.ready_pod(service) else {
            return Grade::NoAnswer;
        };
        let key = self.key(Kind::Pod, &format!("{pod}:{PORT}"));
        let proxy = object_path(&key, Some(Subresource::Proxy));
        let path = check.path().split('?').next().unwrap_or_default();
        let request = Request::get(format!("{proxy}{path}")).accept("*/*");
        let request = request.query(VISITED_ORIGIN, check.origin());
        match tokio::time::timeout(ANSWER_WAIT, self.client.stream(request)).await {
            Ok(Ok(_)) => Grade::Served,
            // The client gives this reason to a response that is not the API's own.
            Ok(Err(error)) if error.is(Reason::InternalError) => {
                let code = error.status().map(|status| status.code);
                code.map_or(Grade::NoAnswer, |code| check.grade(code, ""))
            }
            Ok(Err(_)) | Err(_) => Grade::NoAnswer,
        }
    }

    /// Explains a failed service's object. Adds the output of its worst pod if the explanation has none.
    pub(super) async fn diagnose(
        &self,
        observed: &Observed,
        service: &str,
        key: Option<&Key>,
        is_about_new_pods: bool,
    ) -> Diagnosis {
        let pod = observed.worst_pod(service);
        let new_pods = observed.pods(service);
        let is_new = |name: &str| new_pods.iter().any(|pod| pod.metadata().name() == name);
        let is_relevant = |problem: &Problem| {
            let mut pods = problem.chain.iter().filter(|reference| reference.kind == "Pod");
            !is_about_new_pods || pods.all(|pod| is_new(&pod.name))
        };
        let mut explanation: Option<Explanation> = match key {
            Some(key) => self.client.json(about(protocol::WHY, key)).await.ok(),
            None => None,
        };
        if let Some(found) = &mut explanation {
            // Its advice is to wait, which the command has done.
            found
                .problems
                .retain(|problem| problem.cause != Cause::Starting && is_relevant(problem));
        }
        let explanation =
            explanation.filter(|found| !found.problems.is_empty() || !found.suspicions.is_empty());
        let problem = explanation
            .as_ref()
            .and_then(|found| found.problems.first().or(found.suspicions.first()));
        let output = match pod.filter(|_| problem.is_none_or(|problem| problem.log.is_empty())) {
            Some(pod) => {
                let name = pod.metadata().name().to_owned();
                let log = self.log(&name, last_exit(pod).is_some()).await;
                Some((name, log))
            }
            None => None,
        };
        Diagnosis { explanation, output: output.filter(|(_, text)| !text.is_empty()) }
    }
}
