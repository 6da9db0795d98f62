//! Tests of the agent's reverse tunnel over an in-memory pipe. The test acts as the server.

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::SendRequest;
use serde_json::{Value, json};
use skiff_streams::{SessionTarget, record};
use tokio::time::Instant;

use super::*;
use crate::pod::DesiredPod;
use crate::runtime::simulated::{Images, SimRuntime};
use crate::runtime::{Container, ContainerSpec, LogStream, SandboxSpec};
use crate::servers::desired::Desired;

/// Starts an agent on an in-memory pipe, with one pod that has logged two lines.
async fn agent() -> SendRequest<Full<Bytes>> {
    agent_that(watch::channel(Revision(0)).1).await
}

/// Like `agent`, but `applied` supplies the endpoint revision that the agent has applied.
async fn agent_that(applied: watch::Receiver<Revision>) -> SendRequest<Full<Bytes>> {
    agent_of(applied, watch::Sender::new(false), None).await
}

/// Like `agent`, but it knows no pod until `delay` has passed.
async fn starting_agent(delay: Duration) -> SendRequest<Full<Bytes>> {
    let applied = watch::channel(Revision(0)).1;
    agent_of(applied, watch::Sender::new(false), Some(delay)).await
}

fn publish(view: View, delay: Option<Duration>) -> watch::Receiver<View> {
    let Some(delay) = delay else {
        return watch::channel(view).1;
    };
    let (sender, receiver) = watch::channel(View::default());
    tokio::spawn(async move {
        tokio::time::sleep(delay).await;
        sender.send_replace(view);
    });
    receiver
}

/// Like `agent_that`, and the agent reports on `welcome` whether the server has accepted it.
async fn agent_of(
    applied: watch::Receiver<Revision>,
    welcome: watch::Sender<bool>,
    delay: Option<Duration>,
) -> SendRequest<Full<Bytes>> {
    let info = Arc::new(SimRuntime::machine(2, 1 << 30));
    let sim = Arc::new(SimRuntime::new("n1", info, Images::All, || skiff_api::Millis(1000)));
    let wire = json!({
        "metadata": {"namespace": "shop", "name": "front", "uid": "u"},
        "spec": {"containers": [{"name": "web"}]},
    });
    let pod = DesiredPod::read(serde_json::from_value(wire).unwrap()).unwrap();
    let sandbox = sim
        .run_sandbox(&SandboxSpec { host_network: true, ..SandboxSpec::new(pod.pod.clone()) })
        .await
        .unwrap();
    let container = Container { pod: pod.pod.clone(), name: "web".into(), attempt: 0 };
    let id = sim.create_container(&ContainerSpec::new(container, sandbox, "shop:1")).await.unwrap();
    sim.start_container(&id).await.unwrap();
    // No request may wait for Docker to measure its disk.
    sim.hold(crate::runtime::RuntimeOperation::Disk);
    sim.write(&id, LogStream::Stdout, "one\ntwo\n");
    let pods = [(Arc::clone(&pod.pod.uid), Arc::new(pod))].into();
    let sights = Arc::new(crate::pod::observed::group_by_pod(sim.list().await.unwrap()));
    let view = View {
        is_docker_down: false,
        desired: Desired { synced: true, pods, ..Desired::default() },
        observed_pods: sights,
    };
    let identity = Identity { pair: String::new(), ca: String::new(), instance: String::new() };
    let tunnel = Arc::new(Tunnel {
        failed_export: watch::Sender::new(None),
        fence: Arc::default(),
        volumes: crate::volumes::Volumes::new("/nowhere".as_ref()),
        addresses: None,
        backup_memories: Default::default(),
        meter: Default::default(),
        agent_id: "id".into(),
        kept_logs: Default::default(),
        identity: watch::channel(Arc::new(identity)).1,
        heartbeat: Duration::from_secs(1),
        images: Loader {
            copies: None,
            runtime: sim.clone(),
            failures: Arc::default(),
            wake: Arc::default(),
        },
        runtime: sim,
        view: publish(view, delay),
        applied,
        finishing: watch::Sender::default().subscribe(),
        connected: watch::channel(BTreeSet::new()).0,
        servers_changed: Arc::default(),
        refused: watch::channel(None).0,
        accepted: welcome,
    });
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    tokio::spawn(async move { tunnel.serve(theirs, Arc::default()).await });
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(ours))
            .await
            .unwrap();
    tokio::spawn(connection);
    sender
}

