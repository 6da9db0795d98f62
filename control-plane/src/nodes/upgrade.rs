//! The routes with which `skiff upgrade` reaches every server and agent: it reads their state, copies a binary to them,
//! and restarts one of them. Any server relays these requests. The command decides the order, not this module.
//! `skiff node reboot` reads the same state, and has its route here.

mod own;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::{get, post};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use skiff_api::{Key, Kind, Reason, Status, protocol};
use skiff_objects::{Node, Parse as _};
use skiff_upgrade::wire::{Description, Process, Report, View};
use skiff_upgrade::{Role, build, elf, versions::Foreign};
use skiff_util::{Chain, layout};
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

use super::{Caller, Nodes, refusal};
use crate::cluster::members::{self, Member};
use crate::cluster::{Cluster, request::ServerRequestError, upgrade};
use crate::http::{failure::ErrorResponse, query::Query, response::ok};

pub(crate) use own::end_trial;

/// Time limit for a process to report its state.
const REPORT_MAX: Duration = Duration::from_secs(5);
/// Size limit of an agent's response.
const REPORT_BYTES_MAX: usize = 16 << 10;
/// Number of processes that are asked for their state at once.
const REPORTS_AT_ONCE: usize = 64;
/// Time limit for copying the binary to one process: enough for 45 MB at 1 Mbit/s.
const COPY_MAX: Duration = Duration::from_secs(600);
/// Number of concurrent copies. They share this server's link with Raft.
const COPIES_AT_ONCE: usize = 4;
/// Size of each read from the binary.
const CHUNK_BYTES: usize = 64 << 10;
/// Time limit for an agent to check a binary and start its supervisor, or to start a reboot.
const START_MAX: Duration = Duration::from_secs(30);

/// The paths that must be served by the server that receives them, and without buffering their bodies.
pub(crate) const UNBUFFERED: [&str; 3] =
    [protocol::UPGRADE_PROCESSES, protocol::SERVER_UPGRADE, protocol::NODE_REBOOT];

#[derive(Clone)]
struct Relay {
    cluster: Cluster,
    nodes: Nodes,
}

/// The routes at the [`UNBUFFERED`] paths.
pub(crate) fn router(cluster: Cluster, nodes: Nodes) -> Router {
    let own = get(own::state).put(own::put).post(own::post);
    let own = own.with_state(cluster.store().clone());
    let relayed = post(switch).get(view).put(distribute);
    Router::new()
        .route(protocol::UPGRADE_PROCESSES, relayed)
        .route(protocol::SERVER_UPGRADE, own)
        .route(protocol::NODE_REBOOT, post(reboot))
        .with_state(Relay { cluster, nodes })
}

/// A process of the cluster.
#[derive(Clone)]
enum ClusterProcess {
    Server(Member),
    Agent(String),
}

impl ClusterProcess {
    fn id(&self) -> String {
        match self {
            Self::Server(member) => format!("{}/{}", Role::Server, member.name),
            Self::Agent(node) => format!("{}/{node}", Role::Agent),
        }
    }
}

/// Reports the state of the processes that the parameters `process` name, or of all.
async fn view(
    Shared(relay): Shared<Relay>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = parse(query.as_deref())?;
    // Without a quorum the local state must do, so that the command can say which servers are missing.
    own::is_ready(relay.cluster.store()).await;
    let targets = stream::iter(relay.targets(&query));
    let processes = targets.map(|target| relay.process(target));
    Ok(ok(&View {
        processes: processes.buffered(REPORTS_AT_ONCE).collect().await,
        pending: upgrade::pending(&relay.cluster.store().state()),
    }))
}

