//! Registers a server's custom kinds, from API discovery. They stay registered for the life of the process.

use serde_json::Value;
use skiff_api::json::{items, text, texts};
use skiff_api::{CustomKind, Kind, Resource, Scope, Subresource};

use crate::{Client, ClientError, Request};

/// `Accept` value for aggregated discovery: all groups, versions and kinds in one response.
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// One version of a kind that is not built in.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Discovered {
    /// The registered kind.
    pub kind: Kind,
    /// Whether it can be watched, unlike metrics and reviews.
    pub is_stored: bool,
}

/// Registers the server's custom kinds. The versions of each are returned in order of preference.
///
/// # Errors
/// If the discovery request fails.
pub async fn register_kinds(client: &Client) -> Result<Vec<Discovered>, ClientError> {
    let groups: Value = client.json(Request::get("/apis").accept(AGGREGATED)).await?;
    let mut found = Vec::new();
    for group in items(&groups, "/items") {
        let name = text(group, "/metadata/name");
        for version in items(group, "/versions") {
            for resource in items(version, "/resources") {
                let is_stored = texts(resource, "/verbs").any(|verb| verb == "watch");
                let kind = register_kind(name, text(version, "/version"), resource);
                found.extend(kind.map(|kind| Discovered { kind, is_stored }));
            }
        }
    }
    Ok(found)
}

/// Registers a discovered resource if it is a custom kind.
fn register_kind(group: &str, version: &str, resource: &Value) -> Option<Kind> {
    let name = text(resource, "/responseKind/kind");
    let words = |pointer| texts(resource, pointer).collect::<Vec<_>>();
    if Kind::in_group(group, name).is_some()
        || name.is_empty()
        || !group.contains('.')
        || group == Resource::EVENTS.group()
    {
        return None;
    }
    let parts = items(resource, "/subresources").iter().filter_map(|part| {
        match text(part, "/subresource") {
            "status" => Some(Subresource::Status),
            "scale" => Some(Subresource::Scale),
            _ => None,
        }
    });
    Kind::custom(&CustomKind {
        group,
        version,
        name,
        plural: text(resource, "/resource"),
        scope: match text(resource, "/scope") {
            "Cluster" => Scope::Cluster,
            _ => Scope::Namespaced,
        },
        singular: text(resource, "/singularResource"),
        short_names: &words("/shortNames"),
        categories: &words("/categories"),
        subresources: &parts.collect::<Vec<_>>(),
    })
}
