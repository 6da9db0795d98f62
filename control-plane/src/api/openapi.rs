//! The subset of OpenAPI that clients need: the schemas of all kinds, which kinds can be patched, and with which
//! parameters. kubectl reads it to learn whether the server supports field validation and dry runs, and `kubectl
//! explain` prints the schemas.

mod custom;
mod descriptions;
mod types;
mod v2;

use std::collections::BTreeMap;

use axum::response::Response;
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::{Map, Value, json};
use skiff_api::{Resource, Scope};
use skiff_engine::State;

use super::path::GroupVersion;
use crate::http::response;
use types::OpenApiVersion;

/// Cache key in document URLs. It must change whenever the built-in documents may change.
const HASH: &str = concat!(env!("CARGO_PKG_VERSION"), "-10");

/// The start of the media types of OpenAPI v2 in protobuf.
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2";

/// Serves `/openapi/v3`: the index of the per-group documents.
pub(super) fn root(state: &State) -> Response {
    // The sum of a group's CRD revisions goes into the URL, so that a changed CRD invalidates client caches.
    let mut revisions = BTreeMap::<String, u64>::new();
    for of in state.resources() {
        let revision = of.definition().map_or(0, |object| object.revision().0);
        *revisions.entry(prefix(&of)).or_default() += revision;
    }
    let paths: BTreeMap<_, _> = revisions
        .iter()
        .map(|(path, revisions)| {
            let url = format!("/openapi/v3{path}?hash={HASH}-{revisions}");
            (path.trim_start_matches('/'), json!({"serverRelativeURL": url}))
        })
        .collect();
    response::ok(&json!({"paths": paths}))
}

/// Serves the OpenAPI v3 document of one group version, such as `/openapi/v3/apis/apps/v1`.
pub(super) fn document(version: &GroupVersion, state: &State) -> Option<Response> {
    let served: Vec<Resource> = state
        .resources()
        .filter(|of| of.group() == version.group && of.version() == version.version)
        .collect();
    let paths: Map<_, _> = served.iter().flat_map(|of| paths(of, OpenApiVersion::V3)).collect();
    if paths.is_empty() {
        return None;
    }
    let document = json!({
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": kubernetes_version()},
        "paths": paths,
        "components": {"schemas": types::definitions(OpenApiVersion::V3, served.into_iter())},
    });
    Some(response::ok(&document))
}

/// Serves `/openapi/v2` as JSON, or as protobuf if the client lists that first, as kubectl does.
pub(super) fn legacy(headers: &HeaderMap, state: &State) -> Response {
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("");
    let definitions = types::definitions(OpenApiVersion::V2, state.resources());
    let mut offers = accept.split(',').map(str::trim);
    let chosen = offers
        .find(|media| [PROTOBUF, "application/json"].iter().any(|known| media.starts_with(known)));
    if !chosen.is_some_and(|media| media.starts_with(PROTOBUF)) {
        let paths: Map<_, _> =
            state.resources().flat_map(|of| paths(&of, OpenApiVersion::V2)).collect();
        let info = json!({"title": "Kubernetes", "version": kubernetes_version()});
        let document =
            json!({"swagger": "2.0", "info": info, "paths": paths, "definitions": definitions});
        return response::ok(&document);
    }
    // Do not echo the media type that kubectl requests: it contains an "@", which kubectl rejects in a Content-Type
    // header.
    let media = HeaderValue::from_static("application/octet-stream");
    let document = v2::document(&definitions, state.resources());
    response::full(StatusCode::OK, media, document)
}

fn kubernetes_version() -> String {
    format!("v{}.0", skiff_api::schema::VERSION)
}

/// The paths of a resource, with their operations.
fn paths(of: &Resource, edition: OpenApiVersion) -> Map<String, Value> {
    let operation = |action| operation(of, action, edition);
    let mut paths = Map::new();
    let collection = collection_path(of);
    let item_path = format!("{collection}/{{name}}");
    paths.insert(collection, json!({"post": operation("post")}));
    // `kubectl explain` 1.27 finds a kind by the path that lists it in all namespaces.
    let all = format!("{}/{}", prefix(of), of.kind().info().plural);
    super::json::set(paths.entry(all).or_insert(json!({})), "get", operation("list"));
    paths.insert(item_path, json!({"put": operation("put"), "patch": operation("patch")}));
    paths
}

/// The path prefix of the resource's group version, such as `/api/v1` or `/apis/apps/v1`.
fn prefix(of: &Resource) -> String {
    if of.group().is_empty() {
        format!("/api/{}", of.version())
    } else {
        format!("/apis/{}", of.api_version())
    }
}

fn collection_path(of: &Resource) -> String {
    let info = of.kind().info();
    match info.scope {
        Scope::Namespaced => format!("{}/namespaces/{{namespace}}/{}", prefix(of), info.plural),
        Scope::Cluster => format!("{}/{}", prefix(of), info.plural),
    }
}

fn operation(of: &Resource, action: &str, edition: OpenApiVersion) -> Value {
    let info = of.kind().info();
    let parameter = |name: &str| match edition {
        OpenApiVersion::V2 => {
            json!({"name": name, "in": "query", "type": "string", "uniqueItems": true})
        }
        OpenApiVersion::V3 => {
            json!({"name": name, "in": "query", "schema": {"type": "string", "uniqueItems": true}})
        }
    };
    let parameters = ["dryRun", "fieldManager", "fieldValidation"].map(parameter);
    let parameters = if action == "list" { &[][..] } else { &parameters };
    json!({
        "operationId": format!("{action}{}{}", of.version(), info.name),
        "parameters": parameters,
        "responses": {"200": {"description": "OK"}},
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": {
            "group": of.group(), "version": of.version(), "kind": info.name,
        },
    })
}
