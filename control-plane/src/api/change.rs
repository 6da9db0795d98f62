//! UPDATE and PATCH of objects and of their subresources, such as status, scale and resize.
//!
//! Each change is a function from the current object to the new one. If another write changes the object first, the
//! function runs again on the newer object. That retry fails with a conflict only if the request specified a
//! resourceVersion.

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use skiff_api::{Kind, Status, Subresource};
use skiff_engine::object::patch::{self, Dialect};
use skiff_engine::write::{self, Change, Operation};

use super::json::{at, set};
use super::read::written;
use super::request::{Call, Verb};
use super::store::existing;
use super::{apply, create, owner, preconditions};
use crate::http::body;
use crate::http::negotiate::{self, BodyType};
use crate::http::response::{self, Refused};

/// Maximum number of attempts to update an object. An attempt is repeated when another write changed the object first.
const TRIES: usize = 16;

/// Handles a PUT. For some kinds, it creates an object that does not exist.
///
/// # Errors
/// 400 or 415 for an unreadable body, 404 if the object does not exist, 409 if it has changed since the body's
/// resourceVersion, and any admission error.
pub(super) async fn update(call: &Call, body: Body) -> Result<Response, Refused> {
    let (mut value, duplicates) = create::split(body::object(&call.headers, body).await?)?;
    check(call, &mut value, &duplicates)?;
    let key = call.key()?;
    let may_create = call.target.subresource.is_none()
        && preconditions::put_creates(key.kind)
        && skiff_api::json::name(&value) == &*key.name;
    if may_create && call.state().get(&key).is_none() {
        call.authorize(Verb::Create).await?;
        preconditions::refuse_stale_uid(call, &value)?;
        match create::from_value(call, value.clone()).await {
            // The object was created concurrently: update it.
            Err(refused) if refused.is(skiff_api::Reason::AlreadyExists) => {}
            done => return done,
        }
    }
    change(call, |_| {
        preconditions::check_put(call, &value)?;
        Ok(value.clone())
    })
    .await
}

/// Handles a PATCH.
///
/// # Errors
/// As for a PUT, and 422 if the patch cannot be applied.
pub(super) async fn patch(call: &Call, body: Body) -> Result<Response, Refused> {
    let of = negotiate::body_type(&call.headers)?;
    let dialect = match of {
        BodyType::JsonPatch => Dialect::Json,
        BodyType::MergePatch => Dialect::Merge,
        BodyType::StrategicPatch if call.custom().is_some() => {
            return Err(negotiate::unsupported(
                "the body of the request was in an unknown format - accepted media types include: \
                 application/json-patch+json, application/merge-patch+json, \
                 application/apply-patch+yaml",
            ));
        }
        BodyType::StrategicPatch => Dialect::Strategic,
        BodyType::Apply => return apply::handle(call, body).await,
        BodyType::Json | BodyType::Yaml | BodyType::Protobuf => {
            return Err(negotiate::unsupported(
                "the body of the request was in an unknown format - accepted media types include: \
                 application/json-patch+json, application/merge-patch+json, \
                 application/strategic-merge-patch+json, application/apply-patch+yaml",
            ));
        }
    };
    let (patch, duplicates) = create::split(body::parse(&body::read(body).await?, of)?)?;
    change(call, |mut old| {
        call.target.of.internal().convert(&mut old, &call.target.of);
        let of =
            ["apiVersion", "kind"].map(|field| (field, at(&old, &format!("/{field}")).clone()));
        let mut value = patch::apply(dialect, call.target.of.schema(), old, patch.clone())
            .map_err(Status::from)?;
        if dialect == Dialect::Strategic {
            // A strategic merge patch cannot change the type: ignore any `apiVersion` and `kind` in it.
            for (field, was) in of {
                set(&mut value, field, was);
            }
        }
        check(call, &mut value, &duplicates)?;
        Ok(value)
    })
    .await
}

/// Validates field types, and reports unknown fields with the body's `duplicates`. A Scale is validated during
/// admission instead.
fn check(call: &Call, value: &mut Value, duplicates: &[String]) -> Result<(), Refused> {
    let of = &call.target.of;
    let unknown = match call.target.subresource {
        Some(Subresource::Scale) => Vec::new(),
        Some(Subresource::Status | Subresource::Approval) => body::check_part(of, value)?,
        Some(_) | None => body::check(of, value)?,
    };
    create::report_fields(call, &unknown, duplicates)
}

/// Updates the target object: `wanted` maps its current value to the new one. On the scale subresource, `wanted`
/// receives a Scale, except for server-side apply, where it receives the whole object.
///
/// # Errors
/// 404 if the object does not exist, and any error from `wanted` or admission.
pub(super) async fn change(
    call: &Call,
    mut wanted: impl FnMut(Value) -> Result<Value, Refused>,
) -> Result<Response, Refused> {
    call.encoder()?;
    let dry_run = call.dry_run()?;
    let (key, of, part) = (call.key()?, &call.target.of, call.target.subresource);
    for _ in 0..TRIES {
        let state = call.state();
        let old = &call.converted(existing(&state, &key)?).await?;
        if key.kind == Kind::Event {
            // Authorize first: patch errors can reveal an object's content, and a node may not read other nodes' Events.
            write::Requester::authorize(call, Change::Update(old, old), &state)?;
        }
        let writer = owner::writer(call)?;
        let value = wanted(if write::applies_scale(part, writer) {
            of.read(old)
        } else {
            write::view(of, part, old)
        })?;
        let operation = if call.target.finalizes {
            Operation::Finalize(old, value)
        } else {
            Operation::Update(old, value)
        };
        let decided = call.decide(&state, writer, dry_run, operation).await?;
        if matches!(part, None | Some(Subresource::EphemeralContainers)) {
            create::report_pod_security(call, &state, Some(old), &decided.decision.object);
        }
        if let Some(object) = call.commit(decided).await? {
            return match part {
                Some(Subresource::Scale) => Ok(response::ok(&write::view(of, part, &object))),
                Some(_) | None => written(call, StatusCode::OK, &object),
            };
        }
    }
    Err(Status::stale(key.kind, &key.name).into())
}
