//! Server-side apply: PATCH with an apply configuration. Creates the object if it does not exist.

use axum::body::Body;
use axum::response::Response;
use serde_json::{Map, Value, json};
use skiff_api::{Reason, Status, Subresource};
use skiff_engine::admit::ownership::{self, Apply, Scope};
use skiff_objects::AnyObject as _;

use super::json::{at, set};
use super::request::{Call, Verb};
use super::{change, create, owner, preconditions};
use crate::http::body;
use crate::http::negotiate::BodyType;
use crate::http::response::{Refused, bad_request};
use crate::util::now;

/// Maximum number of attempts when the object is concurrently created or deleted.
const TRIES: usize = 4;

/// Handles a server-side apply request.
///
/// # Errors
/// 400 if the body is not a configuration for this object, 409 for fields owned by other managers, 422 without a field
/// manager, and any admission error.
pub(super) async fn handle(call: &Call, body: Body) -> Result<Response, Refused> {
    let (key, part) = (call.key()?, call.target.subresource);
    let config = config(call, body).await?;
    let internal = call.target.of.internal();
    let scope = Scope { of: &internal, part, at: now() };
    let request = Apply { manager: owner::manager(call)?, force: call.query.flag("force"), scope };
    for _ in 0..TRIES {
        let exists = call.state().get(&key).is_some();
        let (tried, missed) = if exists || part.is_some() {
            let changed = change::change(call, |old| Ok(applied(Some(old), &config, &request)?));
            (changed.await, Reason::NotFound)
        } else {
            call.authorize(Verb::Create).await?;
            preconditions::refuse_stale_uid(call, &config)?;
            let value = applied(None, &config, &request)?;
            let created = create::from_value(call, value);
            (created.await, Reason::AlreadyExists)
        };
        match tried {
            // The object was created or deleted concurrently: retry.
            Err(refused) if part.is_none() && refused.is(missed) => {}
            done => return done,
        }
    }
    Err(Status::stale(key.kind, &key.name).into())
}

/// Applies `config` to `old` and normalizes the result to its stored form. Normalization drops empty fields, but
/// `managedFields` still records the field manager as the owner of those fields.
fn applied(old: Option<Value>, config: &Value, request: &Apply<'_>) -> Result<Value, Status> {
    let mut value = ownership::apply(old, config, request)?;
    if request.scope.part != Some(Subresource::Status) {
        let kept = request.scope.of.kind().schema().conform(&mut value);
        kept.map_err(|wrong| Status::failure(Reason::BadRequest, wrong.to_string()))?;
    }
    Ok(value)
}

/// Reads and validates the apply configuration in the request body.
async fn config(call: &Call, body: Body) -> Result<Value, Refused> {
    let bytes = body::read(body).await?;
    let (mut config, duplicates) = create::split(body::parse(&bytes, BodyType::Apply)?)?;
    if call.target.subresource == Some(Subresource::Scale) {
        config = config_from_scale(call, &config)?;
    }
    // As in Kubernetes, an unknown field is an error whatever `fieldValidation` says. Dropping a misspelled field
    // would delete the values that the manager applied under the correct name.
    let unknown = body::check_part(&call.target.of, &mut config)?;
    if !unknown.is_empty() {
        return Err(undeclared(call, &unknown));
    }
    create::report_fields(call, &[], &duplicates)?;
    let named = call.target.name.as_deref().unwrap_or("");
    create::expect_name(&config, named)?;
    if config.get("metadata").is_none() {
        set(&mut config, "metadata", json!({}));
    }
    if let Some(metadata) = config.get_mut("metadata") {
        set(metadata, "name", named);
    }
    Ok(config)
}

/// The error for the unknown fields at `paths`, in the words that Kubernetes has for an apply configuration.
fn undeclared(call: &Call, paths: &[String]) -> Refused {
    let of = &call.target.of;
    let problems = paths.iter().map(|path| format!(".{path}: field not declared in schema"));
    bad_request(format!(
        "failed to create typed patch object ({}, Kind={}): {}",
        of.api_version(),
        of.kind(),
        problems.into_iter().collect::<Vec<_>>().join("; ")
    ))
}

/// Converts an apply configuration for a Scale into one for the scaled object. A Scale has no metadata of its own.
fn config_from_scale(call: &Call, scale: &Value) -> Result<Value, Refused> {
    let version = scale.api_version();
    let kind = scale.kind();
    if (version, kind) != ("autoscaling/v1", "Scale") {
        let message = format!("invalid object type: {version}, Kind={kind}");
        return Err(bad_request(message));
    }
    let of = &call.target.of;
    let metadata = ["name", "namespace", "uid", "resourceVersion"].map(|name| {
        let value = at(scale, &format!("/metadata/{name}"));
        (name.to_owned(), value.clone())
    });
    let mut config = json!({
        "apiVersion": of.api_version(),
        "kind": of.kind().info().name,
        "metadata": metadata.into_iter().collect::<Map<_, _>>(),
    });
    let replicas = at(scale, "/spec/replicas").clone();
    of.scale_paths().set_replicas(&mut config, replicas);
    Ok(config)
}
