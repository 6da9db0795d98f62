//! Table-driven tests of which container's log a request selects.

use serde_json::json;

use super::*;
use crate::runtime::{Container, ContainerState, ObservedContainer, PodRef, SandboxId};

#[test]
fn queries_are_read() {
    let asked = |query: &str| LogRequest::parse("front", "u", query);
    let all = asked(
        "container=web&follow=true&tailLines=5&sinceTime=2026-11-23T01%3A46%3A49Z&limitBytes=7",
    )
    .expect("all known");
    assert_eq!(all.container.as_deref(), Some("web"));
    assert_eq!(all.limit_bytes, Some(7));
    let options = all.options(Millis(0));
    assert!(options.follow && !options.timestamps);
    assert_eq!(options.tail, Some(5));
    assert_eq!(options.since, Some(Millis(1_795_398_409_000)));
    let ago = asked("sinceSeconds=60").expect("seconds").options(Millis(100_000));
    assert_eq!(ago.since, Some(Millis(40_000)));
    for wrong in ["tailLines=many", "follow=perhaps", "sinceTime=yesterday", "limitBytes=-1"] {
        assert_eq!(asked(wrong).expect_err(wrong).code, 400, "{wrong}");
    }
}

/// Builds a pod's observed state from a description: `web0+` is running, `web0.` is created, and `web0=1` has exited.
fn observed(words: &str) -> ObservedPod {
    let pod = PodRef { namespace: "shop".into(), name: "front".into(), uid: "u".into() };
    let mut observed = ObservedPod::empty(pod.clone());
    for word in words.split_whitespace() {
        let (id, state) = word.split_at(word.find(['+', '=', '.']).expect("a state"));
        let (name, attempt) = id.split_at(id.len() - 1);
        let ended = |code: &str| ContainerState::Exited {
            code: code.parse().expect("a code"),
            oom_killed: false,
            started_at: Millis(0),
            finished_at: Millis(0),
            error: "".into(),
        };
        let container = ObservedContainer {
            id: ContainerId(id.into()),
            container: Container {
                pod: pod.clone(),
                name: name.into(),
                attempt: attempt.parse().expect("a number"),
            },
            sandbox: SandboxId("sb".into()),
            image: "".into(),
            image_id: "".into(),
            state: match state {
                "+" => ContainerState::Running { started_at: Millis(0) },
                "." => ContainerState::Created,
                code => ended(code.trim_start_matches('=')),
            },
            spec_hash: "".into(),
            devices: Vec::new(),
            resources: None,
            created_at: Millis(0),
        };
        observed.containers.entry(name.into()).or_default().push(container);
    }
    observed
}

#[test]
fn the_container_that_is_meant_is_found() {
    let cases = [
        ("the only one", "a", "", "a0+", Ok("a0")),
        ("one of two", "a b", "container=b", "a0+ b0+", Ok("b0")),
        (
            "neither of two",
            "a b",
            "",
            "a0+ b0+",
            Err("a container name must be specified for pod front, choose one of: [a b]"),
        ),
        (
            "an unknown one",
            "a",
            "container=x",
            "a0+",
            Err("container x is not valid for pod front"),
        ),
        (
            "one that has not started",
            "a",
            "",
            "",
            Err("container \"a\" in pod \"front\" is waiting to start: ContainerCreating"),
        ),
        ("the newest attempt", "a", "", "a0=1 a1+", Ok("a1")),
        ("the newest that was started", "a", "", "a0=1 a1.", Ok("a0")),
        ("the one before", "a", "previous=true", "a0=1 a1+", Ok("a0")),
        ("the newest while it waits for its restart", "a", "previous=true", "a0=1 a1=1", Ok("a1")),
        (
            "none before",
            "a",
            "previous=true",
            "a0+",
            Err("previous terminated container \"a\" in pod \"front\" not found"),
        ),
    ];
    for (case, containers, query, exists, expected) in cases {
        let containers: Vec<_> =
            containers.split(' ').map(|name| json!({ "name": name })).collect();
        let pod = json!({
            "metadata": {"namespace": "shop", "name": "front", "uid": "u"},
            "spec": {"containers": containers},
        });
        let pod = DesiredPod::read(serde_json::from_value(pod).expect("a pod")).expect("complete");
        let asked = LogRequest::parse("front", "u", query).expect("known");
        let found = asked.choose(&pod, &observed(exists));
        let found = found.map(|id| id.to_string()).map_err(|status| status.message);
        assert_eq!(found.as_deref().map_err(String::as_str), expected, "{case}");
    }
}

