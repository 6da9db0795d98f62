//! Times a Deployment through a watch of its pods. It never polls, which would take CPU time from the cluster.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use skiff_tests::api::{Call, Identity};
use skiff_tests::cluster::{condition, text};
use skiff_tests::given;

use crate::schedule::DEPLOYMENTS;

/// The timeout for a Deployment on a loaded machine.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The state that all pods must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    Bound,
    Ready,
}

/// What the watch has reported so far.
struct Seen {
    /// The pods that have reached the goal.
    reached: BTreeSet<String>,
    /// The resource version at which the next watch resumes.
    version: String,
}

/// Creates a Deployment, and returns the seconds from that request until all its pods have reached `goal`.
pub(super) fn deploy(server: &Identity, name: &str, replicas: u32, goal: Goal) -> f64 {
    let mut deployment = given::deployment(name, replicas, given::FOREVER);
    // Nodes without agents are tainted, and so are all of Kubernetes' nodes without its node lifecycle controller.
    deployment["spec"]["template"]["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    let call = Call::post(DEPLOYMENTS, &deployment);
    crate::load::runtime().block_on(async {
        let mut seen = Seen { reached: BTreeSet::new(), version: "0".to_owned() };
        let mut events = watch_bound_pods(server, name, &seen.version).await;
        let mut connection = server.connect().await.expect("the server accepts");
        let began = Instant::now();
        let response = connection.send(&call).await.expect("a response");
        assert_eq!(response.status, 201, "{}", response.text());
        let all = async {
            // A server may close a watch during a burst of changes.
            while !read(events, &mut seen, replicas as usize, goal).await {
                events = watch_bound_pods(server, name, &seen.version).await;
            }
        };
        let in_time = tokio::time::timeout(WAIT_MAX, all).await.is_ok();
        let count = seen.reached.len();
        assert!(in_time, "only {count} of {replicas} pods are {goal:?}");
        began.elapsed().as_secs_f64()
    })
}

async fn watch_bound_pods(server: &Identity, app: &str, version: &str) -> Incoming {
    let stream = TokioIo::new(server.dial(&[]).await.expect("the server accepts"));
    let (mut sender, connection) = http1::handshake(stream).await.expect("HTTP");
    tokio::spawn(connection);
    let path = format!(
        "/api/v1/pods?watch=true&resourceVersion={version}&labelSelector=app%3D{app}&fieldSelector=spec.nodeName!%3D"
    );
    let request = http::Request::get(path).header("host", server.address());
    let response = sender.send_request(request.body(String::new()).expect("a request"));
    let response = tokio::time::timeout(WAIT_MAX, response).await;
    let response = response.expect("the watch starts").expect("a response");
    assert_eq!(response.status(), 200, "watch pods");
    response.into_body()
}

/// Reads events until `count` pods have reached `goal`. Returns false if the watch ends first.
async fn read(mut events: Incoming, seen: &mut Seen, count: usize, goal: Goal) -> bool {
    let mut line = Vec::new();
    while seen.reached.len() < count {
        let Some(Ok(frame)) = events.frame().await else {
            return false;
        };
        let frame = frame.into_data().unwrap_or_default();
        for part in frame.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if line.ends_with(b"\n") {
                let event: Value = serde_json::from_slice(&line).expect("an event is JSON");
                line.clear();
                let pod = &event["object"];
                if pod["code"] == 410 {
                    // The missed changes are gone. Version 0 starts with the current pods.
                    "0".clone_into(&mut seen.version);
                    return false;
                }
                assert_eq!(pod["kind"], "Pod", "{event}");
                seen.version = text(&pod["metadata"]["resourceVersion"]);
                if goal == Goal::Bound || condition(pod, "Ready") == "True" {
                    seen.reached.insert(text(&pod["metadata"]["name"]));
                }
            }
        }
    }
    true
}
