//! Relays the questions of `skiff compose` to nodes: what an image is, which anonymous volumes of a pod hold files, and
//! whether Docker Compose has data of a project. Whoever may create pods in the namespace may ask. These routes need no leader.

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde_json::json;
use skiff_api::{Key, Kind, Object, Status, protocol};
use skiff_engine::policy::images::ready_nodes;
use skiff_engine::{State, rbac::Action};
use skiff_node_contract::inspection::{Answer, DockerProject, Pull, Question};

use super::images::copies::{QUERY_TIMEOUT, WORK_TIMEOUT, ask};
use super::volumes::transfer::Transfer;
use crate::http::failure::{ErrorResponse, read};
use crate::http::query::Query;
use crate::http::response::{bad_request, ok};
use crate::identity::auth::{Identity, demand};

/// How many nodes are asked whether they have an image.
const ASKED_MAX: usize = 16;

pub(crate) fn router(cluster: Transfer) -> Router {
    Router::new()
        .route(protocol::IMAGE_INSPECT, post(image))
        .route(protocol::VOLUMES_ANONYMOUS, get(anonymous_volumes))
        .route(protocol::VOLUMES_COMPOSE, get(docker_project))
        .with_state(cluster)
}

/// The query's namespace, if the user may create pods in it.
async fn namespace<'q>(
    cluster: &Transfer,
    who: &Identity,
    query: &'q Query,
) -> Result<&'q str, Status> {
    let namespace = query.get("namespace").unwrap_or_default();
    let action = Action::new("create", "", "pods", None);
    demand(&cluster.store, who, namespace, action).await?;
    Ok(namespace)
}

/// The ready nodes that can run the image: first those of the service, last those that take no new pods.
fn candidates<'a>(state: &'a State, namespace: &str, question: &Question) -> Vec<&'a str> {
    let fits = |node: &&Object| {
        let own = node.meta().labels.get("kubernetes.io/arch");
        question.arch.as_deref().is_none_or(|arch| own == Some(arch))
    };
    let is_of_service = |pod: &Object| {
        *pod.key().namespace == *namespace
            && pod.meta().labels.get("app") == Some(&question.service)
    };
    let mut nodes: Vec<_> = ready_nodes(state).filter(fits).collect();
    nodes.sort_by_cached_key(|node| {
        let is_open = node.node().is_some_and(|view| !view.unschedulable && view.taints.is_empty());
        (!state.pods_on(&node.key().name).any(is_of_service), !is_open)
    });
    nodes.into_iter().map(|node| &*node.key().name).take(ASKED_MAX).collect()
}

/// The first answer of a node that has the image.
async fn find(cluster: &Transfer, nodes: &[&str], image: &str) -> Option<Answer> {
    let question = json!(Question { image: image.to_owned(), ..Question::default() });
    let ask = |node: &&str| {
        let node = (*node).to_owned();
        let question = &question;
        async move { ask(&cluster.nodes, &node, "inspect", question, QUERY_TIMEOUT).await }
    };
    let mut answers: FuturesUnordered<_> = nodes.iter().map(ask).collect();
    while let Some(answer) = answers.next().await {
        if let Ok(found @ Answer::Found(_)) = answer {
            return Some(found);
        }
    }
    None
}

async fn image(
    Shared(cluster): Shared<Transfer>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
    body: axum::body::Body,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref())?;
    let namespace = namespace(&cluster, &who, &query).await?;
    let question: Question = read(&crate::http::body::read(body).await?)?;
    let state = cluster.store.state();
    let nodes = candidates(&state, namespace, &question);
    // Clients would retry a 503.
    let (first, others) =
        nodes.split_at_checked(1).ok_or_else(|| *bad_request("no suitable node is ready"))?;
    if matches!(question.pull, Pull::Never | Pull::Missing) {
        for group in [first, others] {
            if let Some(found) = find(&cluster, group, &question.image).await {
                return Ok(ok(&found));
            }
        }
    }
    let node = first.first().copied().unwrap_or_default();
    let question = json!(question);
    let answer = ask::<Answer>(&cluster.nodes, node, "inspect", &question, WORK_TIMEOUT).await;
    Ok(ok(&answer.map_err(|status| *bad_request(status.message))?))
}

async fn anonymous_volumes(
    Shared(cluster): Shared<Transfer>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref())?;
    let namespace = namespace(&cluster, &who, &query).await?;
    let name = query.get("pod").unwrap_or_default();
    let state = cluster.store.state();
    let pod = state.get(&Key::new(Kind::Pod, namespace, name));
    let pod = pod.ok_or_else(|| Status::not_found(Kind::Pod, name))?;
    let Some(node) = pod.pod().and_then(|view| view.node.as_deref()) else {
        return Ok(ok(&json!([])));
    };
    let uid = json!(pod.meta().uid.as_str());
    let paths = ask::<Vec<String>>(&cluster.nodes, node, "volumes", &uid, QUERY_TIMEOUT).await;
    Ok(ok(&paths.map_err(|status| *bad_request(status.message))?))
}

async fn docker_project(
    Shared(cluster): Shared<Transfer>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref())?;
    let namespace = namespace(&cluster, &who, &query).await?;
    let project = &json!(query.get("project").unwrap_or_default());
    let state = cluster.store.state();
    let nodes = &cluster.nodes;
    let mut asked = candidates(&state, namespace, &Question::default());
    let mut advice = "--start-empty goes on without its answer";
    // The node of a project's host paths must answer: its containers would be second writers.
    if let Some(only) = query.get("node") {
        asked.retain(|node| *node == only);
        advice = "`skiff status` says what is wrong with it";
    }
    let answers = asked.into_iter().map(|node| async move {
        let found = ask::<DockerProject>(nodes, node, "compose", project, QUERY_TIMEOUT).await;
        found.map(|found| (node.to_owned(), json!(found))).map_err(|status| {
            let why = status.message;
            *bad_request(format!(
                "cannot ask node {node} whether Docker Compose has data there: {why}; {advice}"
            ))
        })
    });
    let answers = futures_util::future::try_join_all(answers).await?;
    Ok(ok(&serde_json::Map::from_iter(answers)))
}
