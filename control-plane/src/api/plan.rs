//! Serves plans. Each request in a plan goes through its real handler, with the user's rights, but writes to a fork.
//! Webhooks see a dry run.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Body;
use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use skiff_api::{Key, Kind, Reason, Status, Subresource};
use skiff_diagnosis::plan::{self, Limits, Plan, Question, Scenario};
use skiff_diagnosis::{Context, Observations, Observer, observe::Answers};
use skiff_engine::{Author, Fork, Outcome, Viewer, Write};

use super::path::Route;
use super::request::{Call, Verb};
use super::{Api, dispatch};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::{Refused, bad_request, ok, overloaded, refuse};
use crate::identity::audit::{DRY_RUN, Entry};
use crate::identity::auth::Identity;
use crate::util::{lock, now, stamper};

/// The most requests in one plan.
const REQUESTS_MAX: usize = 1000;
/// The time for the requests, and again for the forecast. Both fit in the timeout of a forwarded request.
const TIME_MAX: Duration = Duration::from_secs(10);
/// The most bytes of objects that the requests may write. A small patch copies a whole object.
const WRITTEN_BYTES_MAX: usize = 64 << 20;

/// Supplies the observations of a forecast. The server's implementation depends on the leader's loops.
pub(crate) trait Observatory: Send + Sync {
    fn observe(&self, viewer: &Viewer) -> (Observations, Box<dyn Observer>);
}

impl Api {
    pub(crate) fn with_diagnosis(
        mut self,
        observatory: Arc<dyn Observatory>,
        denials: Arc<super::denials::Denials>,
    ) -> Self {
        self.observatory = Some(observatory);
        self.denials = denials;
        self
    }

    /// Stores the write that was made of a sandbox's fork. Returns whether it was applied.
    pub(super) async fn commit_fork(
        &self,
        fork: &Fork,
        author: Option<Author>,
        write: Write,
    ) -> Result<bool, Refused> {
        let lock = self.lock_allocations().await?;
        Ok(!fork.collides_with(&self.store.state())
            && matches!(self.propose_locked(lock, author, write).await?[..], [Outcome::Done(_)]))
    }
}

/// A fork that the requests of one user write to.
pub(crate) struct Sandbox {
    api: Arc<Api>,
    /// The request that has asked for all this.
    outer: Parts,
    fork: Mutex<Fork>,
    /// Whether the writes will be discarded.
    pub(super) is_forecast: bool,
}

impl Sandbox {
    pub(crate) fn new(
        api: &Arc<Api>,
        outer: &Parts,
        viewer: &Viewer,
        is_forecast: bool,
    ) -> Arc<Self> {
        let mut outer = outer.clone();
        let audit = outer.extensions.remove::<Entry>().unwrap_or_default();
        if is_forecast {
            audit.remark(DRY_RUN.to_owned());
        }
        Arc::new(Self {
            api: Arc::clone(api),
            outer,
            fork: Mutex::new(Fork::new(viewer.state.clone())),
            is_forecast,
        })
    }

