//! The error type and the body parser of the routes under `/skiff/v1`.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::Deserialize;
use skiff_api::{Reason, Status};

use super::response;

/// A `Status` that can be returned as an error response.
#[derive(Debug)]
pub(crate) struct ErrorResponse(pub(crate) Status);

impl From<Status> for ErrorResponse {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl From<Box<Status>> for ErrorResponse {
    fn from(status: Box<Status>) -> Self {
        Self(*status)
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let code = StatusCode::from_u16(self.0.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        response::value(code, &self.0)
    }
}

/// Parses a JSON body.
///
/// # Errors
/// A 400 `Status` with the parse error.
pub(crate) fn read<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Status> {
    serde_json::from_slice(body)
        .map_err(|err| Status::failure(Reason::BadRequest, format!("invalid request body: {err}")))
}
