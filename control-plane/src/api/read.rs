//! GET of a single object or its scale.

use axum::response::Response;
use http::StatusCode;
use skiff_api::Object;
use skiff_engine::admit;
use skiff_objects::Scale;

use super::options::freshness_of_get;
use super::request::Call;
use super::store::existing;
use super::table;
use crate::http::negotiate::Form;
use crate::http::response::{self, Refused};

/// Handles a GET of an object or of its status subresource.
///
/// # Errors
/// 404 if the object does not exist.
pub(super) async fn object(call: &Call) -> Result<Response, Refused> {
    let encoder = call.encoder()?;
    let object = find(call).await?;
    let mut out = Vec::new();
    encoder.object(&object, &mut out);
    Ok(response::json(StatusCode::OK, out))
}

/// Handles a GET of the scale subresource.
///
/// # Errors
/// 404 if the object does not exist.
pub(super) async fn scale(call: &Call) -> Result<Response, Refused> {
    let object = find(call).await?;
    let scale = admit::read_scale(&call.target.of, &object);
    Ok(response::ok(&match call.encoder().map(|encoder| encoder.form) {
        Ok(Form::Table(version, include)) => table::of_scale(Scale::of(&scale), version, include),
        Ok(Form::Plain | Form::Metadata(_)) | Err(_) => scale,
    }))
}

/// Looks up the object in the request path, at the freshness that the request specifies.
///
/// # Errors
/// 404 if the object does not exist.
pub(super) async fn find(call: &Call) -> Result<Object, Refused> {
    let key = call.key()?;
    let state = call.api.state(freshness_of_get(&call.query)?).await?;
    let state = call.past_state().await?.unwrap_or(state);
    let state = call.api.served(key.kind, &state);
    Ok(call.converted(existing(&state, &key)?).await?)
}

/// The response to a write: the object, in the form that the client requested.
///
/// # Errors
/// 406 if the client accepts no supported media type.
pub(super) fn written(call: &Call, code: StatusCode, object: &Object) -> Result<Response, Refused> {
    let mut out = Vec::new();
    call.encoder()?.object(object, &mut out);
    Ok(response::json(code, out))
}
