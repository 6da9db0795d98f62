//! Keeps a deployment into a clone from acting on the original.

use skiff_api::k8s_openapi::api::core::v1::Namespace;
use skiff_api::{Key, Kind, Reason};
use skiff_engine::policy::backup::clones::{CloneHosts, shared};
use skiff_objects::Pod;
use skiff_operations::release::{Target, view};

use crate::client::connect::Cluster;
use crate::output::error::CliError;

/// `None` unless the namespace is a clone. For a user who cannot read that, the server still derives the names.
pub(super) async fn hosts(cluster: &Cluster) -> Result<Option<CloneHosts>, CliError> {
    let key = Key::cluster(Kind::Namespace, &cluster.namespace);
    let namespace = match cluster.client.get_opt::<Namespace>(&key).await {
        Err(error) if error.is(Reason::Forbidden) => None,
        found => found?,
    };
    Ok(namespace.and_then(|namespace| CloneHosts::of(&namespace.metadata)))
}

/// Refuses a service that could change what the original uses.
pub(super) fn check(namespace: &str, target: &Target) -> Result<(), CliError> {
    for service in &target.services {
        let pod = service.workload().map(|desired| view::pod(&desired.value));
        if let Some(cause) = pod.and_then(|pod| shared(Pod::of(pod).spec())) {
            return Err(CliError::Usage(format!(
                "{namespace} is a clone, and {} could change what the original uses, because {cause}; \
                 use a named volume or a read-only mount, or pass --force if the original does not use it",
                service.name
            )));
        }
    }
    Ok(())
}
