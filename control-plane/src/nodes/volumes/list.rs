//! `GET /skiff/v1/volumes?namespace=N` returns `{"items": […], "restorePoints": […]}`: the PersistentVolumes that are
//! bound to the claims of a namespace, or are copies of them, and the catalogue of those claims.
//!
//! It needs `list` on `persistentvolumeclaims/volumes` there, because no RoleBinding
//! can grant the cluster-scoped PersistentVolumes themselves.

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use serde_json::{Value, json};
use skiff_api::json::{annotation, at, name};
use skiff_api::volume::inventory::{FORMER_ROLE, MISSING, PURGE_AFTER, PURPOSE, data_name};
use skiff_api::volume::replicated::RECORD;
use skiff_api::volume::{BACKUP_EVERY, BACKUP_TO, COPY_OF, LAST_BACKUP_AT, TAKEN, USED};
use skiff_api::{Kind, Millis, protocol};
use skiff_engine::policy::backup::points;
use skiff_engine::policy::volume::bound_claim;
use skiff_engine::rbac::Action;
use skiff_objects::{Parse as _, PersistentVolume};
use skiff_store::Store;

use crate::http::{failure::ErrorResponse, query::Query, response};
use crate::identity::auth::{Identity, demand};

/// The annotations that `skiff volume ls` shows.
const SHOWN: [&str; 11] = [
    FORMER_ROLE,
    MISSING,
    PURGE_AFTER,
    PURPOSE,
    BACKUP_EVERY,
    BACKUP_TO,
    COPY_OF,
    LAST_BACKUP_AT,
    RECORD,
    TAKEN,
    USED,
];

/// The route that lists a namespace's volumes.
pub(crate) fn router(store: Store) -> Router {
    Router::new().route(protocol::VOLUMES, get(list)).with_state(store)
}

async fn list(
    Shared(store): Shared<Store>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref()).map_err(|refused| *refused)?;
    let namespace = query.get("namespace").unwrap_or("");
    let action = Action {
        subresource: "volumes",
        ..Action::new("list", "", "persistentvolumeclaims", None)
    };
    demand(&store, &who, namespace, action).await?;
    let state = Box::pin(store.read()).await.map_err(response::unavailable)?;
    let begins = who.viewer(state.clone()).right_begins(namespace, &action);
    // An older volume without a claim is left from a former namespace of the same name.
    let volumes = state.list(Kind::PersistentVolume, None).filter(|volume| {
        volume.meta().created > begins || bound_claim(&state, &volume.parse()).is_some()
    });
    let items: Vec<_> = volumes.filter_map(|volume| summary(&volume.parse(), namespace)).collect();
    let mut points = points::in_namespace(&state, namespace);
    points.retain(|point| begins == Millis(0) || Millis::parse(&point.taken) > Some(begins));
    Ok(response::ok(&json!({"items": items, "restorePoints": points})))
}

/// The fields of a volume that the users of `namespace` may see; `None` if it is not theirs. Its source is left out
/// unless Skiff manages it, because a driver's options may contain passwords.
fn summary(volume: &PersistentVolume, namespace: &str) -> Option<Value> {
    let owner = match annotation(volume, COPY_OF).split_once('/') {
        Some((owner, _)) => owner,
        None => volume.spec().claim_ref().namespace(),
    };
    if owner.is_empty() || !(namespace.is_empty() || namespace == owner) {
        return None;
    }
    let annotations: Value = SHOWN
        .map(|key| (key, annotation(volume, key)))
        .into_iter()
        .filter(|(_, text)| !text.is_empty())
        .collect();
    let source = ["csi", "local"].into_iter().filter(|_| data_name(volume).is_some());
    let spec = ["capacity", "claimRef", "nodeAffinity"]
        .into_iter()
        .chain(source)
        .map(|field| (field, at(volume, &format!("/spec/{field}")).clone()));
    Some(json!({
        "metadata": {"name": name(volume), "annotations": annotations, "deletionTimestamp": volume.metadata().deletion_timestamp_json()},
        "spec": spec.into_iter().collect::<Value>(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_sees_its_own_volumes_without_their_sources() {
        let bound = json!({"metadata": {"name": "v", "annotations": {"note": "secret", USED: "7"}},
            "spec": {"claimRef": {"namespace": "shop"}, "csi": {"volumeAttributes": {"o": "secret"}}}});
        let copy = json!({"metadata": {"name": "c", "annotations": {COPY_OF: "shop/data"}}});
        let unbound = json!({"metadata": {"name": "u"}});
        let cases = [
            ("its own", &bound, "shop", true),
            ("its copy", &copy, "shop", true),
            ("all namespaces", &bound, "", true),
            ("another's", &bound, "blog", false),
            ("another's copy", &copy, "blog", false),
            ("nobody's", &unbound, "", false),
        ];
        for (case, volume, namespace, expected) in cases {
            let found = summary(skiff_objects::PersistentVolume::of(volume), namespace);
            assert_eq!(found.is_some(), expected, "{case}");
            assert!(!json!(found).to_string().contains("secret"), "{case}");
        }
        assert_eq!(
            annotation(
                &summary(skiff_objects::PersistentVolume::of(&bound), "shop").unwrap(),
                USED
            ),
            "7"
        );
    }
}
