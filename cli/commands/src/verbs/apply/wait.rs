//! `apply --wait`: waits for the applied objects, and says which are ready.

use std::time::Duration;

use skiff_api::{Key, Kind};
use skiff_operations::objects::{blocking, ready};

use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::operation;

/// Waits until all workloads and pods in `applied` are ready, then prints a line for each.
pub(crate) async fn until_ready(
    cluster: &Cluster,
    applied: &[Key],
    timeout: Duration,
) -> Result<(), CliError> {
    ready::until(&cluster.client, applied, timeout, &operation::printer()).await?;
    warn_about_routes(cluster, applied).await;
    let mut keys = applied.iter().filter(|key| ready::has_readiness(key.kind));
    keys.try_for_each(|key| {
        print::line(&format!("{} ready", resource::display(key.kind, &key.name)))
    })
}

/// Ready pods do not show that the Services and Ingresses in front of them work.
async fn warn_about_routes(cluster: &Cluster, applied: &[Key]) {
    for key in applied.iter().filter(|key| matches!(key.kind, Kind::Service | Kind::Ingress)) {
        if let Some(problem) =
            blocking::first(&cluster.client, key).await.filter(|problem| problem.is_alarming())
        {
            let name = resource::display(key.kind, &key.name);
            print::warning(&format!("{name} does not work: {}", blocking::line(&problem)));
        }
    }
}
