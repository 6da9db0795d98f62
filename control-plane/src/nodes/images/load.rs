//! Sends a request's body to the agents of the named nodes, or of all ready nodes: a blob, the record of an image to
//! assemble, or a whole `docker save` archive. The server stores nothing: chunks are relayed as they arrive, at the speed
//! of the slowest node. The response is a [`Deliveries`].

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State as Shared};
use axum::response::Response;
use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt as _, stream};
use http::request::Parts;
use skiff_api::image::record::{BYTES_MAX, Deliveries, Delivery, MARK_PREFIX, Outcome};
use skiff_api::{Key, Kind, Reason, Status, protocol};
use skiff_engine::{State, policy::images::platform};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{authorize, copies};
use crate::http::response::{Refused, bad_request, ok, refuse, retry_after, warn};
use crate::http::{failure::ErrorResponse, handler::Handler, query::Query};
use crate::identity::auth::Identity;
use crate::nodes::{refusal, volumes::transfer::Transfer};

/// Maximum number of concurrent uploads. Each buffers a few chunks per node.
const LOADS_MAX: usize = 16;
/// `Retry-After` for a rejected upload.
const RETRY_SECONDS: u32 = 10;
/// Number of chunks buffered per node.
const PIECES: usize = 8;
/// Idle timeout for the uploading client and for each receiving node.
const STALL: Duration = Duration::from_secs(60);
/// Beyond [`STALL`], a node may take this many times as long as the fastest one.
const SLOWDOWN_MAX: u32 = 5;

/// Shared state of the upload routes.
struct ImageLoader {
    cluster: Transfer,
    /// Handles a request on the leader.
    leader: Handler,
    slots: Semaphore,
}

/// The upload routes. Their request bodies can be of any size, so they must not be behind middleware that buffers them.
pub(crate) fn router(cluster: Transfer, leader: Handler) -> Router {
    let slots = Semaphore::new(LOADS_MAX);
    Router::new()
        .route(protocol::IMAGES, post(reply))
        .route(protocol::IMAGE_BLOBS, post(reply))
        .route(protocol::IMAGE_INSTALL, post(reply))
        .with_state(Arc::new(ImageLoader { cluster, leader, slots }))
}

async fn reply(
    Shared(loader): Shared<Arc<ImageLoader>>,
    Extension(who): Extension<Identity>,
    request: Request,
) -> Result<Response, ErrorResponse> {
    let (parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query())?;
    let store = &loader.cluster.store;
    authorize(store, &who, query.get("node")).await?;
    for node in query.all("node") {
        authorize(store, &who, Some(node)).await?;
    }
    let path = match parts.uri.path() {
        protocol::IMAGE_BLOBS => {
            let size = query.number("size")?.unwrap_or_default();
            format!("/images/blobs/{}/{size}", copies::digest(&query)?)
        }
        protocol::IMAGE_INSTALL => "/images/install".to_owned(),
        _ => "/images".to_owned(),
    };
    let deliveries = loader.load(&query, &path, body).await?;
    let mut response = ok(&deliveries);
    if parts.uri.path() == protocol::IMAGES {
        tracing::info!(user = &*who.user, "sent an image archive to nodes");
        let warnings = loader.record_all(&who, &parts, &deliveries).await?;
        warn(response.headers_mut(), &warnings);
    }
    Ok(response)
}

/// A chunk of the archive, sent to one node's delivery task.
#[derive(Clone)]
enum Piece {
    Data(Bytes),
    /// The archive is complete. A channel that closes without this marker means an aborted upload.
    End,
}

/// The events from which the deadlines of deliveries count.
#[derive(Default)]
struct Milestones {
    sent: CancellationToken,
    first_success: CancellationToken,
}

impl Milestones {
    async fn overdue(&self) {
        self.sent.cancelled().await;
        let began = Instant::now();
        if timeout(copies::WORK_TIMEOUT, self.first_success.cancelled()).await.is_ok() {
            sleep(STALL + began.elapsed() * SLOWDOWN_MAX).await;
        }
    }
}

