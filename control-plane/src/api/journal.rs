//! Serves the journal, and names the author of each request for it. Scans run on blocking threads, a few at a time.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde_json::json;
use skiff_api::{Key, Millis, Reason, Status, Subresource, protocol};
use skiff_engine::journal::{Past, erased, is_recorded};
use skiff_engine::rbac::Action;
use skiff_engine::{Author, State, Viewer};

use super::request::Call;
use super::{Api, owner, plan, undo};
use crate::http::failure::ErrorResponse;
use crate::http::query::Query;
use crate::http::response::{Refused, bad_request, ok, overloaded};
use crate::identity::auth::{Identity, demand};
use crate::util::now;

/// How many analyses run at once. Each takes a core and up to a few hundred MB.
pub(super) const ANALYSES_MAX: usize = 3;
/// How long a request waits for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest session or program name that is recorded, in bytes.
const NAME_MAX: usize = 64;
/// The most changes of one object in a response.
const CHANGES_MAX: usize = 50;

pub(crate) fn router(api: Arc<Api>) -> Router {
    Router::new()
        .route(protocol::JOURNAL_COMMANDS, get(commands))
        .route(protocol::JOURNAL_CHANGES, get(changes))
        .route(protocol::JOURNAL_TIME, get(async || ok(&json!({"time": now().rfc3339_micro()}))))
        .route(protocol::PLAN, post(plan::handle))
        .route(protocol::UNDO, post(undo::command))
        .route(protocol::UNDO_OBJECT, post(undo::object))
        .with_state(api)
}

/// The object that the parameters `apiGroup`, `resource`, `namespace` and `name` identify.
pub(crate) fn key_in(query: &Query, state: &State) -> Result<Key, Refused> {
    let [group, resource, namespace, name] =
        ["apiGroup", "resource", "namespace", "name"].map(|field| query.get(field).unwrap_or(""));
    let kind =
        state.kinds().find(|kind| kind.info().group == group && kind.info().plural == resource);
    Ok(Key::new(
        kind.ok_or_else(|| {
            bad_request(format!(
                "the cluster stores no resource {resource:?} in the API group {group:?}"
            ))
        })?,
        namespace,
        name,
    ))
}

/// The time in the parameter `at`.
pub(super) fn time_in(query: &Query) -> Result<Option<Millis>, Refused> {
    let parse = |text| {
        Millis::parse(text)
            .ok_or_else(|| bad_request(format!("at: {text:?} is not an RFC 3339 time")))
    };
    query.get("at").map(parse).transpose()
}

impl Api {
    /// The state that defines a request's kinds: the latest one, unless a user reads the past.
    pub(super) async fn served_kinds(
        &self,
        request: &http::request::Parts,
        who: Option<&Identity>,
    ) -> Result<State, Refused> {
        let query = Query::parse(request.uri.query())?;
        let is_read = request.method == http::Method::GET && !query.flag("watch");
        let user = who.filter(|who| is_read && who.node().is_none());
        let Some((user, time)) = user.zip(time_in(&query)?) else {
            return self.read().await;
        };
        let viewer = self.viewer(user).await?;
        Ok(self.analyze(&viewer, move |past| past.kinds_at(time)).await??)
    }

    /// The user with the latest state.
    pub(crate) async fn viewer(&self, who: &Identity) -> Result<Viewer, Refused> {
        Ok(who.viewer(self.read().await?))
    }

    /// Refuses unless the user may use a verb on an object. An empty name stands for all objects.
    pub(crate) async fn require(
        &self,
        who: &Identity,
        verb: &str,
        key: &Key,
        subresource: &str,
    ) -> Result<(), ErrorResponse> {
        let (info, name) = (key.kind.info(), Some(&*key.name).filter(|name| !name.is_empty()));
        let namespace =
            if key.kind == skiff_api::Kind::Namespace { &key.name } else { &key.namespace };
        demand(
            &self.store,
            who,
            namespace,
            Action { subresource, ..Action::new(verb, info.group, info.plural, name) },
        )
        .await?;
        Ok(())
    }

    /// Runs work that reads the journal or computes for long.
    pub(crate) async fn analyze<T: Send + 'static>(
        &self,
        viewer: &Viewer,
        work: impl FnOnce(Past<'_>) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let turn =
            tokio::time::timeout(TURN_TIMEOUT, Arc::clone(&self.analyses).acquire_owned()).await;
        let turn = turn.map_err(|_| {
            overloaded("too many plans, explanations and history queries are running")
        })?;
        let (viewer, journal) = (viewer.clone(), self.store.journal().clone());
        let done = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work(Past { viewer: &viewer, source: &journal })
        });
        done.await.map_err(|error| Status::failure(Reason::InternalError, error.to_string()))
    }
}

/// The user and the command that have sent a request.
pub(super) fn author(who: &Identity, headers: &http::HeaderMap) -> Author {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let short = |text: &str| text.get(..NAME_MAX).unwrap_or(text).to_owned();
    Author {
        user: who.user.to_string(),
        session: short(header("kubectl-session").unwrap_or("")),
        program: short(header("kubectl-command").unwrap_or_else(|| owner::program(headers))),
        undoes: 0,
    }
}

impl Call {
    /// The author for the journal. What nodes report and controllers put in a status is nobody's command.
    pub(super) fn author(&self) -> Option<Author> {
        if self.who.node().is_some()
            || !is_recorded(self.target.kind())
            || self.target.subresource == Some(Subresource::Status)
        {
            return None;
        }
        let undoes = self.undoes().map_or(0, |id| id.0);
        Some(Author { undoes, ..author(&self.who, &self.headers) })
    }

    /// The state at the time in the parameter `at`, if the request has one.
    pub(super) async fn past_state(&self) -> Result<Option<State>, Refused> {
        let Some(time) = time_in(&self.query)? else {
            return Ok(None);
        };
        // A node's rights follow the pods that it has now.
        if self.who.node().is_some()
            || super::derived::Derived::of(self.target.kind()).is_some()
            || !matches!(
                self.target.subresource,
                None | Some(Subresource::Status | Subresource::Scale)
            )
        {
            return Err(bad_request(
                "at: only users can read the past, and only that of stored objects",
            ));
        }
        let [namespace, name] =
            [&self.target.namespace, &self.target.name].map(|part| part.as_deref().unwrap_or(""));
        let scope = Key::new(self.target.kind(), namespace, name);
        let rewound = async {
            let viewer = self.api.viewer(&self.who).await?;
            let past = self.api.analyze(&viewer, move |past| past.state_at(time, &scope));
            let past = past.await??;
            self.warn(past.erased.iter().map(erased).collect());
            Ok(Some(past.state))
        };
        Box::pin(rewound).await
    }
}

async fn commands(
    Shared(api): Shared<Arc<Api>>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let namespace = Query::parse(query.as_deref())?.get("namespace").unwrap_or("").to_owned();
    let items =
        api.analyze(&api.viewer(&who).await?, move |past| past.commands(&namespace)).await?;
    Ok(ok(&json!({"items": items})))
}

async fn changes(
    Shared(api): Shared<Arc<Api>>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let (query, viewer) = (Query::parse(query.as_deref())?, api.viewer(&who).await?);
    let (key, reveals) = (key_in(&query, &viewer.state)?, query.flag("showSecrets"));
    api.require(&who, "get", &key, "history").await?;
    let items =
        api.analyze(&viewer, move |past| past.history(&[key], CHANGES_MAX, reveals)).await?;
    Ok(ok(&json!({"items": items})))
}
