//! `skiff autoscale`: creates a HorizontalPodAutoscaler for a workload.

use serde_json::{Value, json};
use skiff_api::autoscaler::utilization;
use skiff_api::usage::{LATENCY, REQUESTS, ZERO_AFTER};
use skiff_api::{Kind, Subresource};
use skiff_client::WriteOptions;

use crate::args::AutoscaleArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::print;

/// Runs `skiff autoscale`.
pub(crate) async fn run(cluster: &Cluster, args: &AutoscaleArgs) -> Result<(), CliError> {
    let target = resource::parse_slashed(&args.object.join("/"))?;
    let (info, workload) = (target.kind.info(), target.names.concat());
    if !info.has(Subresource::Scale) {
        return Err(CliError::Usage(format!("{} cannot be scaled", info.plural)));
    }
    cluster.get(target.kind, &workload).await?;
    let name = args.name.as_ref().unwrap_or(&workload);
    let zero_after = args.zero_after.as_ref();
    let annotations = zero_after.map(|after| json!({ZERO_AFTER: after}));
    let autoscaler = json!({
        "metadata": {"name": name, "annotations": annotations},
        "spec": {
            "scaleTargetRef": {"apiVersion": info.api_version(), "kind": info.name, "name": workload},
            "minReplicas": args.min,
            "maxReplicas": args.max,
            "metrics": metrics(args, args.service.as_ref().unwrap_or(&workload)),
        },
    });
    let (client, namespace) = (&cluster.client, Some(cluster.namespace.as_str()));
    let kind = Kind::HorizontalPodAutoscaler;
    let options = WriteOptions::by("kubectl-autoscale");
    let _: Value = client.create(kind, namespace, &autoscaler, &options).await?;
    print::line(&format!("{} autoscaled", resource::display(kind, name)))
}

fn metrics(args: &AutoscaleArgs, service: &str) -> Value {
    let average = |amount: &str| json!({"type": "AverageValue", "averageValue": amount});
    let of_pods = |name, target: &str| match target.strip_suffix('%').map(str::parse::<u32>) {
        Some(Ok(percent)) => utilization(name, &percent.into()),
        Some(Err(_)) | None => {
            json!({"type": "Resource", "resource": {"name": name, "target": average(target)}})
        }
    };
    let service = json!({"apiVersion": "v1", "kind": "Service", "name": service});
    let of_service = |name: &str, target: Value| {
        let source =
            json!({"describedObject": service, "metric": {"name": name}, "target": target});
        json!({"type": "Object", "object": source})
    };
    let latency = args
        .latency
        .map(|time| json!({"type": "Value", "value": format!("{}m", time.as_millis())}));
    let all = [
        args.cpu.as_ref().map(|target| of_pods("cpu", target)),
        args.memory.as_ref().map(|target| of_pods("memory", target)),
        args.requests.as_ref().map(|rate| of_service(REQUESTS, average(rate))),
        latency.map(|target| of_service(LATENCY, target)),
    ];
    all.into_iter().flatten().collect()
}