/// Receives the binary in the body, and copies it to the processes that the parameters `process` name. Responds with its
/// version, and with the error of each process that did not accept it. If the parameter `architecture` is not this
/// server's, only those processes can tell the version.
async fn distribute(
    Shared(relay): Shared<Relay>,
    RawQuery(query): RawQuery,
    body: Body,
) -> Result<Response, ErrorResponse> {
    let query = parse(query.as_deref())?;
    let sha256 = query.get("sha256").unwrap_or_default();
    let is_foreign = |given: &str| elf::own_architecture().is_ok_and(|own| own != given);
    let mut version = None;
    let mut foreign = None;
    if query.get("architecture").is_some_and(is_foreign) {
        foreign = Some(own::receive_foreign(sha256, body).await?);
    } else {
        let description = own::receive(relay.cluster.store(), sha256, body).await?;
        version = Some(description.version);
    }
    let installed = || layout::binary(build::id_of(sha256).unwrap_or_default());
    let file = foreign.as_ref().map_or_else(installed, Foreign::path);
    let is_server = |target: &ClusterProcess| matches!(target, ClusterProcess::Server(_));
    let (servers, agents): (Vec<_>, Vec<_>) =
        relay.targets(&query).into_iter().partition(is_server);
    let mut errors = BTreeMap::new();
    // Servers go first, so that an agent on a server's machine finds the binary there.
    for targets in [servers, agents] {
        let source = ReceivedBinary { file: &file, sha256, is_described: version.is_some() };
        let copies = stream::iter(targets).map(|target| relay.copy(target, source));
        let copied: Vec<_> = copies.buffer_unordered(COPIES_AT_ONCE).collect().await;
        for (id, outcome) in copied {
            match outcome {
                Ok(told) => version = version.or(told),
                Err(status) => drop(errors.insert(id, status.message)),
            }
        }
    }
    Ok(ok(&json!({"version": version.unwrap_or_default(), "errors": errors})))
}

/// A binary that this server has received.
#[derive(Clone, Copy)]
struct ReceivedBinary<'a> {
    file: &'a Path,
    sha256: &'a str,
    /// Whether its version is known. If not, it is also sent to a machine that has it, which responds with the version.
    is_described: bool,
}

/// Starts the switch of the process `process` to the binary `build`. A 400 means that the process refused.
async fn switch(
    Shared(relay): Shared<Relay>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = parse(query.as_deref())?;
    let id = query.get("build").filter(|id| build::is_id(id));
    let targets = relay.targets(&query);
    let (Some(id), Some(_), [target]) = (id, query.get("process"), targets.as_slice()) else {
        let why = "expected a build id and one existing process";
        return Err(Status::failure(Reason::BadRequest, why).into());
    };
    match target {
        ClusterProcess::Server(member) => {
            let path = format!("{}?build={id}", protocol::SERVER_UPGRADE);
            let request = relay.cluster.server_request(&member.address, &path);
            request.post::<Value>(&json!({})).await.map_err(status)?;
        }
        ClusterProcess::Agent(node) => {
            let path = format!("/upgrade/switch/{id}");
            relay.post(node, &path, stream::empty(), START_MAX).await?;
        }
    }
    Ok(ok(&json!({})))
}

/// Has the agent of the node `node` end the boot `bootID`. A 400 means that the agent refused.
async fn reboot(
    Shared(relay): Shared<Relay>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = parse(query.as_deref())?;
    let boot_id = query.get("bootID").unwrap_or_default();
    let is_id = !boot_id.is_empty() && boot_id.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    let Some(node) = query.get("node").filter(|_| is_id) else {
        return Err(Status::failure(Reason::BadRequest, "expected a node and its boot ID").into());
    };
    let path = format!("/upgrade/reboot/{boot_id}");
    relay.post(node, &path, stream::empty(), START_MAX).await?;
    Ok(ok(&json!({})))
}

impl Relay {
    /// The processes that the parameters `process` name, or all if there is no such parameter.
    fn targets(&self, query: &Query) -> Vec<ClusterProcess> {
        let state = self.cluster.store().state();
        let servers = members::of(&state).into_values().map(ClusterProcess::Server);
        let nodes = state.list(Kind::Node, None);
        let agents = nodes.map(|node| ClusterProcess::Agent(node.key().name.to_string()));
        let named: Vec<&str> = query.all("process").collect();
        let is_named =
            |target: &ClusterProcess| named.is_empty() || named.contains(&target.id().as_str());
        servers.chain(agents).filter(is_named).collect()
    }

    async fn process(&self, target: ClusterProcess) -> Process {
        let asked = async {
            match &target {
                ClusterProcess::Server(member) => self.ask_server(member).await,
                ClusterProcess::Agent(node) => self.ask_agent(node).await,
            }
        };
        let asked = timeout(REPORT_MAX, asked).await;
        let mut process = Process { id: target.id(), ..Process::default() };
        match asked.unwrap_or_else(|_| Err(late())) {
            Ok((report, ready)) => (process.report, process.ready) = (Some(report), ready),
            Err(status) => process.error = status.message,
        }
        if let ClusterProcess::Server(member) = &target {
            let status = self.cluster.store().status();
            process.voter = status.voters.contains(&member.id);
            process.leader = status.leader == Some(member.id);
        }
        process
    }

