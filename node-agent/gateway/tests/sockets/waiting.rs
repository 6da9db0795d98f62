//! Tests of requests that wait for a pod, and of responses that wait for a volume's copies.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ::http::{Request, Response};
use http_body_util::Full;
use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_api::endpoints::{AWAITED, REPLICATED_VOLUMES};
use skiff_api::volume::flush;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::endpoints::nobody;
use crate::rig::{Answer, Rig, SOON, Upstream, ask, full, get, ingress, service, slice};

/// Long enough for a request that does not wait to end.
const MOMENT: Duration = Duration::from_millis(500);

/// The Service `web` with one pod, on the node `n`.
struct Site {
    slice: Value,
    node: Value,
}

impl Site {
    fn at(address: SocketAddr) -> Self {
        let mut slice = slice("web", 0, address, 1);
        slice["metadata"]["annotations"] = json!({AWAITED: "1"});
        Self { slice, node: json!({"metadata": {"name": "n"}, "status": {}}) }
    }

    fn with(mut self, conditions: Value) -> Self {
        self.slice["endpoints"][0]["conditions"] = conditions;
        self
    }

    fn without_pod(mut self) -> Self {
        self.slice["endpoints"] = json!([]);
        self
    }

    fn silent(mut self) -> Self {
        self.node["status"]["conditions"] = json!([{"type": "Ready", "status": "Unknown"}]);
        self
    }

    fn flushed_by(mut self, agent: SocketAddr) -> Self {
        self.slice["endpoints"][0]["targetRef"]["uid"] = "u".into();
        self.slice["metadata"]["annotations"][REPLICATED_VOLUMES] = "other/x,u/data".into();
        self.node["status"]["addresses"] =
            json!([{"type": flush::ADDRESS_TYPE, "address": agent.to_string()}]);
        self
    }

    async fn show(self, rig: &mut Rig) {
        let service = service("web", None);
        rig.catalog(vec![
            (Kind::Service, service),
            (Kind::EndpointSlice, self.slice),
            (Kind::Node, self.node),
        ])
        .await;
    }

    async fn start(self) -> Rig {
        let mut rig = Rig::start().await;
        rig.objects(&[ingress("a", "web", json!({}))], &[]);
        self.show(&mut rig).await;
        rig
    }
}

fn post(rig: &Rig) -> JoinHandle<Answer> {
    let request = Request::post("/").header("host", "h").body(Full::from("x")).unwrap();
    tokio::spawn(ask(rig.http, request))
}

async fn assert_waits(request: &JoinHandle<Answer>) {
    sleep(MOMENT).await;
    assert!(!request.is_finished());
}

