//! `skiff compose down`: deletes the objects that `up` created. Volume directories stay on their nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skiff_api::Kind;
use skiff_client::{DeleteOptions, ListOptions, Propagation};
use tokio::time::Instant;

use super::marks::LABEL;
use super::storage::VOLUMES;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::delete;

/// The kinds that `up` creates, in deletion order. Workloads come first, so that their pods still have Services and
/// configuration while they terminate.
const KINDS: [Kind; 6] = [
    Kind::Deployment,
    Kind::Pod,
    Kind::Service,
    Kind::ConfigMap,
    Kind::Secret,
    Kind::NetworkPolicy,
];

/// Runs `skiff compose down` for the project `name`.
pub(super) async fn run(cluster: &Cluster, name: &str, timeout: Duration) -> Result<(), CliError> {
    let ours = ListOptions::labels(format!("{LABEL}={name}"));
    let scope = Some(cluster.namespace.as_str());
    let deadline = Instant::now() + timeout;
    let mut volume_dirs = BTreeSet::new();
    let mut is_empty = true;
    for kind in KINDS {
        let found = cluster.client.list::<Value>(kind, scope, &ours).await?;
        let mut leaving = Vec::new();
        for object in &found.items {
            let key = json::key(kind, object);
            let options = DeleteOptions {
                // Foreground deletion keeps a Deployment until its pods are gone.
                propagation: Some(Propagation::Foreground),
                ..DeleteOptions::default()
            };
            match cluster.client.delete(&key, &options).await {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                Ok(_) | Err(_) => {}
            }
            volume_dirs.extend(volumes(object));
            leaving.push((key, json::text(object, "/metadata/uid")));
        }
        for (key, uid) in leaving {
            delete::until_gone(cluster, &key, uid, Some(deadline)).await?;
            print::line(&format!("{} deleted", resource::display(kind, &key.name)))?;
            is_empty = false;
        }
    }
    if is_empty {
        print::note(&format!(
            "No objects of project {name} found in namespace {}.",
            cluster.namespace
        ));
    }
    for folder in volume_dirs {
        print::note(&format!("The volume {folder} stays on its node."));
    }
    Ok(())
}

/// The host directories of a workload's named volumes.
fn volumes(workload: &Value) -> Vec<String> {
    let pointers = ["/spec/template/spec/volumes", "/spec/volumes"];
    let volumes = pointers
        .iter()
        .flat_map(|pointer| json::items(workload, pointer));
    let paths = volumes.map(|volume| json::text(volume, "/hostPath/path"));
    let ours = paths.filter(|path| path.starts_with(VOLUMES));
    ours.map(str::to_owned).collect()
}
