//! The requests by which the leader asks nodes and other servers for observations, and a server's answers to them.

use std::time::Duration;

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use futures_util::{StreamExt as _, future::join_all};
use serde::de::DeserializeOwned;
use skiff_api::finding::{DiskSpace, Disks};
use skiff_api::observation::{DiskContents, NodeHealth, Span};
use skiff_api::{Millis, Object, Reason, Status, protocol};
use skiff_diagnosis::observe::{Answer, Contact, Denial, Inquiry, Run};
use skiff_engine::State;
use skiff_util::disk::Space;
use tokio::time::timeout;

use super::Scanner;
use crate::cluster::members::{self, is_active};
use crate::http::failure::ErrorResponse;
use crate::http::query::Query;
use crate::http::response::ok;
use crate::nodes::Caller;
use crate::util::now;

/// The most bytes that are read of an answer.
const BYTES_MAX: usize = 256 << 10;
/// How many log lines are searched for errors. The stack traces of frameworks have over a hundred.
const LOG_LINES: usize = 250;
/// How far back the lines of a certain time are sought. Docker reads a log from its start unless it is given a count.
const SEARCHED_LINES: usize = 5000;
/// How many bytes at the end of those lines are kept.
const LOG_BYTES_MAX: usize = 48 << 10;
/// Timeout for another server's denials. Those of the remaining servers still count.
const DENIALS_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for a node's answer about its disks.
const DISKS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn own_disks(Shared(scanner): Shared<Scanner>) -> Response {
    ok(&scanner.own_disks())
}

/// Passes on a node's answer about its disks, after parsing it.
pub(super) async fn node_disks(
    Shared(scanner): Shared<Scanner>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref())?;
    let node = query.get("node").unwrap_or_default();
    let answer = if query.flag("consumers") {
        let contents = scanner.json::<Option<Vec<DiskContents>>>(node, "/consumers");
        timeout(DISKS_TIMEOUT, contents).await.ok().flatten().map(|all| ok(&all))
    } else {
        let disks = scanner.json::<Disks>(node, "/disks");
        timeout(DISKS_TIMEOUT, disks).await.ok().flatten().map(|all| ok(&all))
    };
    let why = format!("node {node:?} does not answer");
    Ok(answer.ok_or_else(|| Status::failure(Reason::NotFound, why))?)
}

pub(super) async fn own_denials(
    Shared(scanner): Shared<Scanner>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    Ok(ok(&scanner.denials.recent(Query::parse(query.as_deref())?.get("namespace"))))
}

/// The lines of a log with timestamps up to the end of a span, without those.
fn until(log: &[u8], span: Span) -> Vec<u8> {
    let text = String::from_utf8_lossy(log);
    let lines = text.split_inclusive('\n').filter_map(|line| {
        let (time, rest) = line.split_once(' ')?;
        (Millis::parse(time)?.0 <= span.until).then_some(rest)
    });
    lines.collect::<String>().into_bytes()
}

/// Compares the clock in an answer that has just arrived with this server's.
fn with_skew(mut health: NodeHealth) -> NodeHealth {
    health.skew_millis = health.clock_millis.map(|theirs| theirs.saturating_sub(now().0));
    health
}

/// The path of an agent's route about a pod.
pub(super) fn pod_route(pod: &Object, rest: &str) -> String {
    format!("/pods/{}/{rest}", pod.meta().uid)
}

impl Scanner {
    /// `None` if the machine cannot answer, or if no machine answers this kind of inquiry.
    pub(super) async fn fetch(&self, state: &State, inquiry: &Inquiry) -> Option<Answer> {
        let node = inquiry.node().map_or("", |name| name);
        Some(match inquiry {
            Inquiry::Node(_) => Answer::Node(with_skew(self.json(node, "/disks").await?)),
            Inquiry::Image(_, image) => {
                Answer::Image(self.json(node, &format!("/images/{}", hex::encode(image))).await?)
            }
            Inquiry::Container(pod, name) => Answer::Container(
                self.json(node, &pod_route(pod, &format!("containers/{name}"))).await?,
            ),
            Inquiry::Port(pod, port, contact) => {
                let path = pod_route(
                    pod,
                    &format!("ports/{port}?passive={}", *contact == Contact::Passive),
                );
                Answer::Port(self.json(node, &path).await?)
            }
            Inquiry::Log(pod, container, run) => Answer::Log(self.log(pod, container, *run).await?),
            Inquiry::Server(name) => {
                Answer::Server(with_skew(Box::pin(self.server_disks(state, name)).await?))
            }
            Inquiry::Denials => Answer::Denials(Box::pin(self.all_denials(state)).await.into()),
            Inquiry::Certificate(_)
            | Inquiry::Ingress(_)
            | Inquiry::Changes(_)
            | Inquiry::Rollback(_) => return None,
        })
    }

