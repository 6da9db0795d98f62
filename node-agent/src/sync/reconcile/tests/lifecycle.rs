//! Tests of pod deadlines, lifecycle hooks and probes, observed through pod statuses and Events.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_deadline_is_reported_for_the_pods_that_it_ends() {
    for (image, events) in [("endless:1", 1), ("quick:1", 0)] {
        let rig = Rig::new(Images::All);
        rig.sim.program("quick:1", exit(0, ""));
        let mut pod = pod("web", json!([{"name": "a", "image": image}]));
        pod["spec"]["restartPolicy"] = json!("Never");
        pod["spec"]["activeDeadlineSeconds"] = json!(5);
        rig.apply(pod);
        rig.after(Duration::from_secs(60)).await;
        assert_eq!(rig.events("DeadlineExceeded"), events, "{image}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_past_its_deadline_has_ended_only_with_its_containers() {
    let rig = Rig::new(Images::All);
    rig.sim.hold(RuntimeOperation::StopContainer);
    let mut pod = pod("web", json!([{"name": "a", "image": "shop:1"}]));
    pod["spec"]["activeDeadlineSeconds"] = json!(5);
    rig.apply(pod);
    rig.after(Duration::from_secs(8)).await;
    assert_eq!(rig.status("web")["phase"], "Running");
    rig.sim.release(RuntimeOperation::StopContainer);
    rig.until_status("web", "Failed", |status| status["reason"] == "DeadlineExceeded").await;
}

#[tokio::test(start_paused = true)]
async fn no_container_of_an_ended_pod_is_being_created() {
    let inits = json!([{"name": "i", "image": "shop:1"}, {"name": "j", "image": "shop:1"}]);
    for inits in [json!([]), inits] {
        let rig = Rig::new(Images::remote(["shop:1"]));
        rig.sim.hold(RuntimeOperation::PullImage);
        let mut pod = pod("web", json!([{"name": "a", "image": "shop:1"}]));
        pod["spec"]["initContainers"] = inits;
        pod["spec"]["activeDeadlineSeconds"] = json!(5);
        rig.apply(pod);
        rig.until_status("web", "Failed", |_| true).await;
        let status = rig.status("web").to_string();
        assert!(!status.contains("ContainerCreating"), "{status}");
        assert_eq!(status.matches("ContainerStatusUnknown").count(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sleep_before_the_stop_lasts_no_longer_than_the_grace() {
    for (sleep, expected) in [(0, 0), (3, 3), (60, 5)] {
        let rig = Rig::new(Images::All);
        let hook = json!({"preStop": {"sleep": {"seconds": sleep}}});
        let container = json!({"name": "a", "image": "shop:1", "lifecycle": hook});
        rig.apply(pod("web", json!([container])));
        rig.until_status("web", "Running", |_| true).await;
        let deleted = tokio::time::Instant::now();
        rig.delete("web");
        rig.until("the pod is gone", || !rig.servers.has("web")).await;
        assert_eq!(deleted.elapsed().as_secs(), expected, "sleep {sleep}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_readiness_is_probed_sooner_and_only_until_its_first_success() {
    let answer = |code| ExecOutcome::Exited { code, output: "".into() };
    // Columns: probe type, exit code of the first probe, expected number of probes in the first period. All later
    // probes fail.
    let cases = [
        ("readinessProbe", 1, 4),
        ("readinessProbe", 0, 1),
        ("livenessProbe", 1, 1),
        ("startupProbe", 1, 1),
    ];
    for (field, first, expected) in cases {
        let rig = Rig::new(Images::All);
        let probes = || rig.sim.calls(RuntimeOperation::Exec);
        rig.sim.set_exec_outcome("a", answer(first));
        let probe = json!({"exec": {"command": ["check"]}, "periodSeconds": 10});
        let container = json!({"name": "a", "image": "shop:1", field: probe});
        rig.apply(pod("web", json!([container])));
        rig.until("the first probe", || probes() > 0).await;
        rig.sim.set_exec_outcome("a", answer(1));
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(probes(), expected, "{field}, {first}");
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(probes(), expected + 1, "{field}, {first}");
    }
}

#[tokio::test]
async fn a_redirect_that_is_not_followed_is_a_success_with_a_warning() {
    let (server, _task) = crate::servers::fake::server(|_| (302, "moved".into())).await;
    let port = url::Url::parse(&server.to_string()).unwrap().port();
    let probe = json!({"httpGet": {"host": "127.0.0.1", "port": port, "path": "/"}});
    let container = json!({"name": "a", "image": "shop:1", "readinessProbe": probe});
    let rig = Rig::new(Images::All);
    rig.apply(pod("web", json!([container])));
    rig.until_status("web", "Running", |status| status["containerStatuses"][0]["ready"] == true)
        .await;
    let words = "Readiness probe warning: Probe terminated redirects, at 302";
    let told = rig.until_event("ProbeWarning", words);
    tokio::time::timeout(Duration::from_secs(20), told).await.expect("an Event");
}

#[tokio::test(start_paused = true)]
async fn an_init_container_that_cannot_start_fails_a_pod_that_never_restarts() {
    let rig = Rig::new(Images::All);
    rig.sim.program("init:1", Program::Unstartable("permission denied".into()));
    let mut pod = pod("web", json!([{"name": "a", "image": "shop:1"}]));
    pod["spec"]["initContainers"] = json!([{"name": "i", "image": "init:1"}]);
    pod["spec"]["restartPolicy"] = json!("Never");
    rig.apply(pod);
    rig.until_status("web", "Failed", |_| true).await;
    assert_eq!(rig.sim.calls(RuntimeOperation::StartContainer), 1);
}
