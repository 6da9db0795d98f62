//! Table-driven tests of the actions computed for a pod, and a property test that applying them converges.

mod laws;

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use skiff_api::Millis;

use super::*;
use crate::pod::transient::{FailureKind, ProbeResults, StartFailure};
use crate::runtime::{Container, ObservedSandbox, PodRef, SandboxId};

/// The current time in all test cases.
const NOW: Millis = Millis(1_000_000_000);

fn at(seconds_ago: i64) -> Millis {
    Millis(NOW.0 - seconds_ago * 1000)
}

fn pod_ref() -> PodRef {
    PodRef { namespace: "shop".into(), name: "front".into(), uid: "u".into() }
}

/// A pod with the given restart policy. `parts` lists its containers, as in `i:init s:sidecar web`.
fn pod(policy: &str, parts: &str) -> DesiredPod {
    let (mut inits, mut mains) = (Vec::new(), Vec::new());
    for part in parts.split_whitespace() {
        match part.split_once(':') {
            Some((name, "init")) => inits.push(json!({"name": name})),
            Some((name, _)) => inits.push(json!({"name": name, "restartPolicy": "Always"})),
            None => mains.push(json!({"name": part})),
        }
    }
    let wire = json!({
        "metadata": {"namespace": "shop", "name": "front", "uid": "u"},
        "spec": {"restartPolicy": policy, "initContainers": inits, "containers": mains},
    });
    DesiredPod::read(serde_json::from_value(wire).expect("a pod")).expect("complete")
}

/// Builds a pod's observed state from a description.
///
/// `sb0` is a running sandbox and `sb0!` a stopped one. Containers belong to the preceding sandbox: `web0+` is running,
/// `web0.` is created, and `web0=1` ran for one second and exited with code 1 a second ago. `web0=1@30` exited 30
/// seconds ago.
fn observed(words: &str) -> ObservedPod {
    let mut observed = ObservedPod::empty(pod_ref());
    let mut sandbox = SandboxId("none".into());
    for word in words.split_whitespace() {
        if let Some(attempt) = word.strip_prefix("sb") {
            sandbox = SandboxId(word.trim_end_matches('!').into());
            observed.sandboxes.push(ObservedSandbox {
                id: sandbox.clone(),
                pod: pod_ref(),
                attempt: attempt.trim_end_matches('!').parse().expect("a number"),
                ip: None,
                running: !word.ends_with('!'),
                host_network: false,
                created_at: at(100),
            });
            continue;
        }
        let end = word.find(|c: char| "+.=".contains(c)).expect("a state");
        let (id, state) = word.split_at(end);
        let (name, attempt) = id.split_at(id.find(|c: char| c.is_ascii_digit()).expect("attempt"));
        let (state, created_at) = read_state(state);
        let container = ObservedContainer {
            id: ContainerId(id.into()),
            container: Container {
                pod: pod_ref(),
                name: name.into(),
                attempt: attempt.parse().expect("a number"),
            },
            sandbox: sandbox.clone(),
            image: "".into(),
            image_id: "".into(),
            state,
            spec_hash: pod("Always", "x").parts[0].hash.clone(),
            devices: Vec::new(),
            resources: None,
            created_at,
        };
        observed.containers.entry(name.into()).or_default().push(container);
    }
    observed
}

fn read_state(text: &str) -> (ContainerState, Millis) {
    if text == "+" {
        return (ContainerState::Running { started_at: at(50) }, at(50));
    }
    let Some(code) = text.strip_prefix('=') else {
        return (ContainerState::Created, at(50));
    };
    let (code, ago) = code.split_once('@').unwrap_or((code, "1"));
    let ago: i64 = ago.parse().expect("seconds");
    let state = ContainerState::Exited {
        code: code.parse().expect("a code"),
        oom_killed: false,
        started_at: at(ago + 1),
        finished_at: at(ago),
        error: "".into(),
    };
    (state, at(ago + 1))
}

