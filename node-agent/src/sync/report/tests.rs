//! Table-driven tests of the pod status that the agent reports for an observed state.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::*;
use crate::pod::transient::{FailureKind, StartFailure, TerminationMessage, TerminationMessages};
use crate::runtime::{
    Container, ContainerId, ContainerState, ObservedContainer, ObservedSandbox, PodRef, SandboxId,
};
use crate::servers::statuses::patch;

const NOW: Millis = Millis(1_000_000_000);

fn pod_ref() -> PodRef {
    PodRef { namespace: "shop".into(), name: "front".into(), uid: "u".into() }
}

fn pod(spec: Value, status: Value) -> DesiredPod {
    let wire = json!({
        "metadata": {"namespace": "shop", "name": "front", "uid": "u"},
        "spec": spec,
        "status": status,
    });
    DesiredPod::read(serde_json::from_value(wire).expect("a pod")).expect("complete")
}

/// Builds a pod's observed state from a description. `web0+` has been running for 50 s. `web0=1` ran for one second and
/// exited with code 1 a second ago.
fn observed(words: &str) -> ObservedPod {
    let mut observed = ObservedPod::empty(pod_ref());
    if words.is_empty() {
        return observed;
    }
    observed.sandboxes.push(ObservedSandbox {
        id: SandboxId("sb0".into()),
        pod: pod_ref(),
        attempt: 0,
        ip: Some([10, 0, 0, 7].into()),
        running: true,
        host_network: false,
        created_at: NOW,
    });
    for word in words.split_whitespace().filter(|word| *word != "sb0") {
        let (id, state) = word.split_at(word.find(['+', '=']).expect("a state"));
        let (name, attempt) = id.split_at(id.len() - 1);
        let ago = |seconds: i64| Millis(NOW.0 - seconds * 1000);
        let state = match state.strip_prefix('=') {
            None => ContainerState::Running { started_at: ago(50) },
            Some(code) => ContainerState::Exited {
                code: code.trim_end_matches('!').parse().expect("a code"),
                oom_killed: code.ends_with('!'),
                started_at: ago(2),
                finished_at: ago(1),
                error: "".into(),
            },
        };
        let container = ObservedContainer {
            id: ContainerId(id.into()),
            container: Container {
                pod: pod_ref(),
                name: name.into(),
                attempt: attempt.parse().expect("a number"),
            },
            sandbox: SandboxId("sb0".into()),
            image: "shop:1".into(),
            image_id: "sha256:1".into(),
            state,
            spec_hash: "".into(),
            devices: Vec::new(),
            resources: None,
            created_at: ago(2),
        };
        observed.containers.entry(name.into()).or_default().push(container);
    }
    observed
}

fn reported(pod: &DesiredPod, observed: &ObservedPod, failures: &Failures) -> PodStatus {
    judged(pod, observed, failures, &Health::default())
}

fn judged(
    pod: &DesiredPod,
    observed: &ObservedPod,
    failures: &Failures,
    health: &Health,
) -> PodStatus {
    let word =
        |message: &str, log: &str| TerminationMessage { message: message.into(), log: log.into() };
    let words = TerminationMessages::from([
        (ContainerId("a0".into()), word("done", "")),
        (ContainerId("a1".into()), word("", "no database")),
    ]);
    status(&StatusInputs {
        pod,
        observed,
        is_starting: false,
        failures,
        health,
        termination_messages: &words,
        node_ip: Some([192, 168, 0, 1].into()),
        scheme: "docker",
        now: NOW,
    })
}

/// Formats a pod status on one line: the phase, the true conditions, and each container's state.
fn show(status: &PodStatus) -> String {
    let conditions = status.conditions.iter().flatten();
    let holds: Vec<&str> = conditions
        .filter(|condition| condition.status == "True" && condition.type_ != "PodScheduled")
        .map(|condition| condition.type_.as_str())
        .collect();
    let containers: Vec<String> = status
        .init_container_statuses
        .iter()
        .flatten()
        .chain(status.container_statuses.iter().flatten())
        .map(|container| {
            let state = container.state.clone().unwrap_or_default();
            let word = match (state.running, state.terminated, state.waiting) {
                (Some(_), ..) => "running".to_owned(),
                (_, Some(ended), _) => {
                    format!("{} {}", ended.reason.unwrap_or_default(), ended.exit_code)
                }
                (_, _, Some(waiting)) => waiting.reason.unwrap_or_default(),
                _ => "nothing".into(),
            };
            format!("{}#{} {word}", container.name, container.restart_count)
        })
        .collect();
    format!(
        "{} [{}] {}",
        status.phase.as_deref().unwrap_or(""),
        holds.join(" "),
        containers.join(", ")
    )
}

