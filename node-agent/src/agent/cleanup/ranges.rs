//! Lists the address ranges in use on this machine, so that a new cluster can avoid them.

use skiff_network::catalog::Cidr;
use skiff_network::routes::Kernel;

use crate::host::record;
use crate::runtime::docker::DockerLeftovers;

/// The ranges of this machine's interfaces and routes, of Docker's networks, and of clusters with an agent record here.
/// Sources that cannot be queried are skipped.
pub async fn used(docker_host: Option<&str>) -> Vec<Cidr> {
    let docker = async {
        match docker_host.map(DockerLeftovers::connect) {
            Some(Ok(docker)) => docker.ranges().await.unwrap_or_default(),
            Some(Err(_)) | None => Vec::new(),
        }
    };
    let (kernel, docker) = tokio::join!(of_kernel(), docker);
    let recorded = record::all()
        .into_iter()
        .filter_map(|record| record.ranges)
        .flat_map(|ranges| [ranges.pods, ranges.services]);
    let parsed = docker.into_iter().chain(recorded).filter_map(|range| range.parse().ok());
    kernel.into_iter().chain(parsed).collect()
}

/// The ranges of this machine's interfaces and routes.
pub async fn of_kernel() -> Vec<Cidr> {
    let listed = async { Kernel::open()?.ranges().await };
    listed.await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot list the address ranges in use on this machine");
        Vec::new()
    })
}
