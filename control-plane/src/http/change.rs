//! UPDATE and PATCH, of objects, their status, their scale and their resources.
//!
//! Each is a function of the object as it is now. Where the write's guard fails, the function runs
//! again on the newer object: a request that named a resourceVersion is then refused by admission,
//! one that did not has lost nothing.

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use skiff_api::{Kind, Object, Status, Subresource, json};
use skiff_engine::ownership::Writer;
use skiff_engine::patch::{self, Dialect};
use skiff_engine::webhook::Operation;
use skiff_engine::{State, Write, admit, kinds};

use super::body::{self, FieldValidation};
use super::json::{at, set};
use super::negotiate::{self, BodyType};
use super::read::written;
use super::reply::{self, Refused};
use super::request::Call;
use super::{apply, create, owner};
use crate::auth::Change;

/// How often a change is tried again when somebody else wrote in between. Each try that fails
/// means that another write succeeded; so many in a row mean a fight.
const TRIES: usize = 16;

/// Answers a PUT.
///
/// # Errors
/// 400 and 415 for a body that can't be read, 404 if there is no such object, 409 if it changed
/// since the revision that the body names, and what admission says.
pub(super) async fn update(call: &Call, body: Body) -> Result<Response, Refused> {
    let mut value = create::value(call, body).await?;
    check(call, &mut value)?;
    change(call, |_| Ok(value.clone())).await
}

/// Answers a PATCH.
///
/// # Errors
/// As for a PUT, and 422 if the patch does not apply.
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
        BodyType::Apply => return apply::answer(call, body).await,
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
            // Such a patch changes a typed object: what type the patch names does not matter.
            of.into_iter()
                .for_each(|(field, was)| set(&mut value, field, was));
        }
        check(call, &mut value)?;
        Ok(value)
    })
    .await
}

/// Checks types and unknown fields; a Scale is checked by its admission.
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

/// Changes the object by a function from its value to the one that the client wants. Whoever applies is
/// given the whole object, also where the path leads to its scale.
///
/// # Errors
/// 404 if there is no such object, what the function and admission say.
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
        let (turn, new) = call.api.allocate(part, Some(old), new).await?;
        if matches!(part, None | Some(Subresource::EphemeralContainers)) {
            create::remark(call, &state, Some(old), &new);
        }
        let done = if new.same_content(old) {
            Some(old.clone())
        } else if dry_run {
            Some(new.with_revision(old.revision()))
        } else if admit::is_gone(&new) {
            call.api
                .write(Write::remove(old))
                .await?
                .map(|gone| new.with_revision(gone.revision()))
        } else {
            call.api.write_in(turn, Write::replace(old, new)).await?
        };
        if let Some(object) = done {
            return match part {
                Some(Subresource::Scale) => Ok(reply::value(StatusCode::OK, &shown(call, &object))),
                Some(_) | None => written(call, StatusCode::OK, &object),
            };
        }
    }
    Err(Status::stale(key.kind, &key.name).into())
}

/// What the client wants, as webhooks and admission leave it.
async fn admitted(
    call: &Call,
    state: &State,
    old: &Object,
    wanted: impl FnOnce(Value) -> Result<Value, Refused>,
) -> Result<Object, Refused> {
    let (of, part) = (&call.target.of, call.target.subresource);
    if old.kind() == Kind::Event {
        // The errors of a patch tell what an object holds, and a node may not read the Events of others.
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

/// What the path shows of an object, in the version in which it is admitted.
fn shown(call: &Call, object: &Object) -> Value {
    match call.target.subresource {
        Some(Subresource::Scale) => admit::read_scale(&call.target.of, object),
        Some(_) | None => call.target.of.internal().read(object),
    }
}
