//! Tests of containers that exit while Docker is unresponsive.

use serde_json::Value;
use skiff_api::{NODE_LOST, STRANDED};

use super::*;
use crate::sync::probe::ExitRecorder;

const A_WHILE: Duration = Duration::from_secs(3);
const UNREADY: &str = "ContainersNotReady";

async fn running(policy: &str) -> (Rig, Value) {
    let rig = Rig::new(Images::All);
    let mut pod = pod("web", json!([{"name": "a", "image": "shop:1"}]));
    pod["spec"]["restartPolicy"] = policy.into();
    pod["spec"]["ephemeralContainers"] = json!([{"name": "debug", "image": "shop:1"}]);
    rig.apply(pod.clone());
    rig.after(Duration::from_secs(30)).await;
    (rig, pod)
}

fn why_unready(rig: &Rig) -> Value {
    let conditions = rig.status("web")["conditions"].take();
    conditions.as_array().unwrap().iter().find(|condition| condition["type"] == "Ready").unwrap()["reason"]
        .clone()
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_stranded_only_if_docker_is_down_and_would_have_restarted_it() {
    let (list, all) =
        (&[RuntimeOperation::List][..], &[RuntimeOperation::List, RuntimeOperation::Ping][..]);
    let cases = [
        ("it starts", "Always", all, true, (false, STRANDED)),
        ("a job's pod", "Never", all, true, (false, UNREADY)),
        ("it is slow", "Always", all, false, (true, UNREADY)),
        ("events fail", "Always", list, true, (true, UNREADY)),
    ];
    for (name, policy, held, breaks, (is_up, reason)) in cases {
        let (rig, _) = running(policy).await;
        held.iter().for_each(|step| rig.sim.hold(*step));
        rig.tell(|endings| {
            if breaks {
                endings.record_stream_broken()
            }
        });
        rig.after(A_WHILE).await;
        rig.tell_end("ephemeralContainerStatuses");
        rig.after(A_WHILE).await;
        assert_eq!(why_unready(&rig), Value::Null, "{name}");
        rig.tell_end("containerStatuses");
        rig.after(A_WHILE).await;
        assert_eq!(rig.docker_is_up(), Some(is_up), "{name}");
        assert_eq!(why_unready(&rig), reason, "{name}");
        held.iter().for_each(|step| rig.sim.release(*step));
        rig.after(A_WHILE).await;
        assert_eq!(rig.docker_is_up(), Some(true), "{name}");
        assert_ne!(why_unready(&rig), STRANDED, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_pod_stays_lost_until_docker_is_back() {
    let (rig, mut pod) = running("Never").await;
    rig.sim.stop_daemon();
    rig.tell(ExitRecorder::record_stream_broken);
    rig.after(A_WHILE).await;
    pod["status"] = rig.status("web");
    pod["status"]["reason"] = NODE_LOST.into();
    rig.apply(pod);
    rig.tell_end("containerStatuses");
    rig.after(A_WHILE).await;
    assert_eq!(rig.status("web")["reason"], NODE_LOST);
}
