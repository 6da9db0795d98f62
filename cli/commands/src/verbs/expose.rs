//! `skiff expose`: creates a Service for the pods of an existing object.

use serde_json::{Map, Value, json};
use skiff_api::Kind;
use skiff_objects::{AnyObject as _, Container, Service, ServicePort, ServiceSpec, Workload};

use crate::args::{DryRun, ExposeArgs};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Runs `skiff expose`.
pub(crate) async fn run(cluster: &Cluster, args: &ExposeArgs) -> Result<(), CliError> {
    let keys = resource::named_keys(cluster, &args.resources)?;
    if keys.len() > 1 && args.name.is_some() {
        let message = "--name can be used with only one resource";
        return Err(CliError::usage(message));
    }
    for key in keys {
        let exposed: Workload = cluster.client.get(&key).await?;
        create(cluster, &service(key.kind, &exposed, args)?, args.dry_run).await?;
    }
    Ok(())
}

async fn create(cluster: &Cluster, service: &Value, dry_run: DryRun) -> Result<(), CliError> {
    if dry_run != DryRun::Client {
        let options = dry_run.strict_options("kubectl-expose");
        let namespace = Some(cluster.namespace.as_str());
        let client = &cluster.client;
        let _: Value = client.create(Kind::Service, namespace, service, &options).await?;
    }
    let name = resource::display(Kind::Service, json::name(service));
    print::line(&format!("{name} exposed{}", dry_run.suffix()))
}

/// Builds the Service for an object's pods.
fn service(kind: Kind, exposed: &Workload, args: &ExposeArgs) -> Result<Value, CliError> {
    let selector = selector(kind, exposed)?;
    let ports = match args.port {
        Some(port) => vec![json!({"port": port, "protocol": args.protocol})],
        None => container_ports(kind, exposed),
    };
    if ports.is_empty() {
        let message = "couldn't find port via --port flag or introspection";
        return Err(CliError::usage(message));
    }
    let many = ports.len() > 1;
    let ports = ports.into_iter().enumerate().map(|(index, mut port)| {
        if let Some(target) = &args.target_port {
            let target = target.parse::<u16>().map_or_else(|_| json!(target), Value::from);
            ServicePort::of_mut(&mut port).set_target_port(target);
        }
        if many {
            ServicePort::of_mut(&mut port).set_name(format!("port-{}", index + 1));
        }
        port
    });
    let name = args.name.as_deref().unwrap_or(json::name(exposed));
    let mut spec = json!({"selector": selector, "ports": ports.collect::<Vec<_>>()});
    if let Some(of) = &args.service_type {
        ServiceSpec::of_mut(&mut spec).set_type(of.as_str());
    }
    if let Some(address) = &args.cluster_ip {
        ServiceSpec::of_mut(&mut spec).set_cluster_ip(address.as_str());
    }
    let labels = exposed.pointer("/metadata/labels").cloned();
    Ok(json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "labels": labels.unwrap_or_else(|| json!({}))},
        "spec": spec,
    }))
}

/// The labels that select the object's pods.
fn selector(kind: Kind, exposed: &Workload) -> Result<Map<String, Value>, CliError> {
    let refuse = |message: &str| Err(CliError::usage(message));
    let pointer = if kind == Kind::Pod {
        "/metadata/labels"
    } else if matches!(kind, Kind::Service | Kind::ReplicationController) {
        "/spec/selector"
    } else if matches!(kind, Kind::Deployment | Kind::ReplicaSet) {
        if !exposed.spec().selector().match_expressions().is_empty() {
            return refuse(
                "couldn't convert expressions: a Service selector supports only matchLabels",
            );
        }
        "/spec/selector/matchLabels"
    } else {
        return refuse(&format!("cannot expose a {}", kind.info().name));
    };
    match exposed.pointer(pointer).and_then(Value::as_object) {
        Some(labels) if !labels.is_empty() => Ok(labels.clone()),
        Some(_) | None if kind == Kind::Pod => {
            refuse("the pod has no labels and cannot be exposed")
        }
        Some(_) | None => refuse("the object has no pod selector and cannot be exposed"),
    }
}

/// The ports that the object's containers declare, or a Service's own ports.
fn container_ports(kind: Kind, exposed: &Value) -> Vec<Value> {
    if kind == Kind::Service {
        let ports = Service::of(exposed).spec().ports().iter();
        let plain = |port: &ServicePort| json!({"port": port.port_json(), "protocol": port.protocol_json()});
        return ports.map(plain).collect();
    }
    let containers = exposed.pod(kind).into_iter().flat_map(|pod| pod.spec().containers());
    let ports = containers.flat_map(Container::ports);
    ports
        .map(|port| json!({"port": port.container_port_json(), "protocol": port.protocol_json()}))
        .collect()
}