fn show(actions: &[Action]) -> String {
    let show = |action: &Action| match action {
        Action::StartSandbox { attempt } => format!("+sb{attempt}"),
        Action::StartContainer { name, attempt } => format!("+{name}{attempt}"),
        Action::Resize { id, .. } => format!("%{id}"),
        Action::Stop(stops) => {
            let ids: Vec<&str> = stops.iter().map(|stop| &*stop.id.0).collect();
            format!("-{}", ids.join(","))
        }
        Action::RemoveContainer(id) => format!("~{id}"),
        Action::RemoveSandbox(id) => format!("~{id}"),
        Action::AwaitPredecessor(_) => "wait".into(),
        Action::KeepVolumes => "keep".into(),
        Action::RemoveVolumes => "volumes".into(),
        Action::ConfirmDeletion => "gone".into(),
    };
    actions.iter().map(show).collect::<Vec<_>>().join(" ")
}

/// Computes the actions for one pod, with no recorded failures or probe results.
fn decided(pod: &DesiredPod, observed: &ObservedPod) -> PodActions {
    let (desired, sights) = (Pods::new(), ObservedPods::new());
    let (failures, health) = (Failures::default(), Health::default());
    let world = ActionInputs {
        desired: &desired,
        killed: &BTreeSet::new(),
        observed_pods: &sights,
        failures: &failures,
        health: &health,
        now: NOW,
    };
    next_pod_actions(&world, pod, observed)
}

#[test]
fn pods_are_brought_to_running() {
    let cases = [
        // Columns: case name, restart policy, containers, observed state, expected actions.
        ("a new pod gets its sandbox and its containers", "Always", "a b", "", "+sb0 +a0 +b0"),
        ("init containers go first", "Always", "i:init a", "", "+sb0 +i0"),
        ("and one by one", "Always", "i:init j:init a", "sb0 i0=0", "+j0"),
        ("what comes after waits for them", "Always", "i:init a", "sb0 i0+", ""),
        ("and starts after the last", "Always", "i:init a", "sb0 i0=0", "+a0"),
        ("a sidecar starts and stays", "Always", "s:sidecar i:init a", "", "+sb0 +s0 +i0"),
        ("with the main containers after it", "Always", "s:sidecar a", "sb0 s0+", "+a0"),
        ("what runs is left alone", "Always", "a b", "sb0 a0+ b0+", ""),
        ("a missing container is started", "Always", "a b", "sb0 a0+", "+b0"),
        ("one that was only created is made anew", "Always", "a", "sb0 a0.", "~a0 +a0"),
        ("one that ended is started again", "Always", "a", "sb0 a0=0", "+a1"),
        ("but not too often", "Always", "a", "sb0 a0=1@3 a1=1", ""),
        ("only until the wait is over", "Always", "a", "sb0 a0=1@30 a1=1@11", "+a2"),
        ("an end in the future is a clock set back", "Always", "a", "sb0 a0=1 a1=1@-3600", "+a2"),
        ("a failure is tried again", "OnFailure", "a", "sb0 a0=1", "+a1"),
        ("a success is not", "OnFailure", "a b", "sb0 a0=0 b0+", ""),
        ("never means never", "Never", "a b", "sb0 a0=1 b0+", ""),
        ("a failed init container is tried again", "Always", "i:init a", "sb0 i0=1", "+i1"),
        ("old attempts are removed, two are kept", "Always", "a", "sb0 a0=1 a1=1 a2+", "~a0"),
        (
            "init containers are not run again behind the main ones",
            "Always",
            "i:init a",
            "sb0 a0+",
            "",
        ),
        (
            "one that was removed is not run again beside the next",
            "Always",
            "i:init j:init a",
            "sb0 j0+",
            "",
        ),
        ("nor after it", "Always", "i:init j:init a", "sb0 j0=0", "+a0"),
        ("nor behind a sidecar that came next", "Always", "i:init s:sidecar a", "sb0 s0+", "+a0"),
        ("but one that failed and was removed is", "Always", "i:init a", "sb0", "+i0"),
        ("a sidecar that ended is started again", "Always", "s:sidecar a", "sb0 s0=0 a0+", "+s1"),
    ];
    for (name, policy, parts, exists, expected) in cases {
        let decision = decided(&pod(policy, parts), &observed(exists));
        assert_eq!(show(&decision.actions), expected, "{name}");
    }
}