    pub(crate) fn fork(&self) -> MutexGuard<'_, Fork> {
        lock(&self.fork)
    }

    /// Parses and authorizes a request.
    pub(super) async fn begin(
        self: &Arc<Self>,
        method: &str,
        path: &str,
        content_type: &str,
    ) -> Result<Call, Refused> {
        let unsupported = || {
            bad_request(format!(
                "{method} {path} is not a request that creates, changes or deletes one stored object"
            ))
        };
        let mut parts = self.outer.clone();
        parts.method = method.parse().map_err(|_| unsupported())?;
        parts.uri = path.parse().map_err(|_| unsupported())?;
        parts.headers.insert(CONTENT_TYPE, content_type.parse().map_err(|_| unsupported())?);
        parts.extensions.insert(Arc::clone(self));
        let state = self.fork().state.clone();
        let Some(Route::Objects(target)) =
            Route::parse(parts.uri.path(), &|group, version, plural| {
                state.resource(group, version, plural)
            })
        else {
            return Err(unsupported());
        };
        let call = Call::begin(Arc::clone(&self.api), target, parts).await?;
        match (call.verb, call.target.subresource) {
            (
                Verb::Create | Verb::Update | Verb::Patch | Verb::Delete,
                None | Some(Subresource::Scale),
            ) => Ok(call),
            _ => Err(unsupported()),
        }
    }

    /// Runs a request through its handler, and returns its warnings.
    pub(crate) async fn send(
        self: &Arc<Self>,
        request: plan::Request,
    ) -> Result<Vec<String>, Refused> {
        let call = self.begin(&request.method, &request.path, &request.content_type).await?;
        Box::pin(self.api.run_blocking(&call, dispatch(&call, Body::from(request.body)))).await?;
        Ok(call.take_warnings())
    }

    pub(super) async fn forecast(
        &self,
        viewer: &Viewer,
        scenario: Scenario,
    ) -> Result<Plan, Status> {
        let fork = self.fork().clone();
        let observatory = self.api.observatory.clone();
        self.api
            .analyze(viewer, move |past| {
                let began = Instant::now();
                let (observed, observer) = match observatory {
                    Some(observatory) => observatory.observe(past.viewer),
                    None => (Observations::default(), Box::new(Answers::new()) as _),
                };
                let context = Context {
                    viewer: past.viewer,
                    observed: &observed,
                    observer: &*observer,
                    now: now(),
                };
                let limits =
                    Limits { stamper: stamper(), is_overdue: &|| began.elapsed() > TIME_MAX };
                plan::forecast(context, &fork, &scenario, limits)
            })
            .await
    }
}

pub(super) async fn handle(
    Shared(api): Shared<Arc<Api>>,
    Extension(who): Extension<Identity>,
    outer: Parts,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let Question { mut requests, scenario } = read(&body)?;
    let too_large = || {
        refuse(
            Reason::RequestEntityTooLarge,
            format!(
                "a plan takes at most {REQUESTS_MAX} objects, {} MB and {} s of admission; plan fewer at once",
                WRITTEN_BYTES_MAX >> 20,
                TIME_MAX.as_secs()
            ),
        )
    };
    if requests.len() + scenario.drain.len() + scenario.without_nodes.len() > REQUESTS_MAX {
        return Err(too_large().into());
    }
    let _turn = api.plans.try_acquire().map_err(|_| overloaded("too many plans are running"))?;
    let viewer = api.viewer(&who).await?;
    check_nodes(&api, &who, &viewer, &scenario).await?;
    let cordon = serde_json::json!({"spec": {"unschedulable": true}});
    requests.extend(
        scenario
            .drain
            .iter()
            .map(|name| plan::Request::new("PATCH", format!("/api/v1/nodes/{name}"), &cordon)),
    );
    let (sandbox, began) = (Sandbox::new(&api, &outer, &viewer, true), Instant::now());
    let mut notes = Vec::new();
    for request in requests {
        notes.extend(sandbox.send(request).await?);
        if sandbox.fork().written_bytes > WRITTEN_BYTES_MAX || began.elapsed() > TIME_MAX {
            return Err(too_large().into());
        }
    }
    notes.dedup();
    Ok(ok(&Plan { notes, ..sandbox.forecast(&viewer, scenario).await? }))
}

async fn check_nodes(
    api: &Api,
    who: &Identity,
    viewer: &Viewer,
    scenario: &Scenario,
) -> Result<(), ErrorResponse> {
    for name in scenario.drain.iter().chain(&scenario.without_nodes) {
        let key = Key::cluster(Kind::Node, name);
        api.require(who, "patch", &key, "").await?;
        api.require(who, "create", &Key::new(Kind::Pod, "", ""), "eviction").await?;
        super::store::existing(&viewer.state, &key)?;
    }
    Ok(())
}
