//! `skiff logs`, `exec` and `why` for a name without a kind, as in `skiff logs web` or `skiff why shop.example.com`. A
//! pod with that name comes first, as in kubectl.

use serde_json::Value;
use skiff_api::{Key, Kind, json};
use skiff_client::ListOptions;
use skiff_operations::release::view::Route;

use crate::args::{ExecArgs, LogsArgs, ProjectArgs, WhyArgs};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::table::non_empty_or;
use crate::verbs;

const WORKLOADS: [Kind; 6] =
    [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::CronJob, Kind::Job, Kind::Pod];

/// The other kinds that a name may stand for.
const OTHERS: [Kind; 4] = [Kind::Service, Kind::PersistentVolumeClaim, Kind::Node, Kind::Namespace];

pub(crate) async fn logs(cluster: &Cluster, args: &LogsArgs) -> Result<(), CliError> {
    let result = Box::pin(verbs::logs::run(cluster, args)).await;
    let name = args.target.first().map_or("", String::as_str);
    let Some((cluster, target)) = instead(cluster, name, &result).await else {
        return result;
    };
    let mut args = args.clone();
    args.target.splice(..1, [target]);
    Box::pin(verbs::logs::run(&cluster, &args)).await
}

pub(crate) async fn exec(cluster: &Cluster, args: &ExecArgs) -> Result<(), CliError> {
    let result = Box::pin(verbs::session::exec::run(cluster, &args.to, &args.command)).await;
    let Some((cluster, target)) = instead(cluster, &args.to.pod.pod, &result).await else {
        return result;
    };
    let mut to = args.to.clone();
    to.pod.pod = target;
    Box::pin(verbs::session::exec::run(&cluster, &to, &args.command)).await
}

pub(crate) async fn why(cluster: &Cluster, args: &WhyArgs) -> Result<(), CliError> {
    let name = args.object.join("/");
    if name.starts_with("project/")
        && !cluster.namespace_named
        && let Some(namespace) = super::namespace(&ProjectArgs::default())
    {
        let (cluster, _) = address(cluster, &Key::new(Kind::ConfigMap, &namespace, ""));
        return Box::pin(verbs::why::run(&cluster, args)).await;
    }
    if name.contains('/') {
        return Box::pin(verbs::why::run(cluster, args)).await;
    }
    let Some(key) = Box::pin(object(cluster, &name)).await else {
        // A server that does not answer is not a missing object.
        Box::pin(cluster.list(Kind::Deployment, Some(&cluster.namespace), &ListOptions::default()))
            .await?;
        return Err(CliError::Usage(format!(
            "namespace {} has no workload or host name {name:?}; choose another with -n, or give TYPE/NAME",
            cluster.namespace
        )));
    };
    let (cluster, target) = address(cluster, &key);
    let args = WhyArgs { object: vec![target], ..args.clone() };
    Box::pin(verbs::why::run(&cluster, &args)).await
}

/// The workload to try, if a command has found no pod with its name.
async fn instead(
    cluster: &Cluster,
    name: &str,
    result: &Result<(), CliError>,
) -> Option<(Cluster, String)> {
    let Err(CliError::Client(error)) = result else {
        return None;
    };
    if !error.is_not_found() {
        return None;
    }
    Some(address(cluster, &Box::pin(workload(cluster, name)).await?))
}

/// The cluster with an object's namespace, and the object as `TYPE/NAME`.
fn address(cluster: &Cluster, key: &Key) -> (Cluster, String) {
    let cluster = Cluster {
        client: cluster.client.clone(),
        namespace: non_empty_or(&key.namespace, &cluster.namespace).to_owned(),
        namespace_named: true,
    };
    (cluster, resource::display(key.kind, &key.name))
}

/// The workload with this name. Without `--namespace`, that of this directory's Compose file is searched too.
async fn workload(cluster: &Cluster, name: &str) -> Option<Key> {
    if name.is_empty() || name.contains('/') {
        return None;
    }
    let own = first(cluster, WORKLOADS.map(|kind| cluster.key(kind, name))).await;
    if own.is_some() || cluster.namespace_named {
        return own;
    }
    let namespace = super::namespace(&ProjectArgs::default())?;
    first(cluster, WORKLOADS.map(|kind| Key::new(kind, &namespace, name))).await
}

/// A workload, the Ingress with this host name, or another object.
async fn object(cluster: &Cluster, name: &str) -> Option<Key> {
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
        scopes.extend([super::namespace(&ProjectArgs::default()), None]);
    }
    let has_host = |ingress: &&Value| {
        Route::of(ingress).hosts.iter().any(|own| own.eq_ignore_ascii_case(host))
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
