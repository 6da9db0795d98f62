//! Tests of the codes in the Events of pods that fail.

use serde_json::Value;
use skiff_api::fault::{Fault, ProbeFault, ProbeKind, PullFault, StartFault};

use super::{ExecOutcome, Images, Program, Rig, json, pod};

async fn expect(pod: Value, fault: Fault, field_path: &str) {
    let rig = Rig::new(Images::remote(["shop:1", "empty:1"]));
    let why = "exec: \"x\": executable file not found in $PATH";
    rig.sim.program("empty:1", Program::Unstartable(why.into()));
    let output = bytes::Bytes::new();
    rig.sim.set_exec_outcome("a", ExecOutcome::Exited { code: 3, output });
    rig.apply(pod);
    let expected = (fault, field_path.to_owned());
    let is_recorded = || rig.servers.faults.lock().unwrap().contains(&expected);
    rig.until(&format!("{expected:?}"), is_recorded).await;
}

#[tokio::test(start_paused = true)]
async fn failures_of_a_container_have_codes() {
    let exec = json!({"exec": {"command": ["check"]}});
    for (field, value, fault) in [
        ("image", json!("none:1"), Fault::Pull(PullFault::NotFound)),
        ("image", json!("empty:1"), Fault::Start(StartFault::CommandNotFound)),
        ("securityContext", json!({"runAsNonRoot": true}), Fault::Start(StartFault::RunsAsRoot)),
        (
            "envFrom",
            json!([{"secretRef": {"name": "s"}}]),
            Fault::ConfigMissing { name: "s".into() },
        ),
        ("readinessProbe", exec.clone(), Fault::Probe(ProbeKind::Readiness, ProbeFault::Exit(3))),
        ("startupProbe", exec.clone(), Fault::KilledByProbe(ProbeKind::Startup)),
        ("lifecycle", json!({"postStart": exec}), Fault::PostStartHook),
    ] {
        let mut container = json!({"name": "a", "image": "shop:1"});
        container[field] = value;
        expect(pod("web", json!([container])), fault, "spec.containers{a}").await;
    }
}

#[tokio::test(start_paused = true)]
async fn failures_of_a_volume_have_codes() {
    let mount = || Fault::Mount { volume: "v".into() };
    for (field, source, fault) in [
        ("configMap", json!({"name": "c"}), Fault::ConfigMissing { name: "c".into() }),
        ("hostPath", json!({"path": "/nowhere", "type": "File"}), mount()),
        ("persistentVolumeClaim", json!({"claimName": "c"}), mount()),
    ] {
        let mut pod = pod("web", json!([{"name": "a", "image": "shop:1"}]));
        pod["spec"]["volumes"] = json!([{"name": "v", field: source}]);
        expect(pod, fault, "").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_the_node_refuses_fails_unless_it_would_be_replaced_without_end() {
    let sysctl = json!({"sysctls": [{"name": "kernel.msgmax", "value": "1"}]});
    let app_armor = json!({"appArmorProfile": {"type": "RuntimeDefault"}});
    let cases = [
        ("securityContext", sysctl, "SysctlForbidden"),
        ("securityContext", app_armor, "AppArmor"),
        ("os", json!({"name": "windows"}), "PodOSNotSupported"),
        ("hostUsers", json!(false), "Unsupported"),
    ];
    let owners = [("", true), ("Job", true), ("ReplicaSet", false)];
    for (field, value, reason) in cases {
        for (owner, fails) in owners {
            let rig = Rig::new(Images::All);
            let mut refused = pod("web", json!([{"name": "a", "image": "shop:1"}]));
            refused["spec"][field] = value.clone();
            if !owner.is_empty() {
                refused["metadata"]["ownerReferences"] = json!([{"apiVersion": "v1",
                    "kind": owner, "name": "o", "uid": "o", "controller": true}]);
            }
            rig.apply(refused);
            rig.until_event("Unsupported", "").await;
            rig.after(std::time::Duration::from_secs(5)).await;
            let status = rig.status("web");
            if fails {
                assert_eq!(status["phase"], "Failed", "{field} of {owner}");
                assert_eq!(status["reason"], reason);
                assert_eq!(status["containerStatuses"][0], json!(null));
            } else {
                assert_eq!(status["phase"], "Pending", "{field} of {owner}");
            }
        }
    }
}
