//! Serves `skiff why` on the leader: runs the engine's explanation, fetches the evidence that it asks for, and runs it
//! again. A node or a server that is slow to answer is left out.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::{Extension, Router, routing::get};
use futures_util::{StreamExt as _, future::join_all};
use skiff_api::{Key, Kind, Object, Reason, Revision, Status, protocol};
use skiff_engine::Viewer;
use skiff_engine::findings::Observations;
use skiff_engine::journal::{Entry, Horizon, Past, Source};
use skiff_engine::why::{Denial, Evidence, Explanation, Inquiry, Why};
use tokio::time::{Instant, timeout, timeout_at};

use super::Scanner;
use crate::api::{Api, journal::key_in};
use crate::cluster::members;
use crate::http::failure::Failure;
use crate::http::query::Query;
use crate::http::response::{bad_request, ok};
use crate::identity::auth::{Identity, demand};
use crate::nodes::{Caller, network::gateways::Gateways};
use crate::util::now;

/// The time for fetching evidence.
const EVIDENCE_TIMEOUT: Duration = Duration::from_millis(700);
/// The time in which one pass searches the journal.
const JOURNAL_TIMEOUT: Duration = Duration::from_millis(200);
/// Each pass can follow one more dependency.
const PASSES_MAX: usize = 5;
/// The most inquiries after one pass.
const INQUIRIES_MAX: usize = 32;
/// The most bytes of one answer.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// How many log lines are searched for errors.
const LOG_LINES: usize = 30;

#[derive(Clone)]
struct Explainer {
    api: Arc<Api>,
    scanner: Scanner,
    gateways: Gateways,
}

pub(crate) fn router(api: Arc<Api>, scanner: Scanner, gateways: Gateways) -> Router {
    let routes = Router::new()
        .route(protocol::WHY, get(handle))
        .route(protocol::SERVER_DENIALS, get(own_denials));
    routes.with_state(Explainer {
        api,
        scanner,
        gateways,
    })
}

async fn own_denials(
    Shared(explainer): Shared<Explainer>,
    RawQuery(query): RawQuery,
) -> Result<Response, Failure> {
    Ok(ok(&explainer.api.denials.of_namespace(
        Query::parse(query.as_deref())?
            .get("namespace")
            .unwrap_or(""),
    )))
}

async fn handle(
    Shared(explainer): Shared<Explainer>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, Failure> {
    let api = &explainer.api;
    let (query, viewer) = (Query::parse(query.as_deref())?, api.viewer(&who).await?);
    if let Some(name) = query.get("server") {
        demand(&api.store, &who, "", skiff_engine::rbac::Action::ANY).await?;
        let member = members::of(&viewer.state)
            .into_values()
            .find(|one| one.name == name);
        let member = member.ok_or_else(|| {
            Status::failure(
                Reason::NotFound,
                format!("there is no server {name:?}; see `skiff cluster status`"),
            )
        })?;
        let mut observed = explainer.observe(&viewer);
        let disks = timeout(EVIDENCE_TIMEOUT, explainer.scanner.server_disks(&member)).await;
        observed.server_disks.extend(disks.ok().flatten());
        let explain = move |past: Past<'_>| {
            Why::new(past, &Evidence::default(), &observed, now())
                .explain_server(&member.name, &member.address)
        };
        return Ok(ok(&api.analyze(&viewer, explain).await?));
    }
    let key = key_in(&query, &viewer.state)?;
    api.require(&who, "get", &key, "").await?;
    let mut client = None;
    if let Some(from) = query.get("from") {
        if key.kind != Kind::Service {
            return Err(bad_request("--from applies only to a Service").into());
        }
        let (namespace, name) = from.split_once('/').unwrap_or((&key.namespace, from));
        let pod = Key::new(Kind::Pod, namespace, name);
        api.require(&who, "get", &pod, "").await?;
        client = Some(
            viewer
                .state
                .get(&pod)
                .cloned()
                .ok_or_else(|| Status::not_found(Kind::Pod, name))?,
        );
    }
    Ok(ok(&Box::pin(explainer.explain(&viewer, key, client)).await?))
}

/// A journal that is read only until a deadline, which its first scan sets.
struct Hurried<'a>(&'a dyn Source, std::cell::OnceCell<Instant>);

impl Source for Hurried<'_> {
    fn scan(
        &self,
        newest: Revision,
        visit: &mut dyn FnMut(&Entry<'_>) -> ControlFlow<()>,
    ) -> Option<Horizon> {
        let deadline = *self.1.get_or_init(|| Instant::now() + JOURNAL_TIMEOUT);
        (Instant::now() < deadline).then_some(())?;
        self.0.scan(newest, &mut |entry| {
            if Instant::now() < deadline {
                visit(entry)
            } else {
                ControlFlow::Break(())
            }
        })
    }
}

impl Explainer {
    fn observe(&self, viewer: &Viewer) -> Observations {
        let mut observed = Observations::default();
        self.scanner.observe_servers(&viewer.state, &mut observed);
        observed
    }

