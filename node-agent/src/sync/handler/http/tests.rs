//! Tests of HTTP GET probes and their redirects, against an in-process server.

use std::convert::Infallible;
use std::net::IpAddr;

use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::runtime::ContainerId;
use crate::runtime::simulated::{Images, SimRuntime};

/// The test server's response to a request: the status code and the redirect location.
fn reply(request: &Request<Incoming>, port: u16) -> (u16, String) {
    let host = request.headers()["host"].to_str().unwrap();
    match request.uri().path() {
        "/ok" => (200, String::new()),
        "/mine" if host == "shop.example" => (200, String::new()),
        "/to-ok" => (302, "/ok".into()),
        "/to-bad" => (301, "bad?x=1".into()),
        "/to-mine" => (307, "/mine".into()),
        "/by-address" => (302, format!("http://127.0.0.1:{port}/ok")),
        "/to-mine-by-address" => (302, format!("http://127.0.0.1:{port}/mine")),
        "/away" => (302, "http://login.example/".into()),
        "/nowhere" => (302, String::new()),
        "/circle" => (302, "/circle".into()),
        _ => (500, String::new()),
    }
}

async fn server() -> (u16, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let answer = move |request: Request<Incoming>| async move {
        let (status, location) = reply(&request, port);
        let mut answer = Response::builder().status(status);
        if !location.is_empty() {
            answer = answer.header(LOCATION, location);
        }
        Ok::<_, Infallible>(answer.body(Full::new(Bytes::from("hi"))).unwrap())
    };
    let serve = async move {
        while let Ok((stream, _)) = listener.accept().await {
            let connection =
                Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer));
            tokio::spawn(async move { drop(connection.await) });
        }
    };
    (port, AbortOnDropHandle::new(tokio::spawn(serve)))
}

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "one table")]
async fn redirects_are_followed_on_the_same_host() {
    let (port, _server) = server().await;
    let info = Arc::new(SimRuntime::machine(1, 1));
    let target = HandlerTarget {
        runtime: Arc::new(SimRuntime::new("n1", info, Images::All, Default::default)),
        id: ContainerId("c".into()),
        ip: Some(IpAddr::from([127, 0, 0, 1])),
    };
    let ends = "Probe terminated redirects, at 302 Found";
    let cases = [
        ("an answer", "/ok", SuccessCriterion::Healthy, "good"),
        ("a failure", "/bad", SuccessCriterion::Healthy, "HTTP probe failed with statuscode: 500"),
        ("a hook that is refused has been told", "/bad", SuccessCriterion::Any, "good"),
        ("a redirect to success", "/to-ok", SuccessCriterion::Healthy, "good"),
        (
            "a redirect to a failure",
            "/to-bad",
            SuccessCriterion::Healthy,
            "HTTP probe failed with statuscode: 500",
        ),
        ("one that names the same host", "/by-address", SuccessCriterion::Healthy, "good"),
        (
            "a redirect keeps the name that was asked for",
            "/to-mine",
            SuccessCriterion::Healthy,
            "good",
        ),
        (
            "unless it gives another",
            "/to-mine-by-address",
            SuccessCriterion::Healthy,
            "HTTP probe failed with statuscode: 500",
        ),
        ("one to another host", "/away", SuccessCriterion::Healthy, ends),
        ("one to nowhere", "/nowhere", SuccessCriterion::Healthy, ends),
    ];
    for (name, path, wanted, expected) in cases {
        let get = Get {
            tls: false,
            host: None,
            port,
            path: path.into(),
            headers: vec![("Host".into(), "shop.example".into())],
            success: wanted,
        };
        let found = match get.run(&target).await {
            Ok(HandlerSuccess::Good) => "good".into(),
            Ok(HandlerSuccess::Warning(words)) => words,
            Err(error) => error.to_string(),
        };
        assert_eq!(found, expected, "{name}");
    }
    let circle = Get {
        tls: false,
        host: None,
        port,
        path: "/circle".into(),
        headers: Vec::new(),
        success: SuccessCriterion::Healthy,
    };
    let found = circle.run(&target).await.unwrap_err().to_string();
    assert!(found.ends_with("stopped after 10 redirects"), "{found}");
}