#[test]
fn a_run_is_found_or_awaited_or_gone() {
    // Columns: case, the pod's phase if it exists, its containers, the query, the container or the status code.
    let cases = [
        ("an earlier run", Some("Running"), "a0=1 a1+", "restartCount=0", "a0"),
        ("of a deleted pod", None, "a0+", "restartCount=0", "a0"),
        ("about to start", Some("Running"), "a0=1 a1.", "restartCount=1", "503"),
        ("replaced", Some("Running"), "a1=1 a2+", "restartCount=0", "404"),
        ("removed with its pod", None, "", "restartCount=0", "404"),
        ("of an evicted pod", Some("Failed"), "", "", "404"),
    ];
    for (case, phase, exists, query, expected) in cases {
        let mut view = View::default();
        view.desired.synced = true;
        if let Some(phase) = phase {
            let status = json!({"name": "a", "containerID": "docker://a0", "restartCount": 0,
                "image": "", "imageID": "", "ready": false});
            let pod = json!({"metadata": {"name": "front", "uid": "u"}, "spec": {"containers": [{"name": "a"}]},
                "status": {"phase": phase, "containerStatuses": [status]}});
            let pod = DesiredPod::read(serde_json::from_value(pod).unwrap()).unwrap();
            view.desired.pods.insert("u".into(), pod.into());
        }
        let pods = Some(observed(exists)).filter(|pod| !pod.is_empty());
        view.observed_pods =
            std::sync::Arc::new(pods.map(|pod| ("u".into(), pod)).into_iter().collect());
        let request = LogRequest::parse("front", "u", &format!("container=a&{query}")).unwrap();
        let run = KeptRun {
            container: "a".into(),
            restart_count: request.attempt.or(request.removed_attempt(&view)).unwrap(),
        };
        let found = request.choose_run(&view, &run);
        let found = found.map_or_else(|status| status.code.to_string(), |id| id.to_string());
        assert_eq!(found, expected, "{case}");
    }
}

#[test]
fn a_pruned_container_of_a_running_pod_is_no_longer_kept() {
    // Columns: case, the state of `a`, its restart count, the containers, the query, the end of the answer.
    #[rustfmt::skip]
    let cases = [
        ("completed", "terminated", 0, "b0+", "", "count 0 is no longer kept"),
        ("by number", "terminated", 0, "b0+", "restartCount=0", "count 0 is no longer kept"),
        ("before its only run", "terminated", 0, "b0+", "previous=true", "not found"),
        ("before its last run", "terminated", 2, "b0+", "previous=true", "count 1 is no longer kept"),
        ("awaits a restart", "waiting", 2, "", "", "count 2 is no longer kept"),
        ("before that restart", "waiting", 2, "", "previous=true", "count 2 is no longer kept"),
        ("after that restart", "waiting", 2, "", "restartCount=3", "is not available yet"),
        ("before the running one", "running", 2, "a2+", "previous=true", "count 1 is no longer kept"),
        ("the running one", "running", 2, "a2+", "", "a2"),
        ("not pruned", "waiting", 2, "a2=1", "previous=true", "a2"),
    ];
    for (case, state, restarts, exists, query, expected) in cases {
        let status = json!({"name": "a", "containerID": "docker://a", "restartCount": restarts,
            "image": "", "imageID": "", "ready": false, "state": {state: {"exitCode": 0}}});
        let pod = json!({"metadata": {"name": "front", "uid": "u"},
            "spec": {"initContainers": [{"name": "a"}], "containers": [{"name": "b"}]},
            "status": {"phase": "Running", "initContainerStatuses": [status]}});
        let read = || DesiredPod::read(serde_json::from_value(pod.clone()).unwrap()).unwrap();
        let mut view = View::default();
        view.desired.synced = true;
        view.desired.pods.insert("u".into(), read().into());
        view.observed_pods =
            std::sync::Arc::new(std::iter::once(("u".into(), observed(exists))).collect());
        let request = LogRequest::parse("front", "u", &format!("container=a&{query}")).unwrap();
        let run = |restart_count| KeptRun { container: "a".into(), restart_count };
        let found = match request.attempt.or(request.removed_attempt(&view)) {
            Some(attempt) => request.choose_run(&view, &run(attempt)),
            None => request.choose(&read(), &observed(exists)),
        };
        let found = found.map_or_else(|status| status.message, |id| id.to_string());
        assert!(found.ends_with(expected), "{case}: {found}");
    }
}