impl ImageLoader {
    async fn load(&self, query: &Query, path: &str, body: Body) -> Result<Deliveries, Refused> {
        let _slot = self.slots.try_acquire().map_err(|_| {
            let message = "too many image uploads are in progress";
            retry_after(Reason::TooManyRequests, message, RETRY_SECONDS)
        })?;
        let (targets, skipped) = targets(&self.cluster.store.state(), query)?;
        let milestones = Milestones::default();
        let (pipes, deliveries): (Vec<_>, Vec<_>) = targets
            .into_iter()
            .map(|node| {
                let (pipe, pieces) = mpsc::channel(PIECES);
                (pipe, self.deliver(node, path, pieces, &milestones))
            })
            .unzip();
        let pass_on = async {
            let passed = relay(body.into_data_stream(), pipes).await;
            milestones.sent.cancel();
            passed
        };
        // If the upload fails, the requests to the agents are aborted too.
        let (_, nodes) = tokio::try_join!(pass_on, async { Ok(join_all(deliveries).await) })?;
        Ok(Deliveries { nodes, skipped })
    }

    async fn deliver(
        &self,
        node: String,
        path: &str,
        pieces: mpsc::Receiver<Piece>,
        milestones: &Milestones,
    ) -> Delivery {
        let sending = copies::send(&self.cluster.nodes, &node, path, frames(pieces).boxed());
        let response = tokio::select! {
            response = sending => response.map_err(|status| status.message),
            () = milestones.overdue() => Err("the node did not finish in time".to_owned()),
        };
        let outcome = response
            .and_then(|body| serde_json::from_slice(&body).map_err(|error| error.to_string()));
        if outcome.is_ok() {
            milestones.first_success.cancel();
        }
        Delivery { node, outcome: outcome.unwrap_or_else(Outcome::Error) }
    }

    /// Records the images of an archive that only Docker has read, and returns warnings. Fails if pods would keep using an earlier image.
    async fn record_all(
        &self,
        who: &Identity,
        request: &Parts,
        deliveries: &Deliveries,
    ) -> Result<Vec<String>, Status> {
        let mut holders: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let mut loaded = 0;
        for Delivery { node, outcome } in &deliveries.nodes {
            if let Outcome::Images(names) = outcome {
                loaded += 1;
                for name in names.iter().collect::<std::collections::BTreeSet<_>>() {
                    holders.entry(name).or_default().push(node);
                }
            }
        }
        // One node must not be able to add a name.
        holders.retain(|name, nodes| {
            nodes.len() == loaded && !name.starts_with("sha256:") && !name.starts_with(MARK_PREFIX)
        });
        let mut warnings = Vec::new();
        for (name, nodes) in holders {
            let Err(status) = self.record(who, request, name, &nodes).await else {
                continue;
            };
            if super::named(&self.cluster.store.state(), name).next().is_some() {
                let message = format!(
                    "pods keep using the cluster's earlier image {name}: {}",
                    status.message
                );
                return Err(Status { message, ..status });
            }
            warnings.push(format!(
                "{name} is not recorded, so other nodes cannot fetch it: {}",
                status.message
            ));
        }
        Ok(warnings)
    }

    async fn record(
        &self,
        who: &Identity,
        request: &Parts,
        name: &str,
        nodes: &[&str],
    ) -> Result<(), Status> {
        authorize(&self.cluster.store, who, None).await?;
        let record = copies::capture(&self.cluster.nodes, nodes, name).await?;
        let record =
            record.ok_or_else(|| *bad_request("the nodes have loaded different images"))?;
        let mut parts = request.clone();
        parts.uri = http::Uri::from_static(protocol::IMAGE_RECORDS);
        parts.headers.remove(http::header::CONTENT_LENGTH);
        let body = serde_json::json!(record).to_string();
        let response = self.leader.handle(Request::from_parts(parts, body.into())).await;
        if !response.status().is_success() {
            return Err(refusal(response).await);
        }
        Ok(())
    }
}

/// The nodes to load and those to skip: the named nodes, or, if none is named, the ready nodes of the platform and its
/// others.
fn targets(state: &State, query: &Query) -> Result<(Vec<String>, Vec<String>), Refused> {
    let mut targets: Vec<String> = query.all("node").map(str::to_owned).collect();
    targets.sort();
    targets.dedup();
    for name in &targets {
        if state.get(&Key::cluster(Kind::Node, name)).is_none() {
            return Err(Status::not_found(Kind::Node, name).into());
        }
    }
    let mut skipped = Vec::new();
    if targets.is_empty() {
        let fits = |node: &&skiff_api::Object| {
            platform(node).zip(query.get("platform")).is_none_or(|(own, wanted)| own == wanted)
        };
        for node in state.list(Kind::Node, None).filter(fits) {
            let is_ready = node.node().is_some_and(|view| view.ready);
            let list = if is_ready { &mut targets } else { &mut skipped };
            list.push(node.key().name.to_string());
        }
    }
    if targets.is_empty() {
        return Err(refuse(Reason::ServiceUnavailable, "cannot load the image: no node is ready"));
    }
    Ok((targets, skipped))
}