#[test]
fn an_exited_container_is_not_ready_though_still_listed_as_running() {
    let plain = json!({"containers": [{"name": "a", "image": "shop:1"}]});
    let health =
        Health { ended: [(ContainerId("a0".into()), Instant::now())].into(), ..Health::default() };
    let (pod, failures) = (pod(plain, json!({})), Failures::default());
    for (exists, expected) in [
        ("sb0 a0+", "Running [Initialized] a#0 running"),
        ("sb0 a0=1 a1+", "Running [Initialized Ready ContainersReady] a#1 running"),
    ] {
        let status = judged(&pod, &observed(exists), &failures, &health);
        assert_eq!(show(&status), expected);
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table")]
fn observed_state_becomes_a_status() {
    let plain = || json!({"containers": [{"name": "a", "image": "shop:1"}]});
    let never = || json!({"restartPolicy": "Never", "containers": [{"name": "a"}, {"name": "b"}]});
    let init = || json!({"restartPolicy": "Never", "initContainers": [{"name": "i"}], "containers": [{"name": "a"}]});
    let probed =
        || json!({"containers": [{"name": "a", "readinessProbe": {"tcpSocket": {"port": 1}}}]});
    let all = "Initialized Ready ContainersReady";
    let cases = [
        ("nothing yet", plain(), "", "Pending [Initialized] a#0 ContainerCreating".to_owned()),
        ("it runs", plain(), "sb0 a0+", format!("Running [{all}] a#0 running")),
        (
            "it runs, and is not ready",
            probed(),
            "sb0 a0+",
            "Running [Initialized] a#0 running".into(),
        ),
        ("the first crash", plain(), "sb0 a0=1", "Running [Initialized] a#0 Error 1".into()),
        (
            "the second crash",
            plain(),
            "sb0 a0=1 a1=1",
            "Running [Initialized] a#1 CrashLoopBackOff".into(),
        ),
        ("started again", plain(), "sb0 a0=1 a1+", format!("Running [{all}] a#1 running")),
        ("out of memory", plain(), "sb0 a0=137!", "Running [Initialized] a#0 OOMKilled 137".into()),
        (
            "one of two is done",
            never(),
            "sb0 a0=0 b0+",
            "Running [Initialized] a#0 Completed 0, b#0 running".into(),
        ),
        (
            "both are done",
            never(),
            "sb0 a0=0 b0=0",
            "Succeeded [Initialized] a#0 Completed 0, b#0 Completed 0".into(),
        ),
        (
            "its sidecar still works",
            json!({"restartPolicy": "Never", "containers": [{"name": "a"}],
                "initContainers": [{"name": "s", "restartPolicy": "Always"}]}),
            "sb0 s0+ a0=0",
            "Running [Initialized] s#0 running, a#0 Completed 0".into(),
        ),
        (
            "one failed",
            never(),
            "sb0 a0=0 b0=3",
            "Failed [Initialized] a#0 Completed 0, b#0 Error 3".into(),
        ),
        (
            "an init container runs",
            init(),
            "sb0 i0+",
            "Pending [] i#0 running, a#0 PodInitializing".into(),
        ),
        (
            "an init container is done",
            init(),
            "sb0 i0=0",
            "Pending [Initialized] i#0 Completed 0, a#0 PodInitializing".into(),
        ),
        (
            "an init container was removed while the next one ran",
            json!({"initContainers": [{"name": "i"}, {"name": "j"}], "containers": [{"name": "a"}]}),
            "sb0 j0+",
            "Pending [] i#0 Completed 0, j#0 running, a#0 PodInitializing".into(),
        ),
        (
            "all of them were removed since",
            json!({"initContainers": [{"name": "i"}, {"name": "j"}], "containers": [{"name": "a"}]}),
            "sb0 a0+",
            format!("Running [{all}] i#0 Completed 0, j#0 Completed 0, a#0 running"),
        ),
        (
            "an init container failed",
            init(),
            "sb0 i0=1",
            "Failed [] i#0 Error 1, a#0 PodInitializing".into(),
        ),
    ];
    for (name, spec, exists, expected) in cases {
        let status = reported(&pod(spec, json!({})), &observed(exists), &Failures::default());
        assert_eq!(show(&status), expected, "{name}");
    }
}

#[test]
fn a_container_that_the_agent_ends_to_start_it_anew_ends_no_pod() {
    let spec = json!({"restartPolicy": "OnFailure", "containers": [{"name": "a"}]});
    let (pod, mut observed) = (pod(spec, json!({})), observed("sb0 a0=0"));
    let phase = |observed: &ObservedPod| reported(&pod, observed, &Failures::default()).phase;
    assert_eq!(phase(&observed).as_deref(), Some("Succeeded"));
    observed.pending_restarts = [ContainerId("a0".into())].into();
    assert_eq!(phase(&observed).as_deref(), Some("Running"));
}

#[test]
fn failures_are_shown_in_kubernetes_words() {
    let cases = [
        ("just failed to pull", FailureKind::Image, 1, "ErrImagePull"),
        ("waits to pull again", FailureKind::Image, 5, "ImagePullBackOff"),
        ("no such name", FailureKind::ImageName, 5, "InvalidImageName"),
        ("may not be pulled", FailureKind::ImageNever, 5, "ErrImageNeverPull"),
        ("a missing object", FailureKind::Config, 5, "CreateContainerConfigError"),
        ("cannot be created", FailureKind::Create, 5, "CreateContainerError"),
        ("cannot be started", FailureKind::Run, 1, "RunContainerError"),
        ("cannot be started, again", FailureKind::Run, 5, "CrashLoopBackOff"),
        (
            "the whole pod",
            FailureKind::Unsupported(skiff_objects::Rejection::Field),
            5,
            "CreateContainerConfigError",
        ),
    ];
    for (name, kind, seconds_ago, expected) in cases {
        let at = Millis(NOW.0 - seconds_ago * 1000);
        let whose = if matches!(kind, FailureKind::Unsupported(_)) { "" } else { "a" };
        let mut failures = Failures::default();
        let failure = StartFailure { kind, message: "because".into(), at, count: 1 };
        failures.record(&"u".into(), &whose.into(), failure);
        let pod = pod(json!({"containers": [{"name": "a"}]}), json!({}));
        let status = reported(&pod, &observed("sb0"), &failures);
        assert_eq!(show(&status), format!("Pending [Initialized] a#0 {expected}"), "{name}");
        let shown = json!(status)["containerStatuses"][0]["state"]["waiting"]["message"].clone();
        assert_eq!(shown, "because", "{name}");
    }
}

#[test]
fn details_are_complete() {
    let policy = "FallbackToLogsOnError";
    let pod = pod(
        json!({"containers": [{"name": "a", "image": "shop:1", "terminationMessagePolicy": policy}]}),
        json!({}),
    );
    let status = json!(reported(&pod, &observed("sb0 a0=1 a1=1"), &Failures::default()));
    let container = &status["containerStatuses"][0];
    assert_eq!(container["containerID"], "docker://a1");
    assert_eq!(container["imageID"], "sha256:1");
    assert_eq!(container["lastState"]["terminated"]["message"], "no database");
    assert_eq!(
        container["state"]["waiting"]["message"],
        "back-off 10s restarting failed container=a pod=front_shop(u)"
    );
    assert_eq!(status["podIP"], "10.0.0.7");
    assert_eq!(status["podIPs"][0]["ip"], "10.0.0.7");
    assert_eq!(status["hostIP"], "192.168.0.1");
    assert_eq!(status["startTime"], "1970-01-12T13:46:40Z");
    assert_eq!(status["qosClass"], "BestEffort");
}

#[test]
fn a_status_that_was_sent_comes_back_as_the_same() {
    let spec = || json!({"containers": [{"name": "a", "image": "shop:1"}]});
    for exists in ["", "sb0", "sb0 a0+", "sb0 a0=1 a1=1", "sb0 a0=1 a1+"] {
        let first = reported(&pod(spec(), json!({})), &observed(exists), &Failures::default());
        let sent = json!(first);
        let second = reported(&pod(spec(), sent), &observed(exists), &Failures::default());
        assert_eq!(first, second, "{exists}");
    }
}

#[test]
fn fields_written_by_others_stay_and_a_terminal_phase_is_final() {
    let old = json!({
        "phase": "Failed",
        "reason": "Evicted",
        "message": "low on memory",
        "conditions": [{"type": "Custom", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
    });
    let pod = pod(json!({"containers": [{"name": "a"}]}), old);
    let status = reported(&pod, &observed("sb0 a0+"), &Failures::default());
    assert_eq!(status.phase.as_deref(), Some("Failed"));
    assert_eq!(status.reason.as_deref(), Some("Evicted"));
    let custom = status.conditions.iter().flatten().find(|c| c.type_ == "Custom");
    assert!(custom.is_some_and(|condition| condition.status == "True"));
}

#[test]
fn a_pod_is_ready_once_all_its_gates_are_true() {
    let gates = json!([{"conditionType": "lb/up"}, {"conditionType": "warm"}]);
    let spec = json!({"containers": [{"name": "a"}], "readinessGates": gates});
    let missing =
        |gate| format!("corresponding condition of pod readiness gate {gate:?} does not exist.");
    let untrue = |gate, status| {
        format!("the status of pod readiness gate {gate:?} is not \"True\", but {status}")
    };
    // Columns: readiness gate conditions set by other controllers, observed containers, expected `Ready` condition.
    let cases = [
        (
            "",
            "a0+",
            format!("False ReadinessGatesNotReady {}, {}", missing("lb/up"), missing("warm")),
        ),
        ("lb/up=True", "a0+", format!("False ReadinessGatesNotReady {}", missing("warm"))),
        (
            "lb/up=True warm=Unknown",
            "a0+",
            format!("False ReadinessGatesNotReady {}", untrue("warm", "Unknown")),
        ),
        ("lb/up=True warm=True", "a0+", "True  ".into()),
        (
            "lb/up=True warm=True",
            "",
            "False ContainersNotReady containers with unready status: [a]".into(),
        ),
        ("", "a0=1", "False ContainersNotReady containers with unready status: [a]".into()),
    ];
    for (others, exists, expected) in cases {
        let others: Vec<Value> = others
            .split_whitespace()
            .filter_map(|word| word.split_once('='))
            .map(|(kind, status)| json!({"type": kind, "status": status}))
            .collect();
        let pod = pod(spec.clone(), json!({"conditions": others}));
        let status = reported(&pod, &observed(exists), &Failures::default());
        let mut conditions = status.conditions.into_iter().flatten();
        let ready = conditions.find(|condition| condition.type_ == "Ready").expect("always there");
        let text = |text: Option<String>| text.unwrap_or_default();
        let said = format!("{} {} {}", ready.status, text(ready.reason), text(ready.message));
        assert_eq!(said, expected, "{others:?} {exists}");
    }
}

#[test]
fn a_patch_names_the_pod_nulls_what_is_gone_and_leaves_conditions_of_others() {
    let status = json!({
        "phase": "Running",
        "podIPs": [{"ip": "10.0.0.7"}],
        "conditions": [{"type": "warm", "status": "True"}, {"type": "Ready", "status": "True"}],
    });
    let status = serde_json::from_value(status).expect("a status");
    let expected = json!({
        "metadata": {"uid": "u"},
        "status": {
            "phase": "Running", "reason": null, "message": null,
            "podIPs": [{"$patch": "replace"}, {"ip": "10.0.0.7"}],
            "conditions": [
                {"type": "Ready", "status": "True", "reason": null, "message": null},
                {"type": "PodResizePending", "$patch": "delete"},
                {"type": "PodResizeInProgress", "$patch": "delete"},
            ],
        },
    });
    assert_eq!(patch("u", &status), expected);
}

#[test]
fn the_quality_of_service_follows_requests_and_limits() {
    let both = json!({"cpu": "1", "memory": "1Gi"});
    let cases = [
        ("nothing asked", json!({}), "BestEffort"),
        ("a request", json!({"requests": {"cpu": "1"}}), "Burstable"),
        ("limits only", json!({"limits": both}), "Guaranteed"),
        ("limits as requests", json!({"limits": both, "requests": both}), "Guaranteed"),
        ("limits above", json!({"limits": both, "requests": {"cpu": "500m"}}), "Burstable"),
    ];
    for (name, resources, expected) in cases {
        let spec = json!({"containers": [{"name": "a", "resources": resources}]});
        let spec = serde_json::from_value(spec).expect("a spec");
        assert_eq!(qos::class(&spec), expected, "{name}");
    }
}

#[test]
fn a_termination_message_is_what_the_policy_says() {
    let cases = [
        // Columns: case name, `terminationMessagePolicy`, observed state, expected termination message.
        ("a success may leave one", "File", "sb0 a0=0", json!("done")),
        ("under either policy", "FallbackToLogsOnError", "sb0 a0=0", json!("done")),
        ("a failure may", "File", "sb0 a0=3", json!("done")),
        ("a log is none", "File", "sb0 a1=3", json!(null)),
        ("unless it is asked for", "FallbackToLogsOnError", "sb0 a1=3", json!("no database")),
        ("and there is nothing better", "FallbackToLogsOnError", "sb0 a0=3", json!("done")),
    ];
    for (name, policy, exists, expected) in cases {
        let container = json!({"name": "a", "terminationMessagePolicy": policy});
        let spec = json!({"restartPolicy": "Never", "containers": [container]});
        let status = reported(&pod(spec, json!({})), &observed(exists), &Failures::default());
        let shown = &json!(status)["containerStatuses"][0]["state"]["terminated"]["message"];
        assert_eq!(*shown, expected, "{name}");
    }
}

#[test]
fn an_end_stays_known_when_its_container_was_removed() {
    let spec =
        || json!({"restartPolicy": "OnFailure", "containers": [{"name": "a"}, {"name": "b"}]});
    let before = reported(&pod(spec(), json!({})), &observed("sb0 a0=0 b0+"), &Failures::default());
    let after = reported(&pod(spec(), json!(before)), &observed("sb0 b0+"), &Failures::default());
    assert_eq!(before, after);
}

#[test]
fn a_resize_is_shown_until_the_container_has_what_it_asks_for() {
    let amounts = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
    let spec = json!({"containers": [{"name": "a", "resources": amounts("1")}]});
    let known = json!({"containerStatuses": [{"name": "a", "resources": amounts("500m")}]});
    let mut pod = pod(spec, known);
    let mut observed = observed("sb0 a0+");
    let shown = |pod: &DesiredPod, observed: &ObservedPod, failures: &Failures| {
        let status = json!(reported(pod, observed, failures));
        let resizes = status["conditions"]
            .as_array()
            .expect("a list")
            .iter()
            .filter(|condition| condition["type"].as_str().expect("a type").contains("Resize"))
            .map(|condition| {
                format!("{} {} {}", condition["type"], condition["reason"], condition["message"])
            });
        let container = &status["containerStatuses"][0];
        let (has, granted) =
            (&container["resources"]["limits"]["cpu"], &container["allocatedResources"]["cpu"]);
        format!("{has} of {granted} {}", resizes.collect::<Vec<_>>().join(", "))
    };
    let mut failures = Failures::default();
    assert_eq!(
        shown(&pod, &observed, &failures),
        r#""500m" of "1" "PodResizeInProgress" null null"#
    );
    let failure =
        StartFailure { kind: FailureKind::Run, message: "too little".into(), at: NOW, count: 1 };
    failures.record(&"u".into(), &crate::pod::resize::RESIZE.into(), failure);
    assert_eq!(
        shown(&pod, &observed, &failures),
        r#""500m" of "1" "PodResizeInProgress" "Error" "too little""#
    );
    let container = &mut observed.containers.get_mut("a").expect("there")[0];
    container.resources = Some(crate::runtime::Resources {
        cpu_shares: Some(1024),
        cpu_quota_micros: Some(100_000),
        ..crate::runtime::Resources::default()
    });
    assert_eq!(
        shown(&pod, &observed, &Failures::default()),
        r#""500m" of "1" "PodResizeInProgress" null null"#,
        "a restart is due"
    );
    observed.containers.get_mut("a").expect("there")[0].spec_hash = pod.parts[0].hash.clone();
    assert_eq!(shown(&pod, &observed, &failures), r#""1" of "1" "#);
    pod.pending =
        Some(crate::pod::resize::PendingResize { reason: "Deferred", message: "no room".into() });
    assert_eq!(
        shown(&pod, &observed, &failures),
        r#""1" of "1" "PodResizePending" "Deferred" "no room""#
    );
}

#[test]
fn the_status_and_the_agents_conditions_name_the_observed_generation() {
    let foreign = json!({"type": "a.test/Checked", "status": "True", "observedGeneration": 1});
    let spec = json!({"containers": [{"name": "a"}]});
    let mut pod = pod(spec, json!({"conditions": [foreign]}));
    for generation in [2, 3] {
        pod.wire.metadata.generation = Some(generation);
        let status = reported(&pod, &observed("sb0 a0+"), &Failures::default());
        assert_eq!(patch("u", &status)["status"]["observedGeneration"], generation);
        let conditions = status.conditions.iter().flatten();
        let seen: Vec<_> =
            conditions.filter_map(|condition| condition.observed_generation).collect();
        assert_eq!(seen, [1, generation, generation, generation, generation]);
        pod.wire.status = Some(status);
    }
}
