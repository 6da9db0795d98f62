//! `skiff compose down`: deletes the objects that `up` created. Data is deleted only with `--volumes`, and then only
//! that of claims.

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_client::{DeleteOptions, Propagation};
use skiff_node_contract::host::VOLUMES;
use tokio::time::Instant;

use super::convert::EXTERNAL;
use super::marks;
use super::placement::HostData;
use super::project::ProjectName;
use crate::args::DownArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::delete;

/// Runs `skiff compose down`.
pub(super) async fn run(
    cluster: &Cluster,
    project: &ProjectName,
    args: &DownArgs,
) -> Result<(), CliError> {
    let namespace = &cluster.namespace;
    let existing = marks::existing(cluster, project).await?;
    let data = HostData::of(existing.iter().map(|(_, object)| object), namespace);
    data.record(cluster, project).await?;
    let (leaving, kept): (Vec<_>, Vec<_>) = existing.iter().partition(|(key, object)| {
        key.kind != Kind::PersistentVolumeClaim
            || args.volumes && json::annotation(object, EXTERNAL).is_empty()
    });
    remove(cluster, &leaving, Instant::now() + args.timeout).await?;
    if leaving.is_empty() {
        print::note(&format!(
            "No objects of project {} found in namespace {namespace}.",
            project.name
        ));
    }
    for (key, _) in kept {
        print::note(&format!("The claim {} stays.", key.name));
    }
    for name in data.directories {
        print::note(&format!(
            "The volume {VOLUMES}/{namespace}/{name} stays on its node."
        ));
    }
    Ok(())
}

/// Deletes objects, one kind after the other, and waits until they are gone.
pub(super) async fn remove(
    cluster: &Cluster,
    objects: &[&(Key, Value)],
    deadline: Instant,
) -> Result<(), CliError> {
    let options = DeleteOptions {
        // Foreground deletion keeps a Deployment until its pods are gone.
        propagation: Some(Propagation::Foreground),
        ..DeleteOptions::default()
    };
    for of_kind in objects.chunk_by(|a, b| a.0.kind == b.0.kind) {
        for (key, _) in of_kind {
            match cluster.client.delete(key, &options).await {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                Ok(_) | Err(_) => {}
            }
        }
        for (key, object) in of_kind {
            delete::until_gone(
                cluster,
                key,
                json::text(object, "/metadata/uid"),
                Some(deadline),
            )
            .await?;
            print::line(&format!(
                "{} deleted",
                resource::display(key.kind, &key.name)
            ))?;
        }
    }
    Ok(())
}
