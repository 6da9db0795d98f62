//! Reads the volumes and restore points of a namespace's claims, and describes a restore point.

use serde_json::Value;
use skiff_api::volume::inventory::Role;
use skiff_api::{Kind, Reason, json, protocol};
use skiff_client::{Client, ClientError, ListOptions, Request};
use skiff_engine::policy::backup::points::{Point, Standing};
use skiff_objects::{PersistentVolume, Typed as _};

/// The volumes and restore points of some claims.
pub struct Catalog {
    /// The PersistentVolumes.
    pub volumes: Vec<PersistentVolume>,
    /// Newest first.
    pub points: Vec<Point>,
}

/// A user who may list PersistentVolumes needs no other permission.
///
/// # Errors
/// If the requests fail.
pub async fn read(client: &Client, namespace: Option<&str>) -> Result<Catalog, ClientError> {
    let request = Request::get(protocol::VOLUMES).query_opt("namespace", namespace);
    let answer = match client.json::<Value>(request).await {
        Err(error) if !error.is(Reason::Forbidden) => return Err(error),
        answer => answer,
    };
    if let Ok(answer) = &answer
        && let Some(points) = answer.get("restorePoints")
    {
        return Ok(Catalog {
            volumes: PersistentVolume::all(json::items(answer, "/items")).to_vec(),
            points: serde_json::from_value(points.clone()).map_err(ClientError::Decode)?,
        });
    }
    let all = ListOptions::default();
    let listed = client.list(Kind::PersistentVolume, None, &all).await;
    let listed = listed.map(|list| list.items);
    let volumes = listed.or_else(|_| answer.map(|list| json::items(&list, "/items").to_vec()))?;
    let points = skiff_engine::policy::backup::points::in_volumes(&volumes);
    let volumes = volumes.into_iter().map(PersistentVolume).collect();
    Ok(Catalog { volumes, points })
}

pub(super) fn describe(point: &Point) -> String {
    let role = format!("{:?}", point.role).to_lowercase();
    let age = super::age_of(&point.taken);
    let detail = match point.standing {
        Standing::Unreachable => format!("{age} ago, on a lost node"),
        Standing::Outdated => "may lack the last writes".into(),
        Standing::Eligible | Standing::OnRequest if point.role == Role::Unknown => {
            format!("on {}", point.node.as_deref().unwrap_or("-"))
        }
        Standing::Eligible | Standing::OnRequest => format!("{age} ago"),
    };
    format!("{} ({role}, {detail})", point.location)
}

/// One line for each point, to follow a message.
pub(super) fn offers(points: &[Point]) -> String {
    points.iter().map(|point| format!("\n  {}", describe(point))).collect()
}
