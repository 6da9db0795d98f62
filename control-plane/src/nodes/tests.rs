use std::future::pending;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::sync::mpsc;

use super::*;

/// Runs a fake agent on `stream`. It sends each heartbeat that is written to the returned channel, and responds to
/// other requests with their path.
pub(crate) fn agent(
    stream: tokio::io::DuplexStream,
    id: &'static str,
) -> mpsc::Sender<&'static str> {
    let (beats, received) = mpsc::channel::<&'static str>(8);
    let received = Arc::new(Mutex::new(Some(received)));
    let service = service_fn(move |request: Request<Incoming>| {
        let received = received.clone();
        async move {
            let path = request.uri().path().to_owned();
            let taken = received.lock().unwrap().take().filter(|_| path == "/heartbeats");
            let body = match taken {
                Some(received) => {
                    let lines = futures_util::stream::unfold(received, |mut lines| async {
                        let line = lines.recv().await?;
                        Some((Ok::<_, hyper::Error>(Frame::data(Bytes::from(line))), lines))
                    });
                    BodyExt::boxed(StreamBody::new(lines))
                }
                None if path == "/endless" => {
                    let more =
                        || Ok::<_, hyper::Error>(Frame::data(Bytes::from(vec![0; 16 << 10])));
                    let body = futures_util::stream::repeat_with(more);
                    BodyExt::boxed(StreamBody::new(body))
                }
                None => Full::new(Bytes::from(path)).map_err(|never| match never {}).boxed(),
            };
            Ok::<_, hyper::Error>(Response::new(body))
        }
    });
    tokio::spawn(async move {
        hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .max_concurrent_streams(None)
            .serve_connection(TokioIo::new(stream), service)
            .await
    });
    let first = match id {
        "a" => "{\"agentId\":\"a\",\"seq\":1}\n",
        _ => "{\"agentId\":\"b\",\"seq\":1}\n",
    };
    beats.try_send(first).unwrap();
    beats
}

