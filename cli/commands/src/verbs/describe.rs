//! `skiff describe`: prints the details and events of objects in human-readable form.

mod claim;
mod ingress;
mod network;
mod node;
mod other;
mod pod;
mod policy;
mod sheet;
mod template;
mod workload;

use serde_json::Value;
use skiff_api::Kind;
use skiff_objects::{
    AnyObject as _, ConfigMap, CronJob, EndpointSlice, Endpoints, Ingress, IngressClass,
    NetworkPolicy, Node, PersistentVolumeClaim, Pod, ResourceQuota, Role, Secret, Service,
    Workload,
};

use crate::args::DescribeArgs;
use crate::client::connect::Cluster;
use crate::client::resource::{self, Filter};
use crate::json;
use crate::output::error::CliError;
use crate::output::{age, print};
use crate::verbs::events;
use sheet::Sheet;

/// Runs `skiff describe`.
pub(crate) async fn run(cluster: &Cluster, args: &DescribeArgs) -> Result<(), CliError> {
    let targets = resource::resolve(cluster, &args.selection.resources).await?;
    let filter = Filter::by_labels(args.selection.selector.as_deref(), args.all_namespaces);
    let found = resource::fetch(cluster, &targets, &filter).await?;
    if found.is_empty() {
        resource::note_empty(cluster, &targets, args.all_namespaces);
    }
    for (index, (kind, object)) in found.iter().enumerate() {
        if index > 0 {
            print::text("\n\n")?;
        }
        let text = describe(cluster, *kind, object).await?;
        print::text(&text)?;
    }
    Ok(())
}

async fn describe(cluster: &Cluster, kind: Kind, object: &Value) -> Result<String, CliError> {
    let mut sheet = Sheet::default();
    match kind {
        Kind::Pod => pod::describe(Pod::of(object), &mut sheet),
        Kind::Node => {
            let pods = node::pods(cluster, object).await?;
            node::describe(Node::of(object), &pods, &mut sheet);
        }
        Kind::Deployment => {
            let sets = workload::owned(cluster, Workload::of(object), Kind::ReplicaSet).await?;
            workload::deployment(Workload::of(object), &sets, &mut sheet);
        }
        Kind::ReplicaSet => {
            let pods = workload::owned(cluster, Workload::of(object), Kind::Pod).await?;
            workload::replica_set(Workload::of(object), &pods, &mut sheet);
        }
        Kind::CronJob => workload::cron_job(CronJob::of(object), &mut sheet),
        Kind::PersistentVolumeClaim => claim::describe(
            PersistentVolumeClaim::of(object),
            claim::users(cluster, object).await,
            &mut sheet,
        ),
        Kind::Secret => other::secret(Secret::of(object), &mut sheet),
        Kind::Service => {
            let (namespace, name) = (json::namespace(object), json::name(object));
            let slices = network::slices(cluster, namespace, Some(name)).await?;
            network::service(Service::of(object), &slices, &mut sheet);
        }
        Kind::Endpoints => network::endpoints(Endpoints::of(object), &mut sheet),
        Kind::EndpointSlice => network::slice(EndpointSlice::of(object), &mut sheet),
        Kind::Ingress => {
            let behind = ingress::targets(cluster, object).await?;
            ingress::ingress(Ingress::of(object), &behind, &mut sheet);
        }
        Kind::IngressClass => ingress::class(IngressClass::of(object), &mut sheet),
        Kind::NetworkPolicy => policy::describe(NetworkPolicy::of(object), &mut sheet),
        Kind::ConfigMap => other::config_map(ConfigMap::of(object), &mut sheet),
        Kind::Role | Kind::ClusterRole => other::role(Role::of(object), &mut sheet),
        Kind::ResourceQuota => other::quota(ResourceQuota::of(object), &mut sheet),
        Kind::StatefulSet | Kind::DaemonSet | Kind::Job | Kind::ReplicationController => {
            workload::other(Workload::of(object), &mut sheet)
        }
        _ => other::describe(object, &mut sheet),
    }
    if kind != Kind::Event {
        let key = json::key(kind, object);
        let uid = object.metadata().uid();
        let events = events::about(cluster, &key, uid).await?;
        sheet.events(&events, age::now());
    }
    Ok(sheet.text())
}