async fn ask(sender: &mut SendRequest<Full<Bytes>>, method: Method, path: &str) -> (u16, String) {
    let uri = format!("http://agent{path}");
    let request = Request::builder().method(method).uri(uri).body(Full::default()).unwrap();
    let answer = sender.send_request(request).await.unwrap();
    let code = answer.status().as_u16();
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    (code, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn requests_are_answered() {
    let mut sender = agent().await;
    let log = "/pods/shop/front/u/log";
    let cases = [
        ("health", "/healthz".to_owned(), 200, "ok"),
        ("limits", "/disks".into(), 200, r#""limited":[]"#),
        ("no port", "/pods/u/ports/x".into(), 400, "invalid port"),
        ("no facts", "/pods/u/containers/x".into(), 404, "not on this node"),
        ("a log", log.to_owned(), 200, "one\ntwo\n"),
        ("its last line", format!("{log}?tailLines=1"), 200, "two\n"),
        ("its first bytes", format!("{log}?limitBytes=5"), 200, "one\nt"),
        ("another pod of the name", "/pods/shop/front/v/log".into(), 404, "\"NotFound\""),
        ("an unknown container", format!("{log}?container=x"), 400, "container x is not valid"),
        ("nonsense", format!("{log}?tailLines=x"), 400, "tailLines"),
        ("nothing", "/nothing".into(), 404, "the agent has no endpoint /nothing"),
    ];
    for (name, path, code, words) in cases {
        let (found, body) = ask(&mut sender, Method::GET, &path).await;
        assert_eq!(found, code, "{name}: {body}");
        assert!(body.contains(words), "{name}: {body}");
    }
    let (code, body) = ask(&mut sender, Method::POST, "/healthz").await;
    let status: Value = serde_json::from_str(&body).expect("a Status");
    assert_eq!((code, &status["kind"]), (405, &json!("Status")));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_are_sent_at_once_and_every_second() {
    let mut sender = agent().await;
    let began = Instant::now();
    let request = Request::get("http://agent/heartbeats").body(Full::default()).unwrap();
    let mut body = sender.send_request(request).await.unwrap().into_body();
    for seq in 0..3_u32 {
        let line = body.frame().await.unwrap().unwrap().into_data().unwrap();
        let beat: Value = serde_json::from_slice(&line).unwrap();
        let sent = beat["sentMillis"].as_u64().unwrap();
        assert_eq!(beat, json!({"agentId": "id", "pods": 0, "seq": seq, "sentMillis": sent}));
        assert!(line.ends_with(b"\n"));
        assert_eq!(began.elapsed().as_secs(), u64::from(seq), "beat {seq}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_welcome_shows_that_a_server_has_accepted_the_agent() {
    let (welcome, is_welcome) = watch::channel(false);
    let mut sender = agent_of(watch::channel(Revision(0)).1, welcome, None).await;
    let request = Request::get("http://agent/heartbeats").body(Full::default());
    let _heartbeats = sender.send_request(request.unwrap()).await.unwrap();
    assert!(!*is_welcome.borrow());
    ask(&mut sender, Method::GET, "/welcome").await;
    assert!(*is_welcome.borrow());
}

#[tokio::test(start_paused = true)]
async fn endpoint_revisions_are_reported_promptly_but_coalesced() {
    let (apply, applied) = watch::channel(Revision(0));
    let mut sender = agent_that(applied).await;
    let began = Instant::now();
    let request = Request::get("http://agent/heartbeats").body(Full::default()).unwrap();
    let mut body = sender.send_request(request).await.unwrap().into_body();
    let mut line = async || {
        let line = body.frame().await.unwrap().unwrap().into_data().unwrap();
        let line: Value = serde_json::from_slice(&line).unwrap();
        (line["applied"].as_u64(), began.elapsed().as_millis())
    };
    assert_eq!(line().await, (None, 0), "nobody makes use of endpoints");
    apply.send_replace(Revision(7));
    assert_eq!(line().await, (Some(7), 50));
    apply.send_replace(Revision(8));
    apply.send_replace(Revision(9));
    assert_eq!(line().await, (Some(9), 100));
    assert_eq!(line().await, (Some(9), 1000), "the next beat");
    drop(apply);
    assert_eq!(line().await, (Some(9), 2000), "it goes on");
}

#[tokio::test]
async fn a_passive_port_test_connects_if_the_sockets_are_unknown() {
    let mut sender = agent().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let path = format!("/pods/u/ports/{}?passive=true", listener.local_addr().unwrap().port());
    let (_, body) = ask(&mut sender, Method::GET, &path).await;
    assert_eq!(body, r#"{"error":null,"listening":[],"listeningUdp":null}"#);
    drop(listener);
    let (_, body) = ask(&mut sender, Method::GET, &path).await;
    assert!(body.contains("refused"), "{body}");
}

/// Requests for the pod's log, for a session with one of its ports, and for a connection to that port.
fn pod_requests(port: u16) -> [Request<Full<Bytes>>; 3] {
    let target = record::encode_target(&SessionTarget::Port(port));
    [
        Request::get("http://agent/pods/shop/front/u/log").body(Full::default()),
        Request::post("http://agent/pods/u/session").body(Full::from(target)),
        Request::connect(format!("u:{port}")).body(Full::default()),
    ]
    .map(Result::unwrap)
}

#[tokio::test]
async fn a_starting_agent_answers_for_a_pod_once_it_has_loaded_it() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut codes = Vec::new();
    for request in pod_requests(listener.local_addr().unwrap().port()) {
        let mut sender = starting_agent(Duration::from_millis(100)).await;
        codes.push(sender.send_request(request).await.unwrap().status());
    }
    assert_eq!(codes, [200; 3]);
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_cannot_load_its_pods_does_not_report_them_missing() {
    let mut sender = starting_agent(Duration::from_secs(3600)).await;
    let mut codes = Vec::new();
    for request in pod_requests(80) {
        codes.push(sender.send_request(request).await.unwrap().status());
    }
    assert_eq!(codes, [503; 3]);
}
