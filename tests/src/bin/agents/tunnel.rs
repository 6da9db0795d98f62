//! An agent's reverse connection to one server: heartbeats, and answers to the server's periodic requests.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::{Body, Frame, Incoming};
use hyper::server::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use skiff_tests::api::Identity;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::client::Backoff;
use crate::node::Agent;

pub(crate) async fn maintain(agent: Arc<Agent>, server: Identity) {
    let mut backoff = Backoff::default();
    loop {
        if let Ok(stream) = server.dial(&["skiff-agent/1"]).await {
            let service =
                hyper::service::service_fn(|request| respond(Arc::clone(&agent), request));
            let connection = Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .keep_alive_interval(Duration::from_secs(15))
                .keep_alive_timeout(Duration::from_secs(10))
                .serve_connection(TokioIo::new(stream), service);
            drop(connection.await);
            agent.servers_changed.notify_one();
            backoff = Backoff::default();
        }
        backoff.wait().await;
    }
}

async fn respond(
    agent: Arc<Agent>,
    request: Request<Incoming>,
) -> hyper::Result<Response<Either<Heartbeats, Full<Bytes>>>> {
    const DISK: &str = r#"{"totalBytes":100000000000,"freeBytes":80000000000}"#;
    let (request, body) = request.into_parts();
    body.collect().await?;
    let mut response = Response::new(String::new());
    match request.uri.path() {
        "/heartbeats" => {
            let mut ticker = tokio::time::interval(Duration::from_secs(1));
            ticker.set_missed_tick_behavior(MissedTickBehavior::Skip);
            let began = Instant::now();
            return Ok(Response::new(Either::Left(Heartbeats { agent, ticker, began })));
        }
        "/welcome" => agent.welcomed.notify_one(),
        "/news" => agent.servers_changed.notify_one(),
        "/usage" => *response.body_mut() = agent.usage(),
        "/disks" => *response.body_mut() = format!(r#"{{"data":{DISK},"docker":{DISK}}}"#),
        "/volumes" => {
            *response.body_mut() = format!(r#"{{"directories":{{}},"images":{{}},"disk":{DISK}}}"#)
        }
        _ => *response.status_mut() = StatusCode::NOT_FOUND,
    }
    Ok(response.map(|text| Either::Right(text.into())))
}

struct Heartbeats {
    agent: Arc<Agent>,
    ticker: Interval,
    began: Instant,
}

impl Body for Heartbeats {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        ready!(self.ticker.poll_tick(context));
        let (id, sent) = (&self.agent.name, self.began.elapsed().as_millis());
        let line =
            format!("{{\"agentId\":\"{id}\",\"seq\":{},\"sentMillis\":{sent}}}\n", sent / 1000);
        Poll::Ready(Some(Ok(Frame::data(line.into()))))
    }
}
