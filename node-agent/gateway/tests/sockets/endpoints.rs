//! Tests of endpoints that are added, fail or are removed during requests, using real sockets.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::protocols::upgrade_request;
use crate::rig::{Answer, Rig, SOON, Upstream, ask, full, get, ingress};
use ::http::{Request, Response};
use bytes::Bytes;
use http_body_util::Full;
use serde_json::json;
use skiff_api::observation::RouteFault;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// A local address with no listener.
pub(crate) async fn nobody() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap()
}

#[tokio::test]
async fn a_dead_endpoint_costs_no_request_not_even_a_post() {
    let web = Upstream::saying("web").await;
    let dead = nobody().await;
    let mut rig = Rig::start().await;
    rig.objects(&[ingress("a", "web", json!({}))], &[]);
    rig.services(&[("web", None, &[web.address, dead])]).await;
    for _ in 0..40 {
        let request = Request::post("/").header("host", "h").body(Full::from("x")).unwrap();
        assert_eq!(ask(rig.http, request).await.text, "web");
    }
    assert_eq!(failures(&mut rig).await, []);
    rig.end().await;
}

/// Starts an upstream that counts each request and closes the connection without responding.
async fn hangs_up(count: Arc<AtomicUsize>) -> (SocketAddr, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = [0; 4096];
            if stream.read(&mut buffer).await.unwrap_or(0) > 0 {
                count.fetch_add(1, Ordering::SeqCst);
            }
        }
    });
    (address, task)
}

#[tokio::test]
async fn a_failed_request_is_retried_only_if_that_is_safe() {
    let seen = Arc::new(AtomicUsize::new(0));
    let (address, task) = hangs_up(Arc::clone(&seen)).await;
    let mut rig = Rig::start().await;
    rig.objects(&[ingress("a", "web", json!({"gateway.skiff.io/retries": "5"}))], &[]);
    rig.services(&[("web", None, &[address])]).await;
    let post = Request::post("/").header("host", "h").body(Full::<Bytes>::default()).unwrap();
    let answer = ask(rig.http, post).await;
    assert_eq!((answer.code, seen.swap(0, Ordering::SeqCst)), (502, 1));
    assert_eq!(answer.headers["x-skiff-reason"], "endpoint-unreachable");
    assert_eq!(get(rig.http, "h", "/").await.code, 502);
    assert_eq!(seen.load(Ordering::SeqCst), 2, "a GET is tried twice");
    task.abort();
    rig.end().await;
}

#[tokio::test]
async fn a_websocket_is_tried_again_out_of_the_same_budget() {
    let dead = nobody().await;
    let mut rig = Rig::start().await;
    let often = json!({"gateway.skiff.io/retries": "10"});
    rig.objects(&[ingress("a", "web", often)], &[]);
    rig.services(&[("web", None, &[dead])]).await;
    // The retry budget starts at ten, and three requests are too few to add to it. So the retry total stays at ten.
    for retries in [10, 10, 10] {
        let answer = ask(rig.http, upgrade_request("/")).await;
        assert_eq!(answer.code, 502, "{}", answer.text);
        let metrics = get(rig.admin, "h", "/metrics").await.text;
        let found: u32 = metrics
            .lines()
            .filter(|line| line.starts_with("skiff_gateway_retries_total{"))
            .filter_map(|line| line.rsplit_once(' '))
            .map(|(_, count)| count.parse::<u32>().unwrap())
            .sum();
        assert_eq!(found, retries, "{metrics}");
    }
    rig.end().await;
}

#[tokio::test]
async fn an_endpoint_that_keeps_returning_503_is_ejected() {
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    let broken = Upstream::start(move |_| {
        count.fetch_add(1, Ordering::SeqCst);
        async move {
            let mut response = Response::new(full("broken"));
            *response.status_mut() = http::StatusCode::SERVICE_UNAVAILABLE;
            response
        }
    });
    let (broken, good) = (broken.await, Upstream::saying("good").await);
    let mut rig = Rig::start().await;
    rig.objects(&[ingress("a", "web", json!({}))], &[]);
    rig.services(&[("web", None, &[broken.address, good.address])]).await;
    let mut bad = 0;
    for _ in 0..60 {
        bad += usize::from(get(rig.http, "h", "/").await.code == 503);
    }
    assert_eq!((bad, asked.load(Ordering::SeqCst)), (3, 3), "three in a row are enough");
    rig.end().await;
}