    async fn ask_server(&self, member: &Member) -> Result<(Report, bool), Status> {
        let path = protocol::SERVER_UPGRADE;
        let request = self.cluster.server_request(&member.address, path);
        let state: own::OwnState = request.get().await.map_err(status)?;
        Ok((state.report, state.ready))
    }

    async fn ask_agent(&self, node: &str) -> Result<(Report, bool), Status> {
        let response = self.nodes.get(node, Caller::Server, "/upgrade").await?;
        let body = axum::body::to_bytes(response.into_body(), REPORT_BYTES_MAX).await;
        let report = body.ok().and_then(|body| parse_report(&body));
        let report = report.ok_or_else(malformed)?;
        let state = self.cluster.store().state();
        let object = state.get(&Key::cluster(Kind::Node, node));
        let ready = object.is_some_and(|object| {
            // The Ready condition may still be that of the previous process.
            let value = object.parse::<Node>();
            let version = value.status().node_info().kubelet_version();
            version.ends_with(&report.build) && object.node().is_some_and(|view| view.ready)
        });
        Ok((report, ready))
    }

    /// Copies a binary to a process whose machine lacks it. Returns the process's id, and the binary's version if that
    /// process has told it.
    async fn copy(
        &self,
        target: ClusterProcess,
        source: ReceivedBinary<'_>,
    ) -> (String, Result<Option<String>, Status>) {
        let id = build::id_of(source.sha256).unwrap_or_default();
        let report = self.process(target.clone()).await.report;
        let has_it = report.is_some_and(|report| report.builds.iter().any(|build| build == id));
        if has_it && source.is_described {
            return (target.id(), Ok(None));
        }
        (target.id(), self.send(&target, source).await.map(Some))
    }

    /// Sends a binary to a process, and returns the version that it has found.
    async fn send(
        &self,
        target: &ClusterProcess,
        source: ReceivedBinary<'_>,
    ) -> Result<String, Status> {
        let sha256 = source.sha256;
        let file = tokio::fs::File::open(source.file).await;
        let pieces =
            stream::iter([file]).map_ok(|file| ReaderStream::with_capacity(file, CHUNK_BYTES));
        let pieces = pieces.try_flatten();
        let mut description: Description = match target {
            ClusterProcess::Server(member) => {
                let path = format!("{}?sha256={sha256}", protocol::SERVER_UPGRADE);
                let request = self.cluster.server_request(&member.address, &path);
                let sent = request.put(Body::from_stream(pieces), COPY_MAX).await;
                sent.map_err(status)?
            }
            ClusterProcess::Agent(node) => {
                let path = format!("/upgrade/binary/{sha256}");
                let response = self.post(node, &path, pieces, COPY_MAX).await?;
                serde_json::from_slice(&response).map_err(|_| malformed())?
            }
        };
        description.version.retain(|c| !c.is_control());
        Ok(description.version)
    }

    async fn post(
        &self,
        node: &str,
        path: &str,
        body: impl Stream<Item = io::Result<Bytes>>,
        limit: Duration,
    ) -> Result<Bytes, Status> {
        let posted = async {
            let response = self.nodes.post(node, path, body).await?;
            if !response.status().is_success() {
                return Err(refusal(response).await);
            }
            // An agent that restarts or reboots may not finish its response.
            let body = axum::body::to_bytes(response.into_body(), REPORT_BYTES_MAX).await;
            Ok(body.unwrap_or_default())
        };
        timeout(limit, posted).await.unwrap_or_else(|_| Err(late()))
    }
}

/// Parses an agent's report, and removes control characters from the texts that an administrator's terminal will show.
fn parse_report(body: &[u8]) -> Option<Report> {
    let mut report: Report = serde_json::from_slice(body).ok()?;
    let texts = report.refusal.iter_mut().chain(&mut report.failure);
    for text in texts.chain([&mut report.version, &mut report.architecture]) {
        text.retain(|c| !c.is_control());
    }
    (report.build.is_empty() || build::is_id(&report.build)).then_some(report)
}

fn parse(query: Option<&str>) -> Result<Query, Status> {
    Query::parse(query).map_err(|refused| *refused)
}

fn malformed() -> Status {
    Status::failure(Reason::InternalError, "its response is malformed")
}

fn late() -> Status {
    Status::failure(Reason::Timeout, "it did not respond in time")
}

fn status(error: ServerRequestError) -> Status {
    if let ServerRequestError::Refused(status) = error {
        return *status;
    }
    Status::failure(Reason::Timeout, Chain(&error).to_string())
}
