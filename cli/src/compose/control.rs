//! `skiff compose stop`, `start` and `restart`. They change no version, so they make no release.

use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};
use skiff_api::k8s_openapi::api::apps::v1::Deployment;
use skiff_api::k8s_openapi::api::core::v1::Pod;
use skiff_api::{Key, Kind};
use skiff_client::{ListOptions, Patch, WriteOptions};
use skiff_engine::policy::release::STOPPED;
use skiff_operations::objects::POLL_INTERVAL;
use skiff_operations::release::Stored;
use skiff_operations::release::view::{service_of, start_patch};
use tokio::time::{Instant, sleep};

use super::project::ProjectName;
use super::{inspect, marks};
use crate::args::{ControlArgs, Rollout};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print;
use crate::verbs::rollout;

#[derive(Clone, Copy, Debug)]
pub(super) enum Verb {
    Stop,
    Start,
    Restart,
}

pub(super) async fn run(cluster: &Cluster, args: &ControlArgs, verb: Verb) -> Result<(), CliError> {
    let services = inspect::workloads(cluster, &args.of.project, &args.of.services).await?;
    let pods = services.iter().filter(|(key, _)| key.kind == Kind::Pod);
    for (key, _) in pods.filter(|_| !matches!(verb, Verb::Stop)) {
        let name = &key.name;
        let text = format!(
            "{name} runs to completion, so it is not started again; use `skiff compose up {name}`"
        );
        if !args.of.services.is_empty() {
            return Err(CliError::Usage(text));
        }
        print::note(&text);
    }
    match verb {
        Verb::Stop => {
            Box::pin(mark_stopped_pods(cluster, args, &services)).await?;
            stop(cluster, &services, args.timeout).await
        }
        Verb::Start => start(cluster, &services, args.timeout).await,
        Verb::Restart => {
            for name in deployments(&services) {
                rollout::run(cluster, &Rollout::Restart(inspect::parse(&[&name])?)).await?;
            }
            start(cluster, &services, args.timeout).await
        }
    }
}

/// Notes on their Services that these pods are deleted on purpose, so that they do not count as lost.
async fn mark_stopped_pods(
    cluster: &Cluster,
    args: &ControlArgs,
    services: &[Stored],
) -> Result<(), CliError> {
    let project = marks::project(cluster, &ProjectName::of(&args.of.project)?);
    for (pod, _) in services.iter().filter(|(key, _)| key.kind == Kind::Pod) {
        let basis = project.preview().await?;
        let mark = basis.record.current().map(|one| one.stop_mark(&pod.name));
        let patch = Patch::Merge(json!({"metadata": {"annotations": {STOPPED: mark}}}));
        let is_own = |(key, object): &&Stored| {
            key.kind == Kind::Service && service_of(object).as_deref() == Some(&pod.name)
        };
        if let Some((key, _)) = basis.live.iter().find(is_own) {
            let options = WriteOptions::default();
            let _: Value = cluster.client.patch(key, None, &patch, &options).await?;
        }
    }
    Ok(())
}

fn deployments(services: &[Stored]) -> impl Iterator<Item = String> {
    let keys = services.iter().map(|(key, _)| key);
    let keys = keys.filter(|key| key.kind == Kind::Deployment);
    keys.map(|key| resource::display(key.kind, &key.name))
}

async fn patch(cluster: &Cluster, key: &Key, patch: Value, done: &str) -> Result<(), CliError> {
    let patch = Patch::Merge(patch);
    let options = WriteOptions::default();
    let _: Value = cluster.client.patch(key, None, &patch, &options).await?;
    print::line(&format!(
        "{} {done}",
        resource::display(key.kind, &key.name)
    ))
}

fn has_ended(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// Stops services, and waits until none of their pods runs. A scheduled run goes on to its end.
pub(super) async fn stop(
    cluster: &Cluster,
    services: &[Stored],
    timeout: Duration,
) -> Result<(), CliError> {
    for (key, object) in services {
        if key.kind == Kind::CronJob {
            patch(
                cluster,
                key,
                json!({"spec": {"suspend": true}}),
                "suspended",
            )
            .await?;
        } else if let Ok(deployment) = Deployment::deserialize(object) {
            let count = deployment.spec.and_then(|spec| spec.replicas);
            if let Some(count) = count.filter(|count| *count > 0) {
                let meta = json!({"annotations": {STOPPED: count.to_string()}});
                patch(
                    cluster,
                    key,
                    json!({"metadata": meta, "spec": {"replicas": 0}}),
                    "scaled to 0",
                )
                .await?;
            }
        } else if Pod::deserialize(object).is_ok_and(|pod| !has_ended(&pod)) {
            let options = skiff_client::DeleteOptions::default();
            let _: Value = cluster.client.delete(key, &options).await?;
            let name = &key.name;
            print::line(&format!(
                "pod/{name} deleted; `skiff compose up` creates it again"
            ))?;
        }
    }
    let deadline = Instant::now() + timeout;
    for (key, _) in services {
        until_stopped(cluster, &key.name, deadline).await?;
    }
    Ok(())
}

async fn until_stopped(
    cluster: &Cluster,
    service: &str,
    deadline: Instant,
) -> Result<(), CliError> {
    let own = ListOptions::labels(format!("app={service}"));
    let scope = Some(cluster.namespace.as_str());
    loop {
        let pods = cluster.client.list::<Pod>(Kind::Pod, scope, &own).await?;
        let Some(pod) = pods.items.into_iter().find(|pod| !has_ended(pod)) else {
            return Ok(());
        };
        if Instant::now() >= deadline {
            let pod = pod.metadata.name.unwrap_or_default();
            let namespace = &cluster.namespace;
            return Err(CliError::Timeout {
                message: format!(
                    "{service} has not stopped; see `skiff why pod/{pod} -n {namespace}`"
                ),
                code: EXIT_TIMEOUT,
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Starts those of the services that are stopped, and waits until all are ready.
pub(super) async fn start(
    cluster: &Cluster,
    services: &[Stored],
    timeout: Duration,
) -> Result<(), CliError> {
    for (key, _) in services.iter().filter(|(key, _)| key.kind != Kind::Pod) {
        let stored: Value = cluster.client.get(key).await?;
        if crate::json::flag(&stored, "/spec/suspend") {
            patch(cluster, key, json!({"spec": {"suspend": false}}), "resumed").await?;
        } else if let Some(start) = start_patch(&stored) {
            patch(cluster, key, start, "scaled up").await?;
        }
    }
    let timeout = format!("--timeout={}s", timeout.as_secs());
    for name in deployments(services) {
        rollout::run(
            cluster,
            &Rollout::Status(inspect::parse(&[&name, &timeout])?),
        )
        .await?;
    }
    Ok(())
}
