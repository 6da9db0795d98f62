//! Finds the hostname under which each service has written its data, and records that of imported data.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, NODE_LOST};
use skiff_client::ListOptions;
use skiff_client::request::object_path;
use skiff_objects::{AnyObject as _, Pod};
use skiff_operations::release::view::{self, is_workload};
use skiff_operations::release::{Basis, Stored, Target};
use skiff_records::release::DEFAULT_HOSTNAME;
use skiff_records::request::Request;

use crate::client::connect::Cluster;
use crate::compose::{marks, text};
use crate::output::error::CliError;

/// The annotation of an imported claim with the hostnames of the containers that used its volume, as a JSON object.
const IMPORTED: &str = "compose.skiff.io/hostnames";

/// Hostnames, by the service's name in the cluster.
pub(super) type Hostnames = BTreeMap<String, String>;

/// The hostname of each service that has had one: that of its imported data, of its workload, or of its last release.
pub(super) async fn recorded(cluster: &Cluster, basis: &Basis) -> Result<Hostnames, CliError> {
    let mut hostnames = Hostnames::new();
    for service in basis.record.current().iter().flat_map(|release| &release.services) {
        let kinds = [Kind::Deployment, Kind::Pod, Kind::CronJob];
        let workload = kinds.into_iter().find_map(|kind| basis.object(kind, service));
        hostnames.extend(workload.and_then(written).map(|name| (service.clone(), name)));
    }
    for (key, workload) in basis.live.iter().filter(|(key, _)| is_workload(key)) {
        let hostname = match written(workload) {
            None if key.kind == Kind::Pod => Some(key.name.to_string()),
            None if basis.replicas(&key.name) == Some(1) => pod_name(cluster, &key.name).await?,
            written => written,
        };
        hostnames.extend(hostname.map(|name| (key.name.to_string(), name)));
    }
    for (_, claim) in &basis.live {
        let listed = claim.metadata().annotations().text(IMPORTED);
        hostnames.extend(serde_json::from_str::<Hostnames>(listed).unwrap_or_default());
    }
    hostnames.retain(|_, name| text::name(name) == *name);
    Ok(hostnames)
}

/// Gives a service that is renamed the hostname under which its data was written.
pub(super) fn pass_on(basis: &Basis, target: &Target, hostnames: &mut Hostnames) {
    for (service, former) in basis.renamed(target) {
        if let Some(hostname) = hostnames.get(&former).cloned() {
            hostnames.entry(service).or_insert(hostname);
        }
    }
}

/// The hostname that a workload's pods have, or would have if there were only one.
fn written(workload: &Value) -> Option<String> {
    let pod = Pod::of(view::pod(workload));
    let kept = pod.metadata().annotations().get(DEFAULT_HOSTNAME);
    pod.spec().hostname_opt().or(kept).map(str::to_owned)
}

/// The name of a service's pod, which is its hostname if its template has none.
async fn pod_name(cluster: &Cluster, service: &str) -> Result<Option<String>, CliError> {
    let options = ListOptions::labels(format!("app={service}"));
    let pods: Vec<Pod> = cluster.list_as(Kind::Pod, Some(&cluster.namespace), &options).await?;
    let serving = pods.iter().max_by_key(|pod| {
        let is_leaving =
            pod.metadata().has_deletion_timestamp() || pod.status().reason() == NODE_LOST;
        (pod.status().phase() != "Pending", !is_leaving, pod.status().phase() == "Running")
    });
    Ok(serving.map(|pod| text::name(pod.metadata().name())))
}

/// The writes that note on an imported claim under which hostnames its data was written, and give them to the deployed
/// services that have a default one.
pub(super) fn writes(
    cluster: &Cluster,
    claim: &Key,
    hostnames: &Hostnames,
    live: &[Stored],
) -> Vec<Request> {
    if hostnames.is_empty() {
        return Vec::new();
    }
    let patch = |key: &Key, patch| Request::new("PATCH", object_path(key, None), &patch);
    let listed = json!({"metadata": {"annotations": {IMPORTED: json!(hostnames).to_string()}}});
    let mut writes = vec![patch(claim, listed)];
    for (service, name) in hostnames.iter().filter(|(_, name)| text::name(name) == **name) {
        let pod = Pod::of(view::pod(marks::find(live, &[Kind::Deployment], service)));
        if pod.metadata().annotations().has(DEFAULT_HOSTNAME) && pod.spec().has_hostname() {
            let template = json!({"metadata": {"annotations": {DEFAULT_HOSTNAME: name}}, "spec": {"hostname": name}});
            let key = cluster.key(Kind::Deployment, service);
            writes.push(patch(&key, json!({"spec": {"template": template}})));
        }
    }
    writes
}
