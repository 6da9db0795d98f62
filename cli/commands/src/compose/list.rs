//! `skiff compose ps` and `ls`. For scripts they print Docker Compose's words and fields.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::{Kind, Reason};
use skiff_client::ListOptions;
use skiff_objects::{Pod, Workload};

use super::inspect::{Deployed, parse};
use super::marks;
use crate::args::{ListingFormat, LsArgs, PsArgs};
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::Table;
use crate::verbs;

pub(super) async fn ps(cluster: &Cluster, args: &PsArgs) -> Result<(), CliError> {
    let deployed = Deployed::read(cluster, &args.of.project, &args.of.services).await?;
    let listing = &args.listing;
    let is_table = listing.format == ListingFormat::Table && !listing.quiet && !args.only_services;
    if is_table && args.status.is_empty() {
        if deployed.note_if_down(cluster) {
            return Ok(());
        }
        deployed.check(cluster)?;
        let selector = format!("--selector={}", deployed.selector());
        return verbs::get::run(cluster, &parse(&["pods", "--output=wide", &selector])?).await;
    }
    // Scripts ask in this way whether anything runs.
    if deployed.selected().next().is_none() {
        return Ok(());
    }
    let own = ListOptions::labels(deployed.selector());
    let mut pods: Vec<Pod> = cluster.list_as(Kind::Pod, Some(&cluster.namespace), &own).await?;
    pods.retain(|pod| match args.status[..] {
        [] => listing.all || matches!(state(pod), "running" | "restarting"),
        _ => args.status.iter().any(|wanted| wanted == state(pod)),
    });
    let names = pods.iter().map(|pod| pod.metadata().name());
    let project = super::project::Project::read(&args.of.project).ok();
    let service = |pod: &Pod| {
        let name = pod.metadata().labels().text("app");
        project.as_ref().and_then(|project| project.written_name(name)).unwrap_or(name).to_owned()
    };
    let lines: Vec<String> = if args.only_services {
        let services: BTreeSet<String> = pods.iter().map(service).collect();
        services.into_iter().collect()
    } else if listing.quiet {
        names.map(str::to_owned).collect()
    } else if !is_table {
        pods.iter().map(|pod| fields(&deployed.id.name, &service(pod), pod).to_string()).collect()
    } else if pods.is_empty() {
        Vec::new()
    } else {
        let words: Vec<&str> = ["pods", "--output=wide"].into_iter().chain(names).collect();
        return verbs::get::run(cluster, &parse(&words)?).await;
    };
    lines.iter().try_for_each(|line| print::line(line))
}

/// The state that Docker would give a pod's container.
fn state(pod: &Pod) -> &'static str {
    let container = pod.status().container_statuses().first();
    match pod.status().phase() {
        _ if pod.metadata().deletion_timestamp().is_some() => "removing",
        "Succeeded" | "Failed" => "exited",
        "Running" if container.is_some_and(|status| status.state().running().exists()) => "running",
        "Running" => "restarting",
        _ => "created",
    }
}

fn fields(project: &str, service: &str, pod: &Pod) -> Value {
    let (container, status) =
        (pod.spec().containers().first(), pod.status().container_statuses().first());
    let is_ready = status.is_some_and(|status| status.ready());
    let has_check = container.is_some_and(|container| container.readiness_probe().exists());
    // Only the node knows whether the image has a check, unless that fails.
    let health = match (state(pod), is_ready) {
        ("running", false) => "unhealthy",
        ("running", true) if has_check => "healthy",
        _ => "",
    };
    let name = pod.metadata().name();
    json!({
        "ID": name, "Name": name, "Project": project, "Service": service, "State": state(pod), "Health": health,
        "Image": container.map(|container| container.image()),
        "ExitCode": status.map_or(0, |status| status.state().terminated().exit_code()),
    })
}

pub(super) async fn ls(cluster: &Cluster, args: &LsArgs) -> Result<(), CliError> {
    let labelled = ListOptions::labels(marks::LABEL.to_owned());
    let own = Some(cluster.namespace.as_str());
    // The number of services in each state, by project and namespace.
    let mut projects = BTreeMap::<(String, String), BTreeMap<&str, usize>>::new();
    for kind in [Kind::Deployment, Kind::Pod, Kind::CronJob] {
        let scope = if cluster.namespace_named { own } else { None };
        let workloads: Vec<Workload> = match cluster.list_as(kind, scope, &labelled).await {
            Err(error) if error.is(Reason::Forbidden) => {
                cluster.list_as(kind, own, &labelled).await?
            }
            listed => listed?,
        };
        for workload in &workloads {
            let metadata = workload.metadata();
            let project = metadata.labels().text(marks::LABEL).to_owned();
            let counts = projects.entry((project, metadata.namespace().to_owned())).or_default();
            *counts.entry(service_state(kind, workload)).or_default() += 1;
        }
    }
    projects.retain(|(name, _), counts| {
        (args.listing.all || counts.keys().any(|state| *state != "exited"))
            && args.filter.as_ref().is_none_or(|part| name.contains(part))
    });
    let rows = projects.into_iter().map(|((name, namespace), counts)| {
        let states: Vec<_> =
            counts.iter().map(|(state, count)| format!("{state}({count})")).collect();
        [name, namespace, states.join(", ")]
    });
    if args.listing.quiet {
        return rows.into_iter().try_for_each(|[name, ..]| print::line(&name));
    }
    if args.listing.format == ListingFormat::Json {
        let items = rows.map(|[name, namespace, status]| json!({"Name": name, "Namespace": namespace, "Status": status}));
        return print::line(&items.collect::<Value>().to_string());
    }
    let mut table = Table::new(&["NAME", "NAMESPACE", "STATUS"]);
    rows.for_each(|row| table.row(row.into()));
    print::table(&table, "No project runs.")
}

fn service_state(kind: Kind, workload: &Value) -> &'static str {
    let deployment = Workload::of(workload);
    match kind {
        Kind::Pod => state(Pod::of(workload)),
        Kind::CronJob if skiff_objects::CronJob::of(workload).spec().suspend() => "exited",
        Kind::CronJob => "scheduled",
        _ if deployment.spec().replicas() == 0 => "exited",
        _ if deployment.status().ready_replicas() == 0 => "restarting",
        _ => "running",
    }
}
