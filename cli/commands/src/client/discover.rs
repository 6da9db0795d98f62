//! Registers custom kinds, from API discovery and from CustomResourceDefinitions in the manifests being applied. They
//! stay registered for the life of the process.

use skiff_api::definition::Definition;
use skiff_api::{CustomKind, Kind};
use skiff_client::{ClientError, discovery};
use skiff_objects::CustomResourceDefinition;

use crate::client::connect::Cluster;

/// Registers the server's custom kinds and returns whether there are any.
///
/// # Errors
/// If the discovery request fails.
pub(crate) async fn fetch_kinds(cluster: &Cluster) -> Result<bool, ClientError> {
    Ok(!discovery::register_kinds(&cluster.client).await?.is_empty())
}

/// Registers the kind that a CustomResourceDefinition in a manifest defines.
pub(crate) fn register_definition(definition: &CustomResourceDefinition) {
    let Some(defined) = Definition::read(definition) else {
        return;
    };
    let versions = definition.spec().versions().iter();
    for version in versions.filter(|version| version.served()) {
        // Ignore a failure: the server reports an invalid definition when it is applied.
        let _known = Kind::custom(&CustomKind {
            version: version.name(),
            singular: &defined.names.kind.to_ascii_lowercase(),
            ..CustomKind::new(
                definition.spec().group(),
                &defined.names.plural,
                &defined.names.kind,
                defined.kind.info().scope,
            )
        });
    }
}