/// Turns the archive's chunks into the body of a request to an agent. The stream ends with an error if the client's
/// upload is aborted.
fn frames(pieces: mpsc::Receiver<Piece>) -> impl Stream<Item = io::Result<Bytes>> + Send {
    stream::unfold(Some(pieces), async |pieces| {
        let mut pieces = pieces?;
        match pieces.recv().await {
            Some(Piece::Data(data)) => Some((Ok(data), Some(pieces))),
            Some(Piece::End) => None,
            None => Some((Err(io::ErrorKind::UnexpectedEof.into()), None)),
        }
    })
}

/// Relays the archive to all nodes that keep accepting it.
async fn relay<E: std::fmt::Display>(
    mut archive: impl Stream<Item = Result<Bytes, E>> + Unpin,
    mut pipes: Vec<mpsc::Sender<Piece>>,
) -> Result<(), Refused> {
    let mut remaining = BYTES_MAX;
    while !pipes.is_empty() {
        let next = timeout(STALL, archive.next()).await.map_err(|_| {
            let message = format!("the image upload stalled for {STALL:?}");
            refuse(Reason::Timeout, message)
        })?;
        let Some(data) = next else {
            broadcast(&mut pipes, &Piece::End).await;
            return Ok(());
        };
        let data = data.map_err(|error| {
            let message = format!("the image upload was interrupted: {error}");
            bad_request(message)
        })?;
        let left = remaining.checked_sub(data.len() as u64).ok_or_else(|| {
            let message = format!("the image is larger than {} GiB", BYTES_MAX >> 30);
            refuse(Reason::RequestEntityTooLarge, message)
        });
        remaining = left?;
        broadcast(&mut pipes, &Piece::Data(data)).await;
    }
    Ok(())
}

/// Sends a chunk to all nodes, and drops those that do not accept it in time.
async fn broadcast(pipes: &mut Vec<mpsc::Sender<Piece>>, piece: &Piece) {
    let handed = pipes.iter().map(|pipe| timeout(STALL, pipe.send(piece.clone())));
    let mut taken = join_all(handed).await.into_iter();
    pipes.retain(|_| matches!(taken.next(), Some(Ok(Ok(())))));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(pieces: &[&'static str]) -> impl Stream<Item = Result<Bytes, io::Error>> + Unpin {
        let pieces: Vec<_> = pieces
            .iter()
            .map(|piece| match *piece {
                "!" => Err(io::ErrorKind::ConnectionReset.into()),
                text => Ok(Bytes::from(text)),
            })
            .collect();
        stream::iter(pieces)
    }

    /// Collects the archive data that one node receives. Also returns whether the stream ended without an error.
    async fn received(pieces: mpsc::Receiver<Piece>) -> (String, bool) {
        let frames: Vec<_> = frames(pieces).collect().await;
        let is_whole = frames.iter().all(Result::is_ok);
        let data = frames.into_iter().flatten();
        let text = data.map(|data| String::from_utf8(data.to_vec()).unwrap());
        (text.collect(), is_whole)
    }

    #[tokio::test(start_paused = true)]
    async fn every_node_gets_the_whole_archive_or_an_error() {
        let cases: [(&str, &[&'static str], &str, bool); 3] = [
            ("whole", &["a", "b", "c"], "abc", true),
            ("empty", &[], "", true),
            ("broken off", &["a", "!", "c"], "a", false),
        ];
        for (name, pieces, text, is_whole) in cases {
            let (first, at_first) = mpsc::channel(PIECES);
            let (second, at_second) = mpsc::channel(PIECES);
            // This channel is never read, so the relay drops this node.
            let (stuck, _held) = mpsc::channel(1);
            let passed = relay(archive(pieces), vec![first, second, stuck]).await;
            assert_eq!(passed.is_ok(), is_whole, "{name}");
            for node in [at_first, at_second] {
                assert_eq!(received(node).await, (text.to_owned(), is_whole), "{name}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_sender_times_out() {
        let (pipe, _pieces) = mpsc::channel(PIECES);
        let silent = stream::pending::<Result<Bytes, io::Error>>();
        let refused = relay(silent, vec![pipe]).await.unwrap_err();
        assert_eq!(refused.message, "the image upload stalled for 60s");
    }
}