    async fn bytes(&self, node: &str, path: &str) -> Option<Vec<u8>> {
        let response = self.reports.nodes.get(node, Caller::Server, path).await.ok();
        let mut body = response
            .filter(|response| response.status().is_success())?
            .into_body()
            .into_data_stream();
        let mut bytes = Vec::new();
        while bytes.len() < BYTES_MAX
            && let Some(Ok(piece)) = body.next().await
        {
            bytes.extend(piece);
        }
        Some(bytes)
    }

    pub(super) async fn json<T: DeserializeOwned>(&self, node: &str, path: &str) -> Option<T> {
        serde_json::from_slice(&self.bytes(node, path).await?).ok()
    }

    pub(super) async fn log(&self, pod: &Object, container: &str, run: Run) -> Option<String> {
        let key = pod.key();
        let node = pod.pod()?.node.as_ref()?;
        let path = format!(
            "/pods/{}/{}/{}/log?container={container}",
            key.namespace,
            key.name,
            pod.meta().uid
        );
        let tail = format!("tailLines={LOG_LINES}");
        // The container may have been restarted since its status was written.
        let choices = match run {
            Run::Newest => vec![tail],
            Run::Previous => vec![format!("{tail}&previous=true"), tail],
            Run::Since(time) => vec![format!("{tail}&sinceTime={time}")],
            Run::During(span) => {
                let from = Millis(span.from).rfc3339_micro();
                vec![format!("tailLines={SEARCHED_LINES}&sinceTime={from}&timestamps=true")]
            }
        };
        for choice in choices {
            if let Some(bytes) = self.bytes(node, &format!("{path}&{choice}")).await {
                let bytes = if let Run::During(span) = run { until(&bytes, span) } else { bytes };
                let end = bytes.get(bytes.len().saturating_sub(LOG_BYTES_MAX)..)?;
                return Some(String::from_utf8_lossy(end).into_owned());
            }
        }
        None
    }

    async fn server_disks(&self, state: &State, name: &str) -> Option<NodeHealth> {
        let member = members::of(state).into_values().find(|member| member.name == name)?;
        let raft = self.cluster.store().status();
        if member.id == raft.member {
            return Some(self.own_disks());
        }
        let request = is_active(&raft, member.id)
            .then(|| self.cluster.server_request(&member.address, protocol::SERVER_DISKS))?;
        request.get().await.ok()
    }

    fn own_disks(&self) -> NodeHealth {
        let found = Space::of(&self.data_dir).ok();
        let disks = Disks {
            data: found.map(|found| DiskSpace {
                total_bytes: found.total_bytes,
                free_bytes: found.free_bytes,
            }),
            docker: None,
        };
        NodeHealth {
            disks,
            clock_millis: Some(now().0),
            is_reboot_required: skiff_util::layout::is_reboot_required(),
            is_package_unused: skiff_upgrade::build::is_package_unused(skiff_upgrade::Role::Server),
            ..NodeHealth::default()
        }
    }

    /// The denials of all servers, because a pod may call any of them.
    async fn all_denials(&self, state: &State) -> Vec<Denial> {
        let raft = self.cluster.store().status();
        let mut others = members::of(state);
        others.retain(|id, _| *id != raft.member && is_active(&raft, *id));
        let requests: Vec<_> = others
            .values()
            .map(|other| self.cluster.server_request(&other.address, protocol::SERVER_DENIALS))
            .collect();
        let sent: Vec<_> = requests
            .iter()
            .map(|request| timeout(DENIALS_TIMEOUT, request.get::<Vec<Denial>>()))
            .collect();
        let answers = join_all(sent).await.into_iter().flatten().flatten().flatten();
        answers.chain(self.denials.recent(None)).collect()
    }
}
