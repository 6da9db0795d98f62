//! Describes a running namespace as a backup, so that a restore can copy it. Stores nothing.

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use skiff_api::{Kind, Object, Status, json, volume};
use skiff_backup::wire::Live;
use skiff_engine::State;
use skiff_engine::policy::volume::bound_volume;

use super::policy::catalog::{Backup, Claim, Data};
use super::policy::{contents, points};
use super::{Backups, run};
use crate::http::{failure::ErrorResponse, query::Query, response};
use crate::util::now;

pub(super) async fn describe(
    Shared(backups): Shared<Backups>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref()).map_err(|refused| *refused)?;
    let namespace = query.get("namespace").unwrap_or_default();
    let state = backups.transfer.store.read().await.map_err(response::unavailable)?;
    let mut backup = Backup {
        id: "live".into(),
        time: now().rfc3339(),
        namespaces: [namespace.to_owned()].into(),
        ..Backup::default()
    };
    let objects = contents::objects(&state, &backup.namespaces);
    if !objects.iter().any(|object| object.kind() == Kind::Namespace) {
        return Err(Status::not_found(Kind::Namespace, namespace).into());
    }
    for object in &objects {
        if object.kind() == Kind::PersistentVolumeClaim {
            let claim = Claim {
                state: run::coverage(&backups, &state, object).await,
                data: data_of(&state, object),
            };
            backup.claims.insert(points::name_of(object.key()), claim);
        }
    }
    let items = objects.into_iter().map(Object::to_value).collect();
    Ok(response::ok(&Live { backup, items }))
}

fn data_of(state: &State, claim: &Object) -> Option<Data> {
    let volume = bound_volume(state, &claim.to_value())?.to_value();
    Some(Data {
        snapshot: format!("pv/{}", json::name(&volume)),
        bytes: volume::used(&volume).map_or(0, i64::unsigned_abs),
        ..Data::default()
    })
}