async fn until(mut fact: impl FnMut() -> bool) {
    while !fact() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn an_agent_sends_heartbeats_and_answers_requests() {
    let nodes = Nodes::default();
    let (server, client) = tokio::io::duplex(1 << 16);
    let _beats = agent(client, "a");
    let serving = tokio::spawn({
        let nodes = nodes.clone();
        async move { nodes.serve("n1", server, pending()).await }
    });
    until(|| nodes.heartbeats().without_heartbeat.contains_key("n1")).await;
    let answer = nodes.get("n1", Caller::Client("u"), "/pods/d/p/u/log").await.unwrap();
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(body, "/pods/d/p/u/log");
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
    let node = Object::from_value(node).unwrap();
    let state = State::restore(Revision(1), [node]);
    assert_eq!(nodes.leases(&state).len(), 1);
    assert!(nodes.leases(&State::default()).is_empty(), "it was removed");
    serving.abort();
    assert!(serving.await.unwrap_err().is_cancelled());
}

#[tokio::test]
async fn unread_log_streams_do_not_block_heartbeats() {
    let nodes = Nodes::default();
    let (server, client) = tokio::io::duplex(1 << 16);
    let beats = agent(client, "a");
    let serving = tokio::spawn({
        let nodes = nodes.clone();
        async move { nodes.serve("n1", server, pending()).await }
    });
    until(|| nodes.heartbeats().without_heartbeat.contains_key("n1")).await;
    let mut unread = Vec::new();
    for user in 0..slots::CLIENTS_MAX {
        let mut answer =
            nodes.get("n1", Caller::Client(&user.to_string()), "/endless").await.unwrap();
        answer.body_mut().frame().await.unwrap().unwrap();
        unread.push(answer);
        // On a busy machine this loop outlasts the timeout for heartbeats.
        beats.send("{\"agentId\":\"a\"}\n").await.unwrap();
    }
    assert_eq!(nodes.get("n1", Caller::Client("u"), "/").await.unwrap_err().code, 429);
    unread.pop();
    nodes.get("n1", Caller::Client("u"), "/").await.unwrap();
    let mut news = nodes.subscribe_applied();
    for beat in ["{\"agentId\":\"a\",\"applied\":7}\n", "{\"agentId\":\"a\",\"applied\":8}\n"] {
        beats.send(beat).await.unwrap();
        let heard = tokio::time::timeout(Duration::from_secs(5), news.changed()).await;
        heard.unwrap().unwrap();
    }
    serving.abort();
}

#[tokio::test]
async fn a_second_agent_cannot_speak_for_a_live_node() {
    let nodes = Nodes::default();
    let (server, client) = tokio::io::duplex(1 << 16);
    let _beats = agent(client, "a");
    let first = tokio::spawn({
        let nodes = nodes.clone();
        async move { nodes.serve("n1", server, pending()).await }
    });
    until(|| nodes.heartbeats().without_heartbeat.contains_key("n1")).await;
    let (server, client) = tokio::io::duplex(1 << 16);
    let _beats = agent(client, "b");
    let refused = nodes.serve("n1", server, pending()).await;
    assert!(matches!(refused, Err(TunnelError::Taken)), "{refused:?}");
    first.abort();
}

#[tokio::test]
async fn garbage_and_absent_agents_are_told_apart() {
    let nodes = Nodes::default();
    let (server, client) = tokio::io::duplex(1 << 16);
    let beats = agent(client, "a");
    beats.try_send("hello\n").unwrap();
    let garbled = nodes.serve("n1", server, pending()).await;
    assert!(matches!(garbled, Err(TunnelError::Garbled)), "{garbled:?}");
    let status = nodes.get("n1", Caller::Client("u"), "/").await.unwrap_err();
    assert_eq!(status.code, 503);
    assert!(status.message.contains("not connected"), "{}", status.message);
}

#[tokio::test]
async fn the_endpoint_revision_of_each_node_is_tracked() {
    let nodes = Nodes::default();
    let (server, client) = tokio::io::duplex(1 << 16);
    let beats = agent(client, "a");
    let serving = tokio::spawn({
        let nodes = nodes.clone();
        async move { nodes.serve("n1", server, pending()).await }
    });
    until(|| nodes.heartbeats().without_heartbeat.contains_key("n1")).await;
    assert!(nodes.lagging(Revision(9)).is_empty(), "it sends to nobody");
    let mut news = nodes.subscribe_applied();
    beats.try_send("{\"agentId\":\"a\",\"applied\":7}\n").unwrap();
    news.changed().await.unwrap();
    assert!(nodes.lagging(Revision(7)).is_empty());
    assert_eq!(nodes.lagging(Revision(9)), ["n1"]);
    beats.try_send("{\"agentId\":\"a\",\"seq\":1}\n").unwrap();
    beats.try_send("{\"agentId\":\"a\",\"applied\":9}\n").unwrap();
    news.changed().await.unwrap();
    assert!(nodes.lagging(Revision(9)).is_empty(), "the line without it changed nothing");
    serving.abort();
}

/// An agent also connects through its configured address while some server is unreachable.
#[tokio::test]
async fn closing_a_second_connection_interrupts_no_request() {
    let nodes = Nodes::default();
    let mut news = nodes.subscribe_applied();
    let mut connect = async |beat| {
        let (server, client) = tokio::io::duplex(1 << 16);
        let beats = agent(client, "a");
        beats.try_send(beat).unwrap();
        let nodes = nodes.clone();
        let serving = tokio::spawn(async move { nodes.serve("n1", server, pending()).await });
        news.changed().await.unwrap();
        (beats, serving)
    };
    let _first = connect("{\"agentId\":\"a\",\"applied\":1}\n").await;
    let (second, serving) = connect("{\"agentId\":\"a\",\"applied\":2}\n").await;
    let mut log = nodes.get("n1", Caller::Server, "/endless").await.unwrap();
    drop(second);
    serving.await.unwrap().unwrap();
    nodes.get("n1", Caller::Server, "/").await.unwrap();
    // This is more than the server can have buffered.
    for _ in 0..100 {
        log.body_mut().frame().await.unwrap().unwrap();
    }
}
