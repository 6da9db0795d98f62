//! Finds the object that a name without a kind stands for, as in `skiff logs web` or `skiff why shop.example.com`.

use serde_json::Value;
use skiff_api::{Key, Kind, json};
use skiff_client::ListOptions;
use skiff_operations::release::view::Route;

use super::connect::Cluster;
use crate::args::ProjectArgs;

const WORKLOADS: [Kind; 6] = [
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::CronJob,
    Kind::Job,
    Kind::Pod,
];

/// The other kinds that a name may stand for.
const OTHERS: [Kind; 4] = [
    Kind::Service,
    Kind::PersistentVolumeClaim,
    Kind::Node,
    Kind::Namespace,
];

impl Cluster {
    /// The cluster with an object's namespace as its default.
    pub(crate) fn of(&self, key: &Key) -> Self {
        Self {
            client: self.client.clone(),
            namespace: key.namespace.to_string(),
            namespace_named: true,
        }
    }
}

/// The workload with this name. Without `--namespace`, that of this directory's Compose file is searched too.
pub(crate) async fn workload(cluster: &Cluster, name: &str) -> Option<Key> {
    if name.is_empty() || name.contains('/') {
        return None;
    }
    let own = first(cluster, WORKLOADS.map(|kind| cluster.key(kind, name))).await;
    if own.is_some() || cluster.namespace_named {
        return own;
    }
    let namespace = crate::compose::namespace(&ProjectArgs::default())?;
    first(
        cluster,
        WORKLOADS.map(|kind| Key::new(kind, &namespace, name)),
    )
    .await
}

/// A workload, the Ingress with this host name, or another object.
pub(crate) async fn object(cluster: &Cluster, name: &str) -> Option<Key> {
    if let Some(found) = workload(cluster, name).await {
        return Some(found);
    }
    if let Some(found) = ingress(cluster, name).await {
        return Some(found);
    }
    first(cluster, OTHERS.map(|kind| cluster.key(kind, name))).await
}

async fn first(cluster: &Cluster, keys: impl IntoIterator<Item = Key>) -> Option<Key> {
    for key in keys {
        if cluster.client.get::<Value>(&key).await.is_ok() {
            return Some(key);
        }
    }
    None
}

/// A user who may not list all Ingresses finds those of the namespace, and of this directory's Compose file.
async fn ingress(cluster: &Cluster, host: &str) -> Option<Key> {
    let mut scopes = vec![Some(cluster.namespace.clone())];
    if !cluster.namespace_named {
        scopes.extend([crate::compose::namespace(&ProjectArgs::default()), None]);
    }
    let has_host = |one: &&Value| {
        Route::of(one)
            .hosts
            .iter()
            .any(|own| own.eq_ignore_ascii_case(host))
    };
    for scope in scopes {
        let all = ListOptions::default();
        let listed = cluster.list(Kind::Ingress, scope.as_deref(), &all).await;
        if let Some(found) = listed.unwrap_or_default().iter().find(has_host) {
            return Some(json::key(Kind::Ingress, found));
        }
    }
    None
}