#[tokio::test]
async fn an_endpoint_whose_clients_give_up_is_ejected() {
    let frozen = Upstream::start(|_| std::future::pending::<Response<crate::rig::Body>>());
    let (frozen, good) = (frozen.await, Upstream::saying("good").await);
    let mut rig = Rig::start().await;
    rig.objects(&[ingress("a", "web", json!({}))], &[]);
    rig.services(&[("web", None, &[frozen.address, good.address])]).await;
    let mut given_up = 0;
    for _ in 0..60 {
        let answer = tokio::time::timeout(Duration::from_secs(3), get(rig.http, "h", "/"));
        given_up += usize::from(answer.await.is_err());
        // The gateway may notice the third only after it has sent another.
        assert!(given_up <= 4);
    }
    assert!(given_up >= 3, "{given_up}");
    rig.end().await;
}

#[tokio::test]
async fn no_request_goes_to_an_endpoint_after_its_removal_is_acknowledged() {
    let (leaving, staying) = (Upstream::saying("leaving").await, Upstream::saying("staying").await);
    let mut rig = Rig::start().await;
    rig.objects(&[ingress("a", "web", json!({}))], &[]);
    rig.services(&[("web", None, &[leaving.address, staying.address])]).await;
    let stop = Arc::new(AtomicBool::new(false));
    let asking: Vec<_> = (0..8)
        .map(|_| {
            let (to, stop) = (rig.http, Arc::clone(&stop));
            tokio::spawn(async move {
                let mut answered = 0;
                while !stop.load(Ordering::SeqCst) {
                    let answer = get(to, "h", "/").await;
                    assert_eq!(answer.code, 200, "{}", answer.text);
                    answered += 1;
                }
                answered
            })
        })
        .collect();
    crate::rig::until(rig.http, ("h", "/"), |answer| answer.text == "leaving").await;
    rig.services(&[("web", None, &[staying.address])]).await;
    for _ in 0..200 {
        assert_eq!(get(rig.http, "h", "/").await.text, "staying");
    }
    stop.store(true, Ordering::SeqCst);
    for task in asking {
        assert!(tokio::time::timeout(SOON, task).await.unwrap().unwrap() > 0);
    }
    rig.end().await;
}

/// Starts a gateway, and a request whose endpoint has sent the head of its response. The endpoint sends the body
/// through the returned socket.
async fn half_answered_request(content_type: &str) -> (Rig, TcpStream, JoinHandle<Answer>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut rig = Rig::start().await;
    rig.objects(&[ingress("a", "web", json!({}))], &[]);
    let address = listener.local_addr().unwrap();
    rig.services(&[("web", None, &[address])]).await;
    let request = tokio::spawn(get(rig.http, "h", "/"));
    let (mut pod, _) = listener.accept().await.unwrap();
    assert!(pod.read(&mut [0; 4096]).await.unwrap() > 0);
    let head =
        format!("HTTP/1.1 200 OK\r\ncontent-type: {content_type}\r\ncontent-length: 4\r\n\r\n");
    pod.write_all(head.as_bytes()).await.unwrap();
    (rig, pod, request)
}

#[tokio::test]
async fn a_removed_pod_is_reported_until_it_has_finished_its_requests() {
    for service in ["web", "other"] {
        let (mut rig, mut pod, request) = half_answered_request("text/plain").await;
        rig.objects(&[ingress("a", service, json!({}))], &[]);
        rig.services(&[]).await;
        assert_eq!(rig.finishing.borrow().len(), 1, "{service}");
        pod.write_all(b"late").await.unwrap();
        assert_eq!(request.await.unwrap().text, "late", "{service}");
        let finished = rig.finishing.wait_for(|pods| pods.is_empty());
        tokio::time::timeout(SOON, finished).await.unwrap().unwrap();
        rig.end().await;
    }
}

#[tokio::test]
async fn a_stream_does_not_keep_its_pod_and_goes_on() {
    let (mut rig, mut pod, request) = half_answered_request("text/event-stream").await;
    rig.services(&[]).await;
    let finished = rig.finishing.wait_for(|pods| pods.is_empty());
    tokio::time::timeout(SOON, finished).await.unwrap().unwrap();
    pod.write_all(b"last").await.unwrap();
    assert_eq!(request.await.unwrap().text, "last");
    rig.end().await;
}