#[test]
fn lost_sandboxes_are_replaced() {
    let cases = [
        ("all containers start anew", "Always", "a", "sb0! a0=137", "+sb1 +a1 ~sb0"),
        (
            "a restart of the machine is no crash loop",
            "Always",
            "a",
            "sb0! a3=255",
            "+sb1 +a4 ~sb0",
        ),
        ("what still runs is stopped first", "Always", "a", "sb0! a0+", "-a0 +sb1 +a1 ~sb0"),
        ("init containers run again", "Always", "i:init a", "sb0! i0=0 a0=137", "+sb1 +i1 ~sb0"),
        (
            "those that were removed as well",
            "Always",
            "i:init j:init a",
            "sb0! j0=0 a0=137",
            "+sb1 +i0 ~sb0",
        ),
        ("what is done is not done again", "OnFailure", "a b", "sb0! a0=0 b0=137", "+sb1 +b1 ~sb0"),
        ("a pod that never restarts is over", "Never", "a", "sb0! a0=137", "~sb0"),
        ("a sandbox that went without a trace", "Always", "a", "a0=137", "+sb0 +a1"),
        ("only the newest sandbox counts", "Always", "a", "sb0 sb1 a0+", "~sb0"),
        (
            "what failed starts left goes first, but for the newest",
            "Always",
            "a",
            "sb0! a0=137 sb1! sb2!",
            "~sb0 ~sb1 +sb3 +a1 ~sb2",
        ),
        (
            "and only when nothing runs in it",
            "Always",
            "a",
            "sb0! a0+ sb1!",
            "-a0 ~sb0 +sb2 +a1 ~sb1",
        ),
        ("one that runs is older than one that failed", "Always", "a", "sb0 a0+ sb1!", "~sb1"),
    ];
    for (name, policy, parts, exists, expected) in cases {
        let decision = decided(&pod(policy, parts), &observed(exists));
        assert_eq!(show(&decision.actions), expected, "{name}");
    }
}

#[test]
fn finished_pods_are_stopped() {
    let terminal = |pod: &mut DesiredPod| pod.terminal = true;
    let late = |pod: &mut DesiredPod| pod.deadline = Some(at(1));
    let nothing = |_: &mut DesiredPod| {};
    type Change = fn(&mut DesiredPod);
    let cases: [(&str, &str, &str, &str, Change, &str); 7] = [
        ("its containers stay for their logs", "Never", "a", "sb0 a0=0", nothing, "~sb0"),
        ("then nothing is left to do", "Never", "a", "a0=0", nothing, ""),
        (
            "sidecars end after the rest",
            "Never",
            "s:sidecar a",
            "sb0 s0+ a0=0",
            nothing,
            "-s0 ~sb0",
        ),
        ("a failed init container is the end", "Never", "i:init a", "sb0 i0=1", nothing, "~sb0"),
        ("what the servers call over is over", "Always", "a", "sb0 a0+", terminal, "-a0 ~sb0"),
        ("and is not started", "Always", "a", "", terminal, ""),
        ("a deadline ends it", "Always", "a b", "sb0 a0+ b0+", late, "-a0,b0 ~sb0"),
    ];
    for (name, policy, parts, exists, change, expected) in cases {
        let mut pod = pod(policy, parts);
        change(&mut pod);
        assert_eq!(show(&decided(&pod, &observed(exists)).actions), expected, "{name}");
    }
}