    async fn explain(
        &self,
        viewer: &Viewer,
        key: Key,
        client: Option<Object>,
    ) -> Result<Explanation, Status> {
        let (mut evidence, observed) = self.first_evidence(viewer, &key).await;
        let (inputs, mut time_left, mut passes) =
            (Arc::new((key, client, observed)), EVIDENCE_TIMEOUT, 0);
        loop {
            passes += 1;
            evidence.is_final = passes == PASSES_MAX || time_left.is_zero();
            let (inputs, known) = (Arc::clone(&inputs), evidence.clone());
            let pass = move |past: Past<'_>| {
                let ((key, client, observed), source) =
                    (&*inputs, &Hurried(past.source, std::cell::OnceCell::new()));
                Why::new(
                    Past {
                        source,
                        viewer: past.viewer,
                    },
                    &known,
                    observed,
                    now(),
                )
                .explain(key, client.as_ref())
            };
            let (explanation, wanted) = self.api.analyze(viewer, pass).await?;
            if wanted.is_empty() || evidence.is_final {
                return Ok(explanation);
            }
            let (wanted, deadline) = (
                Vec::from_iter(wanted.into_iter().take(INQUIRIES_MAX)),
                Instant::now() + time_left,
            );
            let fetches = Vec::from_iter(
                wanted
                    .iter()
                    .map(|inquiry| timeout_at(deadline, self.fetch(viewer, inquiry))),
            );
            let answers = join_all(fetches)
                .await
                .into_iter()
                .map(|answer| answer.ok().flatten());
            evidence.answers.extend(wanted.into_iter().zip(answers));
            time_left = deadline.saturating_duration_since(Instant::now());
        }
    }

    async fn first_evidence(&self, viewer: &Viewer, key: &Key) -> (Evidence, Observations) {
        let (state, mut evidence) = (&viewer.state, Evidence::default());
        let object = state.get(key);
        let ingress = object
            .filter(|_| key.kind == Kind::Ingress)
            .map(Object::to_value);
        let mut observed = self.observe(viewer);
        if matches!(key.kind, Kind::Secret | Kind::Ingress | Kind::Namespace) {
            Scanner::read_certificates(state, &mut observed).await;
        } else if object.and_then(Object::node).is_some_and(|node| node.ready) {
            let disks = timeout(EVIDENCE_TIMEOUT, self.scanner.node_disks(&key.name)).await;
            observed.node_disks.extend(disks.ok().flatten());
        }
        evidence.gateways = self.gateways.known(state, std::time::Instant::now());
        if let Some((check, ingress)) = self.api.ingress_check.zip(ingress) {
            evidence.ingress_warnings = check(
                &ingress,
                &Vec::from_iter(state.list(Kind::IngressClass, None).map(Object::to_value)),
            );
        }
        (evidence, observed)
    }

    async fn fetch(&self, viewer: &Viewer, inquiry: &Inquiry) -> Option<String> {
        let uid = |key| Some(&viewer.state.get(key)?.meta().uid);
        let (key, path) = match inquiry {
            Inquiry::Denials(namespace) => {
                return serde_json::to_string(&Box::pin(self.denials(viewer, namespace)).await)
                    .ok();
            }
            Inquiry::Port(key, port) => (key, format!("/pods/{}/ports/{port}", uid(key)?)),
            Inquiry::Log(key, container, previous) => (
                key,
                format!(
                    "/pods/{}/{}/{}/log?container={container}&tailLines={LOG_LINES}&previous={previous}",
                    key.namespace,
                    key.name,
                    uid(key)?
                ),
            ),
        };
        let node = viewer.state.get(key)?.pod()?.node.as_ref()?;
        let response = self
            .api
            .nodes
            .get(node, Caller::Client(&viewer.user), &path)
            .await
            .ok()?;
        let (mut body, mut bytes) = (
            response
                .status()
                .is_success()
                .then_some(response)?
                .into_body()
                .into_data_stream(),
            Vec::new(),
        );
        while bytes.len() < ANSWER_BYTES_MAX
            && let Some(Ok(piece)) = body.next().await
        {
            bytes.extend(piece);
        }
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The denials of all servers, because a pod may call any of them.
    async fn denials(&self, viewer: &Viewer, namespace: &str) -> Vec<Denial> {
        let (mut others, raft) = (members::of(&viewer.state), self.api.store.status());
        others.retain(|id, _| *id != raft.member && members::is_active(&raft, *id));
        let path = format!("{}?namespace={namespace}", protocol::SERVER_DENIALS);
        let requests = Vec::from_iter(
            others
                .values()
                .map(|other| self.scanner.cluster.server_request(&other.address, &path)),
        );
        let sent = Vec::from_iter(
            requests
                .iter()
                .map(|request| timeout(EVIDENCE_TIMEOUT / 2, request.get::<Vec<Denial>>())),
        );
        let answers = join_all(sent)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .flatten();
        answers
            .chain(self.api.denials.of_namespace(namespace))
            .collect()
    }
}
