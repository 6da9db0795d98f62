//! The routes that read and change the records of loaded images. The data itself is only on nodes: `load.rs` sends it
//! there, and `copies.rs` finds it.

pub(crate) mod copies;
pub(crate) mod load;

use std::collections::BTreeSet;

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use serde_json::json;
use skiff_api::image::ImageName;
use skiff_api::image::record::Record;
use skiff_api::k8s_openapi::api::core::v1::Secret;
use skiff_api::{Key, Kind, Object, Reason, Status, protocol};
use skiff_engine::policy::images::{self, NAMESPACE, PREFIX, RECORDS_MAX};
use skiff_engine::{State, Write, rbac::Action, schedule::standby};
use skiff_node_contract::images::{Duties, Standby};
use skiff_store::Store;

use super::volumes::{transfer::Transfer, update};
use crate::http::failure::{ErrorResponse, read};
use crate::http::query::Query;
use crate::http::response::{bad_request, ok, unavailable};
use crate::identity::auth::{Identity, demand};
use crate::util::stamper;

pub(crate) fn router(cluster: Transfer) -> Router {
    Router::new()
        .route(protocol::IMAGES_NEEDED, get(filter_needed))
        .route(protocol::IMAGE_RESOLVE, get(resolve))
        .route(protocol::IMAGE_ASSIGNMENT, get(assignment))
        .route(protocol::IMAGE_RECORDS, get(list).post(add).delete(remove))
        .with_state(cluster)
}

/// Checks the right to load images onto one node, or onto all.
async fn authorize(store: &Store, who: &Identity, node: Option<&str>) -> Result<(), Status> {
    let action = Action { subresource: "images", ..Action::new("create", "", "nodes", node) };
    demand(store, who, "", action).await
}

/// The canonical names of the images that are in use, or needed for a rollback.
pub(crate) fn needed(state: &State) -> BTreeSet<String> {
    images::needed(state, skiff_engine::kinds::pod_template)
}

/// What the ConfigMaps of a name's records start with.
fn name_prefix(name: &str) -> String {
    let hash = skiff_image::digest(ImageName::parse(name).canonical().as_bytes());
    format!("{PREFIX}{}-", hash.short())
}

/// The ConfigMaps of a name, one for each platform.
pub(crate) fn named<'a>(
    state: &'a State,
    name: &str,
) -> impl Iterator<Item = &'a Object> + use<'a> {
    let prefix = name_prefix(name);
    images::objects(state).filter(move |object| object.key().name.starts_with(&prefix))
}

/// Responds with those of the given names that workloads need. It never reveals other names.
async fn filter_needed(
    Shared(cluster): Shared<Transfer>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref())?;
    let all = needed(&cluster.store.state());
    // The containerd store lists a digest under another repository, once the image's tag has moved.
    let digests: BTreeSet<_> =
        all.iter().filter_map(|name| ImageName::parse(name).digest).collect();
    let names = query.all("name").filter(|name| {
        let name = ImageName::parse(name);
        name.digest.map_or_else(|| all.contains(&name.canonical()), |own| digests.contains(own))
    });
    Ok(ok(&json!({"needed": names.into_iter().collect::<Vec<_>>()})))
}

async fn resolve(
    Shared(cluster): Shared<Transfer>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref())?;
    let name = query.get("name").unwrap_or_default();
    // An outdated record would start a container from the name's previous image.
    let state = Box::pin(cluster.store.read()).await.map_err(unavailable)?;
    let records: Option<Vec<Record>> = named(&state, name).map(images::parse).collect();
    let damaged = || {
        Status::failure(
            Reason::InternalError,
            format!("the record of the image {name} is damaged; load the image again"),
        )
    };
    Ok(ok(&records.ok_or_else(damaged)?))
}