#[test]
fn deleted_pods_are_ended_then_removed() {
    let cases = [
        (
            "what runs is stopped, sidecars last",
            "s:sidecar r:sidecar a b",
            "sb0 s0+ r0+ a0+ b0+",
            "-a0,b0 -r0 -s0",
        ),
        ("then all is removed and confirmed", "a", "sb0 a0=0", "~a0 ~sb0 volumes gone"),
        ("one that never ran is confirmed at once", "a", "", "volumes gone"),
    ];
    for (name, parts, exists, expected) in cases {
        let mut pod = pod("Always", parts);
        pod.deletion = Some(Duration::from_secs(5));
        assert_eq!(show(&decided(&pod, &observed(exists)).actions), expected, "{name}");
    }
}

#[test]
fn orphaned_containers_are_removed() {
    let sights = ObservedPods::from([(Arc::from("u"), observed("sb0 a0+ b0=1"))]);
    let (desired, failures, health) = (Pods::new(), Failures::default(), Health::default());
    let cases = [
        ("gently, if nobody knows why", "another", ORPHAN_GRACE),
        ("at once, if its pod was deleted so", "u", Duration::ZERO),
    ];
    for (name, killed, expected) in cases {
        let world = ActionInputs {
            desired: &desired,
            killed: &BTreeSet::from([killed.into()]),
            observed_pods: &sights,
            failures: &failures,
            health: &health,
            now: NOW,
        };
        let actions = &next_actions(&world)["u"].actions;
        assert_eq!(show(actions), "-a0 ~a0 ~b0 ~sb0 volumes", "{name}");
        let Action::Stop(stops) = &actions[0] else {
            panic!("{name}: {actions:?}");
        };
        assert_eq!(stops[0].grace, expected, "{name}");
    }
}

#[test]
fn containers_restarted_externally_are_stopped() {
    let decision = |policy, exists| show(&decided(&pod(policy, "a"), &observed(exists)).actions);
    assert_eq!(decision("Always", "sb0 a0+ a1+"), "-a0");
    assert_eq!(decision("OnFailure", "sb0 a0+ a1=1@99"), "-a0 +a2");
    let mut ended = observed("sb0 a0=0");
    assert_eq!(show(&decided(&pod("OnFailure", "a"), &ended).actions), "~sb0");
    ended.pending_restarts = [ContainerId("a0".into())].into();
    let renewed = decided(&pod("OnFailure", "a"), &ended);
    assert_eq!(show(&renewed.actions), "+a1", "the agent has ended it");
}

#[test]
fn probes_and_new_images_end_containers() {
    let condemned = ProbeResults {
        started: true,
        ready: false,
        failure: Some(ProbeFailure {
            kind: skiff_api::fault::ProbeKind::Liveness,
            message: "liveness".into(),
            grace: Some(Duration::from_secs(3)),
        }),
        answer: None,
    };
    let unstarted = ProbeResults { started: false, ready: false, failure: None, answer: None };
    let cases = [
        ("a condemned container is stopped", "a", "sb0 a0+", condemned.clone(), "-a0"),
        ("a condemned sidecar as well", "a:sidecar b", "sb0 a0+ b0+", condemned, "-a0"),
        ("a sidecar that has not started holds up", "a:sidecar b", "sb0 a0+", unstarted, ""),
    ];
    for (name, parts, exists, verdict, expected) in cases {
        let (desired, sights, failures) = (Pods::new(), ObservedPods::new(), Failures::default());
        let health =
            Health { verdicts: [(ContainerId("a0".into()), verdict)].into(), ..Health::default() };
        let world = ActionInputs {
            desired: &desired,
            killed: &BTreeSet::new(),
            observed_pods: &sights,
            failures: &failures,
            health: &health,
            now: NOW,
        };
        let decision = next_pod_actions(&world, &pod("Always", parts), &observed(exists));
        assert_eq!(show(&decision.actions), expected, "{name}");
    }
    let mut changed = observed("sb0 a0+");
    changed.containers.get_mut("a").expect("there")[0].spec_hash = "another".into();
    assert_eq!(show(&decided(&pod("Always", "a"), &changed).actions), "-a0");
}

