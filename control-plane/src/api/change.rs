//! UPDATE and PATCH of objects and of their subresources, such as status, scale and resize.
//!
//! Each change is a function of the current object. If the write's guard fails, the function runs again on the newer
//! object. Admission then refuses a request that specified a resourceVersion; any other request goes through.

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use skiff_api::{Kind, Object, Status, Subresource, json};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::webhook::Operation;
use skiff_engine::object::patch::{self, Dialect};
use skiff_engine::{State, Write, admit, kinds};

use super::json::{at, set};
use super::read::written;
use super::request::Call;
use super::{apply, create, owner};
use crate::http::body::{self, FieldValidation};
use crate::http::negotiate::{self, BodyType};
use crate::http::response::{self, Refused};
use crate::identity::auth::Change;

/// Maximum number of attempts when concurrent writes conflict. Each failed attempt means that another write succeeded,
/// so this many in a row indicate competing writers.
const TRIES: usize = 16;

/// Handles a PUT.
///
/// # Errors
/// 400 or 415 for an unreadable body, 404 if the object does not exist, 409 if it has changed since the body's
/// resourceVersion, and any admission error.
pub(super) async fn update(call: &Call, body: Body) -> Result<Response, Refused> {
    let mut value = create::value(call, body).await?;
    check(call, &mut value)?;
    change(call, |_| Ok(value.clone())).await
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
    let patch = body::parse(&body::read(body).await?, of)?;
    if patch.is_null() {
        return Err(create::empty());
    }
    change(call, |mut old| {
        call.target.of.internal().convert(&mut old, &call.target.of);
        let of =
            ["apiVersion", "kind"].map(|field| (field, at(&old, &format!("/{field}")).clone()));
        let mut value = patch::apply(dialect, call.target.of.schema(), old, patch.clone())
            .map_err(Status::from)?;
        if dialect == Dialect::Strategic {
            // A strategic merge patch cannot change the type: ignore any `apiVersion` and `kind` in it.
            of.into_iter()
                .for_each(|(field, was)| set(&mut value, field, was));
        }
        check(call, &mut value)?;
        Ok(value)
    })
    .await
}

/// Validates field types and handles unknown fields. A Scale is validated during admission instead.
fn check(call: &Call, value: &mut Value) -> Result<(), Refused> {
    let (of, validation) = (&call.target.of, FieldValidation::parse(&call.query)?);
    call.warn(match call.target.subresource {
        Some(Subresource::Scale) => Vec::new(),
        Some(Subresource::Status | Subresource::Approval) => {
            body::check_part(of, value, validation)?
        }
        Some(_) | None => body::check(of, value, validation)?,
    });
    Ok(())
}

/// Updates the object to the value that `wanted` computes from its current value. For server-side apply, `wanted`
/// receives the whole object even on the scale subresource.
///
/// # Errors
/// 404 if the object does not exist, and any error from `wanted` or admission.
pub(super) async fn change(
    call: &Call,
    mut wanted: impl FnMut(Value) -> Result<Value, Refused>,
) -> Result<Response, Refused> {
    call.encoder()?;
    let dry_run = call.dry_run()?;
    let (key, part) = (call.key()?, call.target.subresource);
    for _ in 0..TRIES {
        let state = call.api.store.state();
        let old = state
            .get(&key)
            .ok_or_else(|| Status::not_found(key.kind, &key.name))?;
        let new = admitted(call, &state, old, &mut wanted).await?;
        let (lock, new) = call.api.allocate(part, Some(old), new).await?;
        if matches!(part, None | Some(Subresource::EphemeralContainers)) {
            create::report_pod_security(call, &state, Some(old), &new);
        }
        let done = if new.same_content(old) {
            Some(old.clone())
        } else if dry_run {
            Some(new.with_revision(old.revision()))
        } else if admit::is_removable(&new) {
            call.api
                .write(Write::remove(old))
                .await?
                .map(|gone| new.with_revision(gone.revision()))
        } else {
            call.api
                .write_locked(lock, Write::replace(old, new))
                .await?
        };
        if let Some(object) = done {
            return match part {
                Some(Subresource::Scale) => {
                    Ok(response::value(StatusCode::OK, &shown(call, &object)))
                }
                Some(_) | None => written(call, StatusCode::OK, &object),
            };
        }
    }
    Err(Status::stale(key.kind, &key.name).into())
}

/// Computes the requested object and runs it through webhooks and admission.
async fn admitted(
    call: &Call,
    state: &State,
    old: &Object,
    wanted: impl FnOnce(Value) -> Result<Value, Refused>,
) -> Result<Object, Refused> {
    let (of, part) = (&call.target.of, call.target.subresource);
    if old.kind() == Kind::Event {
        // Authorize first: patch errors can reveal an object's content, and a node may not read other nodes' Events.
        call.authorize_change(Change::Update(old, old), state)?;
    }
    let request = call.admission(state, owner::writer(call)?);
    let applies_scale = part == Some(Subresource::Scale) && request.writer == Writer::Applier;
    let mut value = wanted(if applies_scale {
        of.read(old)
    } else {
        shown(call, old)
    })?;
    let old_defects = body::check_defects(of, Some(old), &value)?;
    let review = call.review(state, Operation::Update, Some(old.key()), call.dry_run()?);
    let review = review.map(|review| (review, shown(call, old)));
    match &review {
        Some((review, before)) if applies_scale => {
            let mut scale = shown(call, &admit::update(old, value.clone(), &request)?);
            call.warn(review.mutate(before, &mut scale).await?);
            of.scale_paths()
                .set_replicas(&mut value, json::int(&scale, "/spec/replicas").into());
        }
        Some((review, before)) => call.warn(review.mutate(before, &mut value).await?),
        None => {}
    }
    if part.is_none() {
        call.warn(old_defects);
        call.warn(kinds::warnings(of.kind(), &value));
    }
    let new = match part {
        Some(Subresource::Scale) if !applies_scale => admit::scale(old, value, &request)?,
        Some(Subresource::Scale) | None => admit::update(old, value, &request)?,
        Some(Subresource::Resize) => admit::resize(old, value, &request)?,
        Some(Subresource::EphemeralContainers) => {
            admit::ephemeral_containers(old, value, &request)?
        }
        Some(_) => admit::update_status(old, value, &request)?,
    };
    call.authorize_change(Change::Update(old, &new), state)?;
    if let Some((review, before)) = &review {
        let after = shown(call, &new.clone().with_revision(old.revision()));
        call.warn(review.validate(before, &after).await?);
    }
    Ok(new)
}

/// The object as the request path exposes it (a Scale or the whole object), in the version used for admission.
fn shown(call: &Call, object: &Object) -> Value {
    match call.target.subresource {
        Some(Subresource::Scale) => admit::read_scale(&call.target.of, object),
        Some(_) | None => call.target.of.internal().read(object),
    }
}
