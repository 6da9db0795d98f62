//! Builds HTTP responses: JSON bodies, `Status` bodies and warning headers.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use http::{HeaderMap, StatusCode};
use hyper::body::Body as _;
use serde::Serialize;
use skiff_api::{Reason, Status};

/// The `Status` of a failed request. Boxed because it is large and rare.
pub(crate) type Refused = Box<Status>;

/// The media type of nearly every response.
pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// The media type of logs and health checks.
pub(crate) const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// `Retry-After` when the server is overloaded or has no leader.
pub(crate) const RETRY_SECONDS: u32 = 1;

/// Creates a failure `Status` from a reason and a message.
pub(crate) fn refuse(reason: Reason, message: impl Into<String>) -> Refused {
    Box::new(Status::failure(reason, message))
}

/// A 400.
pub(crate) fn bad_request(message: impl Into<String>) -> Refused {
    refuse(Reason::BadRequest, message)
}

/// A response whose body is already in memory.
pub(crate) fn full(code: StatusCode, media: HeaderValue, body: impl Into<Bytes>) -> Response {
    with_body(code, media, Body::from(body.into()))
}

/// A response with any body, including a stream.
pub(crate) fn with_body(code: StatusCode, media: HeaderValue, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, media);
    response
}

/// Converts a response for a HEAD request: keeps the headers and drops the body.
pub(crate) fn without_body(response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        head.headers.insert(CONTENT_LENGTH, length.into());
    }
    Response::from_parts(head, Body::empty())
}

/// A response with already encoded JSON.
pub(crate) fn json(code: StatusCode, body: impl Into<Bytes>) -> Response {
    full(code, JSON, body)
}

/// A response with `value` serialized as JSON.
pub(crate) fn value(code: StatusCode, value: &impl Serialize) -> Response {
    match serde_json::to_vec(value) {
        Ok(body) => json(code, body),
        Err(err) => status(&Status::failure(Reason::InternalError, err.to_string())),
    }
}

/// A 200 response with `body` serialized as JSON.
pub(crate) fn ok(body: &impl Serialize) -> Response {
    value(StatusCode::OK, body)
}

/// A response with a `Status` body and its status code.
pub(crate) fn status(status: &Status) -> Response {
    let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = json(code, serde_json::to_vec(status).unwrap_or_default());
    if matches!(status.code, 401 | 403) {
        response.extensions_mut().insert(Denial(status.message.clone()));
    }
    let retry = status.details.as_ref().and_then(|details| details.retry_after_seconds);
    if let Some(seconds) = retry {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

/// Adds one `Warning` header per message. kubectl prints them.
pub(crate) fn warn(headers: &mut HeaderMap, warnings: &[String]) {
    for text in warnings {
        let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
        let escaped = escaped.replace(|c: char| c.is_ascii_control(), " ");
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{escaped}\"").as_bytes()) {
            headers.append(HeaderName::from_static("warning"), value);
        }
    }
}

/// A failure that asks the client to retry after `seconds`.
pub(crate) fn retry_after(reason: Reason, message: impl Into<String>, seconds: u32) -> Status {
    let mut status = Status::failure(reason, message);
    status.details.get_or_insert_default().retry_after_seconds = Some(seconds);
    status
}

/// A 429 that asks the client to retry shortly.
pub(crate) fn overloaded(why: impl ToString) -> Status {
    retry_after(Reason::TooManyRequests, why.to_string(), RETRY_SECONDS)
}

/// A 503 that asks the client to retry shortly.
pub(crate) fn unavailable(why: impl ToString) -> Status {
    retry_after(Reason::ServiceUnavailable, why.to_string(), RETRY_SECONDS)
}

/// Response extension that carries the message of a 401 or 403 to the audit log.
#[derive(Clone)]
pub(crate) struct Denial(pub(crate) String);