async fn assignment(
    Shared(cluster): Shared<Transfer>,
    Extension(who): Extension<Identity>,
) -> Result<Response, ErrorResponse> {
    // The node deletes what is not listed, so a server that is cut off must not answer.
    let state = Box::pin(cluster.store.read()).await.map_err(unavailable)?;
    let name = who.node().unwrap_or_default();
    let node = state.get(&Key::cluster(Kind::Node, name));
    let services = node.into_iter().flat_map(|node| standby::services(&state, node));
    let logins = |keys: &[Key]| keys.iter().filter_map(|key| login(&state, key)).collect();
    let services = services.map(|service| Standby {
        logins: logins(&service.logins),
        recent: service.recent,
        older: service.older,
        ..Standby::default()
    });
    let successors = standby::successors(&state, name).into_iter().map(|pod| Standby {
        logins: logins(&pod.logins),
        recent: pod.pulled,
        loaded: pod.loaded,
        ..Standby::default()
    });
    let standby = services.chain(successors);
    Ok(ok(&Duties { copies: images::assignment(&state, name), standby: standby.collect() }))
}

/// A Secret's name and registry logins, and nothing else of it.
fn login(state: &State, key: &Key) -> Option<Secret> {
    let stored: Secret = serde_json::from_value(state.get(key)?.to_value()).ok()?;
    let mut data = stored.data?;
    data.retain(|name, _| matches!(name.as_str(), ".dockerconfigjson" | ".dockercfg"));
    let mut login = Secret { data: Some(data), ..Secret::default() };
    login.metadata.name = stored.metadata.name;
    Some(login)
}

async fn list(
    Shared(cluster): Shared<Transfer>,
    Extension(who): Extension<Identity>,
) -> Result<Response, ErrorResponse> {
    authorize(&cluster.store, &who, None).await?;
    let state = Box::pin(cluster.store.read()).await.map_err(unavailable)?;
    Ok(ok(&images::catalog(&state, &needed(&state))))
}

async fn add(
    Shared(cluster): Shared<Transfer>,
    Extension(who): Extension<Identity>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    authorize(&cluster.store, &who, None).await?;
    let record: Record = read(&body)?;
    save(&cluster.store, &record).await?;
    tracing::info!(user = &*who.user, image = record.name, digest = %record.config.digest, "recorded an image");
    Ok(ok(&record))
}

/// Stores a record. Only the leader can.
pub(crate) async fn save(store: &Store, record: &Record) -> Result<(), Status> {
    record.validate().map_err(|why| *bad_request(why.to_string()))?;
    let platform = skiff_image::digest(record.platform.as_bytes());
    let name = format!("{}{:.4}", name_prefix(&record.name), platform.hex());
    let key = Key::new(Kind::ConfigMap, NAMESPACE, &name);
    let state = store.state();
    if state.get(&key).is_none() && images::objects(&state).count() >= RECORDS_MAX {
        return Err(*bad_request(format!(
            "a cluster has at most {RECORDS_MAX} loaded images; remove some with `skiff image rm`"
        )));
    }
    let write = |state: &State| images::save(state, &key, record, &needed(state), &mut stamper());
    update(store, write).await.map_err(unavailable)
}

async fn remove(
    Shared(cluster): Shared<Transfer>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    authorize(&cluster.store, &who, None).await?;
    let query = Query::parse(query.as_deref())?;
    let name = query.get("name").unwrap_or_default();
    let state = cluster.store.state();
    if named(&state, name).next().is_none() {
        return Err(Status::failure(
            Reason::NotFound,
            format!("the cluster has no image {name}; see `skiff image ls`"),
        )
        .into());
    }
    if !query.flag("force") && needed(&state).contains(&ImageName::parse(name).canonical()) {
        let why = format!(
            "a workload uses {name}, or can be rolled back to it; --force removes it all the same"
        );
        return Err(Status::failure(Reason::Conflict, why).into());
    }
    let write = |state: &State| named(state, name).map(Write::remove).reduce(Write::and);
    update(&cluster.store, write).await.map_err(unavailable)?;
    let records: Vec<_> = named(&state, name).filter_map(images::parse).collect();
    for record in &records {
        copies::remove(&cluster, record).await;
    }
    Ok(ok(&records))
}
