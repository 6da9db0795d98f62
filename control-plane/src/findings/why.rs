//! Serves `skiff why` on the leader. A candidate for a fix passes the real handlers on a fork, with the user's rights,
//! and is offered only if its forecast is good.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State as Shared;
use axum::response::Response;
use axum::{Extension, Router, routing::get};
use http::request::Parts;
use serde::Serialize;
use skiff_api::{Key, Kind, Reason, Status, protocol};
use skiff_diagnosis::observe::Recording;
use skiff_diagnosis::plan::Limits;
use skiff_diagnosis::why::{self, Explanation, Question};
use skiff_diagnosis::{Context, Problem, Repair};
use skiff_engine::rbac::Action;

use super::Scanner;
use super::observe::{Cache, Inquirer};
use crate::api::{Api, journal::key_in, plan::Sandbox};
use crate::http::failure::ErrorResponse;
use crate::http::query::Query;
use crate::http::response::{bad_request, ok};
use crate::identity::auth::{Identity, demand};
use crate::util::{now, stamper};

/// The time for trying all candidates.
const TRIALS_TIMEOUT: Duration = Duration::from_secs(8);
/// How many problems get a fix.
const REPAIRED_MAX: usize = 3;

pub(crate) fn router(api: Arc<Api>, scanner: Scanner) -> Router {
    Router::new().route(protocol::WHY, get(handle)).with_state((api, scanner))
}

#[derive(Serialize)]
struct Answer {
    #[serde(flatten)]
    explanation: Explanation,
    #[serde(skip_serializing_if = "Option::is_none")]
    observations: Option<Recording>,
}

/// One request.
struct Explainer {
    api: Arc<Api>,
    inquirer: Arc<Inquirer>,
    outer: Parts,
}

/// The parameter `brief` leaves out last changes, fixes and routes, for clients that poll. `observations` adds the recording.
async fn handle(
    Shared((api, scanner)): Shared<(Arc<Api>, Scanner)>,
    Extension(who): Extension<Identity>,
    outer: Parts,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(outer.uri.query())?;
    if query.get("server").is_some() || query.flag("observations") {
        demand(&api.store, &who, "", Action::ANY).await?;
    }
    let inquirer = Arc::new(scanner.inquirer(api.viewer(&who).await?, Cache::default()));
    let explainer = Explainer { api, inquirer, outer };
    let now_millis = now().0;
    let explanation = match query.get("server") {
        Some(name) => explainer.server(name.to_owned()).await?,
        None => Box::pin(explainer.object(&who, &query)).await?,
    };
    let inquirer = &explainer.inquirer;
    let recording = || Recording {
        now_millis,
        observed: inquirer.observed.clone(),
        answers: inquirer.answers(),
    };
    Ok(ok(&Answer { explanation, observations: query.flag("observations").then(recording) }))
}

impl Explainer {
    async fn diagnose<T: Send + 'static>(
        &self,
        work: impl FnOnce(Context<'_>) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let inquirer = Arc::clone(&self.inquirer);
        self.api.analyze(&self.inquirer.viewer, move |_| work(inquirer.context())).await
    }

    async fn server(&self, name: String) -> Result<Explanation, Status> {
        if !self.inquirer.observed.server_addresses.contains_key(&name) {
            return Err(Status::failure(
                Reason::NotFound,
                format!("there is no server {name:?}; see `skiff cluster status`"),
            ));
        }
        self.diagnose(move |context| why::explain_server(context, &name)).await
    }

    async fn question(&self, who: &Identity, query: &Query) -> Result<Question, ErrorResponse> {
        let state = &self.inquirer.viewer.state;
        let object = key_in(query, state)?;
        self.api.require(who, "get", &object, "").await?;
        let Some(from) = query.get("from") else {
            return Ok(Question { object, client: None, includes_routes: !query.flag("brief") });
        };
        if object.kind != Kind::Service {
            return Err(bad_request("--from applies only to a Service").into());
        }
        let (namespace, name) = from.split_once('/').unwrap_or((&object.namespace, from));
        let pod = Key::new(Kind::Pod, namespace, name);
        self.api.require(who, "get", &pod, "").await?;
        let client = state.get(&pod).ok_or_else(|| Status::not_found(Kind::Pod, name))?;
        Ok(Question { object, client: Some(client.clone()), includes_routes: false })
    }

    async fn object(&self, who: &Identity, query: &Query) -> Result<Explanation, ErrorResponse> {
        let question = self.question(who, query).await?;
        let is_brief = query.flag("brief");
        let asked = question.clone();
        let explained = self.diagnose(move |context| {
            let mut explanation = why::explain(context, &asked);
            if !is_brief {
                why::add_last_changes(context, &mut explanation);
            }
            explanation
        });
        let mut explanation = explained.await?;
        let deadline = Instant::now() + TRIALS_TIMEOUT;
        for problem in explanation.problems.iter_mut().take(if is_brief { 0 } else { REPAIRED_MAX })
        {
            for candidate in std::mem::take(&mut problem.candidates) {
                if problem.repair.is_none() {
                    let trial = Box::pin(self.try_out(
                        question.clone(),
                        problem.clone(),
                        candidate,
                        deadline,
                    ));
                    problem.repair =
                        tokio::time::timeout_at(deadline.into(), trial).await.ok().flatten();
                }
            }
        }
        Ok(explanation)
    }

    async fn try_out(
        &self,
        question: Question,
        problem: Problem,
        candidate: Repair,
        deadline: Instant,
    ) -> Option<Repair> {
        let sandbox = Sandbox::new(&self.api, &self.outer, &self.inquirer.viewer, true);
        for request in &candidate.requests {
            sandbox.send(request.clone()).await.ok()?;
        }
        let fork = sandbox.fork().clone();
        let judged = self.diagnose(move |context| {
            let limits = Limits { stamper: stamper(), is_overdue: &|| Instant::now() > deadline };
            why::cures(context, &question, &problem, &candidate, &fork, limits).then_some(candidate)
        });
        judged.await.ok()?
    }
}