#[test]
fn failed_starts_back_off() {
    let failures = |container: &str, seconds_ago| {
        let mut failures = Failures::default();
        let failure = StartFailure {
            kind: FailureKind::Image,
            message: "no".into(),
            at: at(seconds_ago),
            count: 1,
        };
        failures.record(&"u".into(), &container.into(), failure);
        failures
    };
    let cases = [
        ("a fresh failure holds its container only", failures("a", 1), "sb0", "+b0"),
        ("after ten seconds it is tried again", failures("a", 10), "sb0", "+a0 +b0"),
        ("a failed sandbox holds all", failures("", 1), "", ""),
        ("the newest that failed keeps the count meanwhile", failures("", 1), "sb0!", ""),
        ("those before it go", failures("", 1), "sb0! a0=137 sb1! sb2!", "~sb0 ~sb1"),
        ("then the count goes on", failures("", 10), "sb2!", "+sb3 +a0 +b0 ~sb2"),
        ("a failure in the future is a clock set back", failures("a", -3600), "sb0", "+a0 +b0"),
    ];
    for (name, failures, exists, expected) in cases {
        let (desired, sights, health) = (Pods::new(), ObservedPods::new(), Health::default());
        let world = ActionInputs {
            desired: &desired,
            killed: &BTreeSet::new(),
            observed_pods: &sights,
            failures: &failures,
            health: &health,
            now: NOW,
        };
        let decision = next_pod_actions(&world, &pod("Always", "a b"), &observed(exists));
        assert_eq!(show(&decision.actions), expected, "{name}");
    }
}

#[test]
fn actions_include_the_next_wake_time() {
    let waits = decided(&pod("Always", "a"), &observed("sb0 a0=1@3 a1=1"));
    assert_eq!(waits.wake_at, Some(at(1 - 10)));
    let runs = decided(&pod("Always", "a"), &observed("sb0 a0+"));
    assert_eq!(runs.wake_at, None);
}

#[test]
fn attempts_that_the_servers_know_are_not_counted_twice() {
    let mut pod = pod("Always", "a");
    pod.parts[0].attempts_known = 5;
    assert_eq!(show(&decided(&pod, &observed("sb0")).actions), "+a5");
    assert_eq!(show(&decided(&pod, &observed("sb0 a7=1@700")).actions), "+a8");
}

#[test]
fn an_exit_known_only_to_the_servers_counts() {
    let cases = [
        // Columns: case name, restart policy, exit code in the pod's stored status, expected actions.
        ("a success is not repeated", "OnFailure", 0, ""),
        ("a failure is", "OnFailure", 1, "+a0"),
        ("unless nothing is", "Never", 1, ""),
        ("or everything", "Always", 0, "+a0"),
    ];
    for (name, policy, code, expected) in cases {
        let mut pod = pod(policy, "a b");
        pod.parts[0].known_exit = Some(code);
        let decision = decided(&pod, &observed("sb0 b0+"));
        assert_eq!(show(&decision.actions), expected, "{name}");
    }
}

#[test]
fn an_ephemeral_container_runs_once_and_waits_for_nothing() {
    let mut wire = json!(pod("Always", "i:init a").wire);
    wire["spec"]["ephemeralContainers"] = json!([{"name": "e"}]);
    let pod = DesiredPod::read(serde_json::from_value(wire).unwrap()).unwrap();
    for (exists, expected) in
        [("sb0 i0+", "+e0"), ("sb0 i0+ e0+", ""), ("sb0 i0=0 a0+ e0=1@700", "")]
    {
        assert_eq!(show(&decided(&pod, &observed(exists)).actions), expected, "{exists}");
    }
}