#[tokio::test]
async fn metrics_are_served() {
    let web = Upstream::saying("web").await;
    let mut rig = Rig::start().await;
    rig.objects(&[ingress("a", "web", json!({}))], &[]);
    rig.services(&[("web", None, &[web.address])]).await;
    assert_eq!(get(rig.http, "h", "/").await.code, 200);
    let metrics = get(rig.admin, "h", "/metrics").await.text;
    let line = "skiff_gateway_requests_total{ingress=\"d/a\",host=\"*\",path=\"/\",\
        kind=\"Prefix\",service=\"d/web:80\",version=\"stable\",code=\"2xx\"} 1";
    assert!(metrics.contains(line), "{metrics}");
    let status = get(rig.admin, "h", "/status").await.text;
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["routes"][0]["requests"], 1);
    assert_eq!(status["upstreams"][0]["endpoints"][0]["ejected"], false);
    rig.end().await;
}

#[tokio::test]
async fn a_request_that_hangs_until_its_client_leaves_has_failed() {
    let silent = Upstream::start(|_| std::future::pending::<Response<crate::rig::Body>>());
    let silent = silent.await;
    let mut rig = Rig::start().await;
    rig.objects(&[ingress("a", "web", json!({}))], &[]);
    rig.services(&[("web", None, &[silent.address])]).await;
    let address = rig.http;
    let leave = async |accept: &str| {
        let mut client = TcpStream::connect(address).await.unwrap();
        let request = format!("GET / HTTP/1.1\r\nhost: h\r\naccept: {accept}\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let patience = Duration::from_secs(3);
        assert!(tokio::time::timeout(patience, client.read_u8()).await.is_err());
    };
    leave("text/event-stream").await;
    leave("*/*").await;
    let mut found = Vec::new();
    for _ in 0..2 {
        found = failures(&mut rig).await;
    }
    assert_eq!(found, [("web".to_owned(), 1, RouteFault::Timeout)]);
    rig.end().await;
}

#[tokio::test]
async fn a_redirect_is_a_failure_only_if_it_leads_to_the_requested_address() {
    let redirecting = Upstream::start(|_| async {
        let response = Response::builder().status(301).header("location", "http://h/here");
        response.body(full("")).unwrap()
    });
    let redirecting = redirecting.await;
    let looping = vec![("web".to_owned(), 1, RouteFault::Status(301))];
    for (path, expected) in [("/here", looping), ("/elsewhere", Vec::new())] {
        let mut rig = Rig::start().await;
        rig.objects(&[ingress("a", "web", json!({}))], &[]);
        rig.services(&[("web", None, &[redirecting.address])]).await;
        assert_eq!(get(rig.http, "h", path).await.code, 301);
        assert_eq!(failures(&mut rig).await, expected, "{path}");
        rig.end().await;
    }
}

/// The failing routes in the next report: their Service, failures and last fault.
async fn failures(rig: &mut Rig) -> Vec<(String, u32, RouteFault)> {
    rig.reports.mark_unchanged();
    rig.reports.changed().await.unwrap();
    rig.reports
        .borrow()
        .failures
        .clone()
        .into_iter()
        .map(|of| (of.service, of.failures, of.last))
        .collect()
}

#[tokio::test]
async fn failures_are_reported_until_the_route_or_its_endpoints_change() {
    let (closing, task) = hangs_up(Arc::default()).await;
    let dead = nobody().await;
    let mut rig = Rig::start().await;
    let route = ingress("a", "web", json!({}));
    rig.objects(std::slice::from_ref(&route), &[]);
    for (endpoints, fault) in [
        (vec![], RouteFault::NoEndpoint),
        (vec![closing], RouteFault::Protocol),
        (vec![dead], RouteFault::Connect),
    ] {
        rig.services(&[("web", None, &endpoints)]).await;
        assert!(get(rig.http, "h", "/").await.code >= 500);
        rig.objects(&[route.clone(), ingress("b", "other", json!({}))], &[]);
        rig.services(&[("web", None, &endpoints)]).await;
        assert_eq!(failures(&mut rig).await, [("web".to_owned(), 1, fault)]);
    }
    rig.objects(&[ingress("a", "web", json!({"gateway.skiff.io/retries": "1"}))], &[]);
    rig.services(&[("web", None, &[dead])]).await;
    assert_eq!(failures(&mut rig).await, []);
    task.abort();
    rig.end().await;
}