async fn ended(request: JoinHandle<Answer>) -> Answer {
    timeout(SOON, request).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_request_waits_for_the_successor_of_a_pod_that_leaves_or_has_crashed() {
    let old = Upstream::saying("old").await;
    let new = Upstream::saying("new").await;
    let leaving = json!({"ready": false, "serving": true, "terminating": true});
    for gap in [
        Site::at(old.address).with(leaving),
        Site::at(old.address).without_pod(),
        Site::at(nobody().await),
    ] {
        let mut rig = Site::at(old.address).start().await;
        gap.show(&mut rig).await;
        let request = post(&rig);
        assert_waits(&request).await;
        Site::at(new.address).show(&mut rig).await;
        assert_eq!(ended(request).await.text, "new");
        rig.end().await;
    }
}

#[tokio::test]
async fn a_stream_is_cut_only_if_requests_wait_for_its_pod_to_stop() {
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
    for (asked, answered) in [
        ("", "200 OK\r\ncontent-type: text/event-stream\r\n".to_owned()),
        (upgrade, format!("101 Switching Protocols\r\n{upgrade}")),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let site = || Site::at(listener.local_addr().unwrap());
        let mut rig = site().start().await;
        let mut client = TcpStream::connect(rig.http).await.unwrap();
        client
            .write_all(format!("GET / HTTP/1.1\r\nhost: h\r\n{asked}\r\n").as_bytes())
            .await
            .unwrap();
        let (mut pod, _) = listener.accept().await.unwrap();
        assert!(pod.read(&mut [0; 4096]).await.unwrap() > 0);
        pod.write_all(format!("HTTP/1.1 {answered}\r\n").as_bytes()).await.unwrap();
        client.read_u8().await.unwrap();
        site().with(json!({"ready": false})).show(&mut rig).await;
        assert!(
            timeout(Duration::from_millis(1500), pod.read_u8()).await.is_err(),
            "it is only unready"
        );
        site()
            .with(json!({"ready": false, "serving": true, "terminating": true}))
            .show(&mut rig)
            .await;
        assert!(timeout(SOON, pod.read_u8()).await.unwrap().is_err());
        rig.end().await;
    }
}

#[tokio::test]
async fn a_stop_ends_the_wait_and_a_request_whose_client_has_left_is_dropped() {
    let seen = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&seen);
    let web = Upstream::start(move |_| {
        count.fetch_add(1, Ordering::SeqCst);
        async { Response::new(full("web")) }
    });
    let web = web.await;
    let mut rig = Site::at(web.address).start().await;
    Site::at(web.address).without_pod().show(&mut rig).await;
    let mut client = TcpStream::connect(rig.http).await.unwrap();
    client.write_all(b"POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 1\r\n\r\nx").await.unwrap();
    sleep(MOMENT).await;
    drop(client);
    sleep(MOMENT).await;
    Site::at(web.address).show(&mut rig).await;
    sleep(MOMENT).await;
    assert_eq!(seen.load(Ordering::SeqCst), 0);

    Site::at(web.address).without_pod().show(&mut rig).await;
    let request = post(&rig);
    assert_waits(&request).await;
    let mut stopped = Site::at(web.address).without_pod();
    stopped.slice["metadata"]["annotations"] = json!({});
    stopped.show(&mut rig).await;
    assert_eq!(timeout(SOON / 4, request).await.unwrap().unwrap().code, 503);
    rig.end().await;
}

#[tokio::test]
async fn a_suspected_pod_keeps_its_requests_until_it_is_replaced() {
    let suspected = || json!({"ready": false, "serving": true});
    let web = Upstream::saying("web").await;
    let mut rig = Site::at(web.address).with(suspected()).silent().start().await;
    assert_eq!(get(rig.http, "h", "/").await.text, "web");

    let paused = Upstream::start(|_| std::future::pending()).await;
    Site::at(paused.address).show(&mut rig).await;
    let write = post(&rig);
    let read = tokio::spawn(get(rig.http, "h", "/"));
    sleep(MOMENT).await;
    Site::at(paused.address).with(suspected()).silent().show(&mut rig).await;
    assert_waits(&write).await;
    Site::at(web.address).silent().show(&mut rig).await;
    assert_eq!(ended(write).await.code, 502, "the lost pod may have received it");
    assert_eq!(ended(read).await.text, "web");
    rig.end().await;
}

/// Accepts the gateway's connection, and reads its first question.
async fn asked(agent: &TcpListener) -> TcpStream {
    let (mut gateway, _) = timeout(SOON, agent.accept()).await.unwrap().unwrap();
    let mut question = [0; 15];
    gateway.read_exact(&mut question).await.unwrap();
    assert_eq!(question[..], [&flush::PREAMBLE[..], b"\x06u/data"].concat());
    gateway
}

#[tokio::test]
async fn the_response_to_a_write_waits_for_the_flush_also_through_a_restart_of_the_agent() {
    let web = Upstream::saying("saved").await;
    let agent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let site = || Site::at(web.address).flushed_by(agent.local_addr().unwrap());
    let mut rig = site().start().await;
    assert_eq!(get(rig.http, "h", "/").await.text, "saved");
    for (answer, code) in [(flush::Answer::Saved, 200), (flush::Answer::Failed, 502)] {
        let request = post(&rig);
        drop(asked(&agent).await);
        let mut gateway = asked(&agent).await;
        assert_waits(&request).await;
        gateway.write_u8(answer as u8).await.unwrap();
        assert_eq!(ended(request).await.code, code);
    }
    let request = post(&rig);
    let _gateway = asked(&agent).await;
    site().without_pod().silent().show(&mut rig).await;
    assert_eq!(ended(request).await.headers["x-skiff-reason"], "not-saved");
    rig.end().await;
}
