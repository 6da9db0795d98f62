//! Docker Compose's `-t`: shortens the grace period of the pods that a command stops.

use std::convert::Infallible;

use skiff_api::Kind;
use skiff_client::{DeleteOptions, ListOptions};
use skiff_objects::Pod;
use skiff_operations::objects::POLL_INTERVAL;
use skiff_operations::release::Stored;
use skiff_operations::release::view::{Template, is_workload};

use crate::args::GraceArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;

/// Runs a command that stops pods of `services`.
pub(super) async fn within<T>(
    cluster: &Cluster,
    services: impl IntoIterator<Item = &Stored>,
    grace: GraceArgs,
    command: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let Some(seconds) = grace.seconds else {
        return command.await;
    };
    let mut names = Vec::new();
    for (key, workload) in services.into_iter().filter(|(key, _)| is_workload(key)) {
        let own = Template::of(workload).spec().termination_grace_period_seconds_opt();
        if let Some(own) = own.filter(|own| *own < seconds.into()) {
            return Err(CliError::Usage(format!(
                "a pod's grace period cannot be extended, and {} has {own}s; deploy it with `stop_grace_period: {seconds}s`",
                key.name
            )));
        }
        names.push(&*key.name);
    }
    if names.is_empty() {
        return command.await;
    }
    let selector = ListOptions::labels(format!("app in ({})", names.join(",")));
    tokio::select! {
        ended = command => ended,
        // With 0, a pod would count as gone before its processes are.
        never = hurry(cluster, &selector, seconds.max(1)) => match never {},
    }
}

/// A request that fails leaves a pod its whole grace period, until the next round.
async fn hurry(cluster: &Cluster, selector: &ListOptions, seconds: u32) -> Infallible {
    loop {
        let pods = cluster.list_as::<Pod>(Kind::Pod, Some(&cluster.namespace), selector);
        for pod in pods.await.unwrap_or_default() {
            let metadata = pod.metadata();
            if metadata.deletion_grace_period_seconds() > seconds.into() {
                let options = DeleteOptions {
                    grace_seconds: Some(seconds),
                    uid: Some(metadata.uid().to_owned()),
                    ..DeleteOptions::default()
                };
                let key = cluster.key(Kind::Pod, metadata.name());
                cluster.client.delete(&key, &options).await.ok();
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
