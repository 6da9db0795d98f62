//! Tests of what survives a pruned Docker, a full disk and a shutdown.

use serde_json::Value;

use super::*;
use crate::runtime::Runtime;

const A_WHILE: Duration = Duration::from_secs(30);
/// Less than the first back-off.
const A_MOMENT: Duration = Duration::from_secs(5);

async fn running(policy: &str, change: impl FnOnce(&mut Value)) -> Rig {
    let rig = Rig::new(Images::All);
    let mut pod = pod("web", json!([{"name": "a", "image": "shop:1"}]));
    pod["spec"]["restartPolicy"] = policy.into();
    change(&mut pod["spec"]);
    rig.apply(pod);
    rig.after(A_WHILE).await;
    rig
}

async fn exit_and_be_seen(rig: &Rig, code: i64) {
    rig.kill("a", code).await;
    rig.tell(|_| {});
    rig.after(A_MOMENT).await;
}

async fn remove_newest(rig: &Rig) {
    let all = rig.sim.list().await.unwrap().containers;
    let newest = all.iter().max_by_key(|container| container.container.attempt).unwrap();
    rig.sim.remove_container(&newest.id).await.unwrap();
}

async fn remove_containers(rig: &Rig) {
    for container in rig.sim.list().await.unwrap().containers {
        rig.sim.remove_container(&container.id).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_container_that_has_run_is_not_run_again() {
    #[rustfmt::skip]
    let cases = [
        // name, policy, the exit that the agent sees, whether the servers keep the status, phase, reason
        ("its exit is unseen", "Never", None, true, "Failed", "ContainerStatusUnknown"),
        ("its start is unreported", "Never", None, false, "Failed", "ContainerStatusUnknown"),
        ("its failure is unreported", "Never", Some(3), false, "Failed", "Error"),
        ("its success is unreported", "OnFailure", Some(0), false, "Succeeded", "Completed"),
    ];
    for (name, policy, exit, is_reported, phase, reason) in cases {
        let mut rig = running(policy, |_| {}).await;
        if let Some(code) = exit {
            rig.kill("a", code).await;
            rig.after(A_WHILE).await;
        }
        rig.stop_agent();
        remove_containers(&rig).await;
        if !is_reported {
            rig.servers.change("web", |pod| pod["status"] = json!({}));
        }
        rig.restart_agent();
        rig.after(A_WHILE).await;
        let status = rig.status("web");
        assert_eq!(rig.sim.calls(RuntimeOperation::StartContainer), 1, "{name}");
        assert_eq!(status["phase"], phase, "{name}");
        assert_eq!(
            status["containerStatuses"][0]["state"]["terminated"]["reason"], reason,
            "{name}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_sandbox_does_not_repeat_a_container_that_runs_once() {
    let rig = running("Never", |_| {}).await;
    rig.kill_sandbox().await;
    rig.after(A_WHILE).await;
    assert_eq!(rig.sim.calls(RuntimeOperation::StartContainer), 1);
}

#[tokio::test(start_paused = true)]
async fn exits_on_a_full_disk_build_up_no_back_off() {
    let rig = running("Always", |_| {}).await;
    rig.pressure.send_modify(|pressure| pressure.is_disk_full = true);
    for restarts in 1..6 {
        rig.kill("a", 1).await;
        rig.after(A_WHILE).await;
        let status = rig.status("web")["containerStatuses"][0].take();
        assert_eq!(status["restartCount"], restarts);
        assert_eq!(status["lastState"]["terminated"]["reason"], "Interrupted");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_state_is_that_of_the_removed_run() {
    let cases = [
        // name, the exit that the agent sees before the removal, the reported code and reason
        ("it was running", None, 137, "Interrupted"),
        ("the removal killed it", Some(137), 137, "Interrupted"),
        ("it had crashed", Some(3), 3, "Error"),
    ];
    let variants = cases.into_iter().flat_map(|case| [(case, false), (case, true)]);
    for ((name, exit, code, reason), keeps_older) in variants {
        let name = format!("{name}, older run kept: {keeps_older}");
        let mut rig = running("Always", |_| {}).await;
        rig.kill("a", 1).await;
        rig.after(A_WHILE).await;
        let removed = rig.status("web")["containerStatuses"][0]["containerID"].take();
        if let Some(code) = exit {
            exit_and_be_seen(&rig, code).await;
        }
        rig.stop_agent();
        if keeps_older {
            remove_newest(&rig).await
        } else {
            remove_containers(&rig).await
        }
        rig.restart_agent();
        rig.after(A_WHILE).await;
        let status = rig.status("web")["containerStatuses"][0].take();
        let last = &status["lastState"]["terminated"];
        assert_eq!(status["restartCount"], 2, "{name}");
        assert_eq!(last["reason"], reason, "{name}");
        assert_eq!(last["exitCode"], code, "{name}");
        assert_eq!(last["containerID"], removed, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_older_run_does_not_take_the_place_of_a_removed_success() {
    let rig = running("OnFailure", |spec| {
        spec["containers"] =
            json!([{"name": "a", "image": "shop:1"}, {"name": "b", "image": "shop:1"}]);
    })
    .await;
    exit_and_be_seen(&rig, 1).await;
    exit_and_be_seen(&rig, 0).await;
    let before = rig.status("web")["containerStatuses"].take();
    remove_newest(&rig).await;
    rig.after(A_WHILE).await;
    assert_eq!(rig.sim.calls(RuntimeOperation::StartContainer), 3);
    assert_eq!(rig.status("web")["containerStatuses"], before);
}

#[tokio::test(start_paused = true)]
async fn only_the_second_crash_after_a_removal_has_a_back_off() {
    let rig = running("Always", |_| {}).await;
    remove_containers(&rig).await;
    rig.after(A_WHILE).await;
    for state in ["running", "waiting"] {
        exit_and_be_seen(&rig, 1).await;
        let status = rig.status("web")["containerStatuses"][0].take();
        assert!(status["state"][state].is_object(), "{state}: {status}");
    }
    rig.until_event("BackOff", "exit code 1").await;
}

#[tokio::test(start_paused = true)]
async fn a_finished_pod_frees_its_empty_dirs() {
    let rig =
        running("Never", |spec| spec["volumes"] = json!([{"name": "dump", "emptyDir": {}}])).await;
    let pod = std::fs::read_dir(rig.dir.path().join("pods")).unwrap().next().unwrap();
    let dump = pod.unwrap().path().join("volumes/dump");
    assert!(dump.exists());
    rig.kill("a", 0).await;
    rig.until("the volume is gone", || !dump.exists()).await;
}

#[tokio::test(start_paused = true)]
async fn a_hung_docker_makes_the_node_not_ready() {
    let rig = running("Always", |_| {}).await;
    rig.sim.hold(RuntimeOperation::List);
    rig.sim.hold(RuntimeOperation::Ping);
    rig.after(A_WHILE).await;
    assert_eq!(rig.docker_is_up(), Some(false));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_exits_cleanly_at_a_shutdown_has_not_succeeded() {
    let rig = running("OnFailure", |_| {}).await;
    rig.sim.hold(RuntimeOperation::StopContainer);
    rig.servers.desired.send_modify(|desired| desired.is_halting = true);
    rig.kill("a", 0).await;
    rig.after(A_WHILE).await;
    assert_eq!(rig.status("web")["reason"], "Terminated");
}
