//! Finds the objects that a user's short names stand for.

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Reason, json};
use skiff_client::ListOptions;
use skiff_objects::AnyObject as _;
use skiff_operations::objects::write::{Desired, Form};
use skiff_records::release::{COMPOSE_PROJECT, VOLUME};

use super::connect::Cluster;
use crate::output::error::CliError;

const WORKLOADS: [Kind; 6] =
    [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::CronJob, Kind::Job, Kind::Pod];

/// The workload with this name.
pub(crate) async fn workload(cluster: &Cluster, name: &str) -> Option<Key> {
    if name.is_empty() || name.contains('/') {
        return None;
    }
    // A service such as `my_api` has the name `my-api` in the cluster.
    let name = name.replace('_', "-");
    first(cluster, WORKLOADS.map(|kind| cluster.key(kind, &name))).await
}

/// The claim with this name, or else the only one that a project of the namespace has for the volume with this name.
pub(crate) async fn claim(cluster: &Cluster, name: &str) -> Key {
    let kind = Kind::PersistentVolumeClaim;
    let all = ListOptions::default();
    let claims = cluster.list(kind, Some(&cluster.namespace), &all).await.unwrap_or_default();
    let is_its_volume =
        |claim: &&Value| {
            claim.metadata().labels().get(COMPOSE_PROJECT).is_some_and(|project| {
                json::annotation(claim, VOLUME) == format!("{project}_{name}")
            })
        };
    let is_taken = claims.iter().any(|claim| json::name(claim) == name);
    match claims.iter().filter(is_its_volume).collect::<Vec<_>>()[..] {
        [only] if !is_taken => json::key(kind, only),
        _ => cluster.key(kind, name),
    }
}

/// The first of these objects that exists.
pub(crate) async fn first(cluster: &Cluster, keys: impl IntoIterator<Item = Key>) -> Option<Key> {
    for key in keys {
        if cluster.client.get::<Value>(&key).await.is_ok() {
            return Some(key);
        }
    }
    None
}

/// The cluster's namespace as an object to create, unless it exists or the user may not know.
pub(crate) async fn missing_namespace(cluster: &Cluster) -> Result<Option<Desired>, CliError> {
    let key = Key::cluster(Kind::Namespace, &cluster.namespace);
    let is_missing = match cluster.client.get_opt::<Value>(&key).await {
        Err(error) if error.is(Reason::Forbidden) => false,
        found => found?.is_none(),
    };
    let value = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": key.name}});
    Ok(is_missing.then(|| Desired::new(key, value, Form::Manifest)))
}
