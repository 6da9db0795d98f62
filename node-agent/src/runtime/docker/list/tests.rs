//! Tests of listing containers against a fake Docker daemon with canned responses.

use std::path::Path;

use bollard::API_DEFAULT_VERSION;
use bollard::models::ContainerState as EngineState;
use serde_json::{Value, json};

use super::*;
use crate::runtime::Container;
use crate::runtime::PodRef;
use crate::servers::fake;

/// The error message of a Docker daemon that has lost a container's files.
const LOST: &str = "RWLayer of container is unexpectedly nil";

/// The fake daemon's containers by ID: the state shown in the list, and the response to an inspect request.
type Answers = Arc<Mutex<HashMap<&'static str, (&'static str, (u16, Value))>>>;

fn owner() -> Owner {
    Owner { instance: "skiff".into(), node: "n1".into(), home: None }
}

/// The fake daemon's response to the HTTP request line `line`.
fn answer(answers: &Answers, line: &str) -> (u16, String) {
    let all = answers.lock().unwrap();
    let path = line.split(['?', ' ']).nth(1).unwrap();
    if path.ends_with("/containers/json") {
        let listed = all.iter().map(|(id, (phase, _))| summary(id, phase));
        return (200, listed.into_iter().collect::<Value>().to_string());
    }
    let id = path.rsplit('/').nth(1).unwrap();
    let (_, (code, body)) = &all[id];
    (*code, body.to_string())
}

fn summary(id: &str, phase: &str) -> Value {
    let container = Container {
        pod: PodRef { namespace: "shop".into(), name: "front".into(), uid: "u".into() },
        name: id.into(),
        attempt: 0,
    };
    let labels = owner().container_labels(&container, &SandboxId("sb".into()), "hash");
    json!({"Id": id, "Created": 1, "State": phase, "Labels": labels})
}

fn inspected(state: Value) -> (u16, Value) {
    (200, json!({"State": state}))
}

fn refused() -> (u16, Value) {
    (500, json!({"message": LOST}))
}

/// Lists the containers and formats their states, as in `a running 1000, b exited 255 lost`.
async fn shown(docker: &Docker, details: &InspectionCache) -> String {
    let found = list(docker, &owner(), details).await.unwrap();
    let show = |container: &ObservedContainer| {
        let name = &container.container.name;
        match &container.state {
            ContainerState::Created => format!("{name} created"),
            ContainerState::Running { started_at } => format!("{name} running {}", started_at.0),
            ContainerState::Exited { code, error, .. } => format!("{name} exited {code} {error}"),
        }
    };
    let all: Vec<String> = found.containers.iter().map(show).collect();
    all.join(", ").trim_end().to_owned()
}

/// Advances the clock by the retry delay, so that failed inspections are retried.
async fn pause() {
    tokio::time::pause();
    tokio::time::advance(failures::RETRY_DELAY).await;
    tokio::time::resume();
}

async fn engine(dir: &Path, answers: &Answers) -> (Docker, impl Drop) {
    let path = dir.join("docker.sock");
    let answers = Arc::clone(answers);
    let engine = fake::unix(&path, move |line| answer(&answers, line));
    let path = path.to_str().unwrap();
    let docker = Docker::connect_with_unix(path, 60, API_DEFAULT_VERSION).unwrap();
    (docker, engine)
}

#[tokio::test]
async fn a_container_that_cannot_be_inspected_hides_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let answers = Answers::default();
    let (docker, _engine) = engine(dir.path(), &answers).await;
    let details = InspectionCache::default();
    let started = "1970-01-01T00:00:02Z";
    let runs = inspected(json!({"Running": true, "StartedAt": started}));
    let ended = inspected(json!({"StartedAt": started, "ExitCode": 3}));
    // Columns: case name, (listed state, inspect response) of each container, states reported at first, states
    // reported after the retry delay.
    let cases = [
        (
            "all is well",
            [("running", runs.clone()), ("running", runs.clone())],
            "a running 2000, b running 2000",
            "a running 2000, b running 2000",
        ),
        (
            "the end of one cannot be read: it runs on, but not for ever",
            [("running", runs.clone()), ("exited", refused())],
            "a running 2000, b running 2000",
            "a running 2000, b exited 255 RWLayer of container is unexpectedly nil",
        ),
        (
            "what was said in its place is not kept",
            [("running", runs.clone()), ("exited", ended)],
            "a running 2000, b exited 255 RWLayer of container is unexpectedly nil",
            "a running 2000, b exited 3",
        ),
    ];
    for (name, [a, b], at_once, later) in cases {
        *answers.lock().unwrap() = HashMap::from([("a", a), ("b", b)]);
        assert_eq!(shown(&docker, &details).await, at_once, "{name}");
        pause().await;
        assert_eq!(shown(&docker, &details).await, later, "{name}");
    }
    // List with an empty inspection cache, as a newly started agent does.
    let lost = ("running", refused());
    *answers.lock().unwrap() = HashMap::from([("a", ("running", runs)), ("b", lost)]);
    let expected = "a running 2000, b running 1000";
    assert_eq!(shown(&docker, &InspectionCache::default()).await, expected);
}

#[test]
fn exit_states_are_parsed_including_edge_cases() {
    let never = "0001-01-01T00:00:00Z";
    let cases = [
        // Columns: case name, exit code, Docker's start and finish times, expected (start, finish) in milliseconds.
        ("plain", 137, "1970-01-01T00:00:01Z", "1970-01-01T00:00:02.5Z", Some((1000, 2500))),
        (
            "noticed late",
            137,
            "1970-01-01T00:00:01.007Z",
            "1970-01-01T00:00:01Z",
            Some((1000, 1000)),
        ),
        ("there is no such program", 127, never, never, Some((7, 7))),
        ("it may not be executed", 126, never, never, Some((7, 7))),
        ("the engine was busy", 128, never, never, None),
        ("removed before its start", 0, never, never, None),
    ];
    for (name, code, started, finished, times) in cases {
        let engine = EngineState {
            running: Some(false),
            exit_code: Some(code),
            oom_killed: Some(true),
            started_at: Some(started.to_owned()),
            finished_at: Some(finished.to_owned()),
            ..EngineState::default()
        };
        let ended = |(started_at, finished_at)| ContainerState::Exited {
            code,
            oom_killed: true,
            started_at: Millis(started_at),
            finished_at: Millis(finished_at),
            error: "".into(),
        };
        let expected = times.map_or(ContainerState::Created, ended);
        assert_eq!(state(engine, Millis(7)), expected, "{name}");
    }
}

#[tokio::test]
async fn an_inspection_overrides_a_list_that_says_running() {
    let dir = tempfile::tempdir().unwrap();
    let answers = Answers::default();
    let (docker, _engine) = engine(dir.path(), &answers).await;
    let details = InspectionCache::default();
    let started = "1970-01-01T00:00:02Z";
    for (state, expected) in [
        (json!({"StartedAt": started, "ExitCode": 3}), "a exited 3"),
        (json!({"StartedAt": started, "Running": true}), "a running 2000"),
    ] {
        *answers.lock().unwrap() = HashMap::from([("a", ("running", inspected(state)))]);
        assert_eq!(shown(&docker, &details).await, expected);
    }
}
