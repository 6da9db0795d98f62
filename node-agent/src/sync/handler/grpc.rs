//! A minimal client for `grpc.health.v1.Health/Check`: one call over cleartext HTTP/2, with hand-encoded messages.
//! Error messages match the kubelet's.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use percent_encoding::percent_decode_str;
use skiff_api::fault::ProbeFault;
use skiff_util::Chain;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::{HandlerError, HandlerSuccess, RESPONSE_BYTES_MAX, USER_AGENT};

/// The names of the gRPC status codes, indexed by code.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
const OK: usize = 0;
const UNKNOWN: usize = 2;
const UNIMPLEMENTED: usize = 12;
const INTERNAL: usize = 13;
const UNAVAILABLE: usize = 14;

/// The names of the `HealthCheckResponse.ServingStatus` values, indexed by value.
const STATES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
const SERVING: u64 = 1;

/// A gRPC error: a status from the server, or a transport failure.
#[derive(Debug, PartialEq, Eq)]
struct GrpcError {
    /// An index into [`CODES`].
    code: usize,
    message: String,
    /// Whether HTTP/2 has failed, so that the code is not the server's.
    is_transport: bool,
}

impl GrpcError {
    fn new(code: usize, message: impl fmt::Display) -> Self {
        let message = message.to_string();
        Self { code, message, is_transport: false }
    }
}

/// Same format as in the official gRPC libraries.
impl fmt::Display for GrpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = CODES.get(self.code).unwrap_or(&"Unknown");
        write!(f, "rpc error: code = {code} desc = {}", self.message)
    }
}

/// Checks the health of `service` at `address`. An empty name means the whole server.
///
/// # Errors
/// The Event message, if the service does not report `SERVING` in time.
pub(super) async fn check(
    address: SocketAddr,
    service: &str,
    limit: Duration,
) -> Result<HandlerSuccess, HandlerError> {
    let end = Instant::now() + limit;
    let late = |message| HandlerError::Failed(ProbeFault::Timeout, message);
    let connected = timeout_at(end, connect(address)).await.map_err(|_| {
        late(format!(
            "timeout: failed to connect service \"{address}\" within {limit:?}: \
             context deadline exceeded"
        ))
    })?;
    let (mut sender, _connection) = connected.map_err(|error| {
        error.during(&format!("error: failed to connect service at \"{address}\""))
    })?;
    let answered = timeout_at(end, call(&mut sender, address, service)).await;
    let state = answered
        .map_err(|_| late(format!("timeout: health rpc did not complete within {limit:?}")))?
        .map_err(|refusal| {
            let message = match refusal.code {
                UNIMPLEMENTED => format!(
                    "error: this server does not implement the grpc health protocol \
                     (grpc.health.v1.Health): {}",
                    refusal.message
                ),
                _ => format!("error: health rpc probe failed: {refusal}"),
            };
            let is_protocol = refusal.is_transport || refusal.code == UNIMPLEMENTED;
            let fault = if is_protocol { ProbeFault::Protocol } else { ProbeFault::Other };
            HandlerError::Failed(fault, message)
        })?;
    if state == SERVING {
        return Ok(HandlerSuccess::Good);
    }
    let known = usize::try_from(state).ok().and_then(|at| STATES.get(at));
    let shown = known.map_or_else(|| state.to_string(), |name| (*name).to_owned());
    Err(HandlerError::other(format!("service unhealthy (responded with {shown:?})")))
}

/// Opens an HTTP/2 connection. It stays open until the returned task handle is dropped.
pub(super) async fn connect(
    address: SocketAddr,
) -> Result<(SendRequest<Full<Bytes>>, AbortOnDropHandle<()>), HandlerError> {
    let stream = super::dial(&address.to_string()).await?;
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
        .await
        .map_err(|error| HandlerError::protocol(&error))?;
    // Ignore a connection error here: the gRPC call fails too and reports it.
    let driven = tokio::spawn(async move { drop(connection.await) });
    Ok((sender, AbortOnDropHandle::new(driven)))
}

/// Sends the request and returns the service's serving status.
async fn call(
    sender: &mut SendRequest<Full<Bytes>>,
    address: SocketAddr,
    service: &str,
) -> Result<u64, GrpcError> {
    let broken = |error: hyper::Error| GrpcError {
        is_transport: true,
        ..GrpcError::new(UNAVAILABLE, Chain(&error))
    };
    let request = Request::post(format!("http://{address}/grpc.health.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", USER_AGENT)
        .body(Full::new(encode_request(service)))
        .map_err(|error| GrpcError::new(INTERNAL, error))?;
    let response = sender.send_request(request).await.map_err(broken)?;
    let (head, mut body) = response.into_parts();
    if head.status != StatusCode::OK {
        return Err(from_http_status(head.status));
    }
    // An error response has no body and carries its status in the headers.
    if let Some(verdict) = grpc_status(&head.headers) {
        verdict?;
    }
    let (message, trailers) = receive(&mut body).await.map_err(broken)?;
    let missing = || GrpcError::new(INTERNAL, "the response has no grpc-status trailer");
    grpc_status(&trailers).ok_or_else(missing)??;
    decode_response(&message).ok_or_else(|| GrpcError::new(INTERNAL, "cannot decode the response"))
}

/// Reads the whole body. Returns its first `RESPONSE_BYTES_MAX` bytes and the trailers.
async fn receive(body: &mut Incoming) -> Result<(Bytes, HeaderMap), hyper::Error> {
    let (mut message, mut trailers) = (BytesMut::new(), HeaderMap::new());
    while let Some(frame) = body.frame().await {
        match frame?.into_data() {
            Ok(data) => {
                let remaining = RESPONSE_BYTES_MAX.saturating_sub(message.len()).min(data.len());
                message.extend_from_slice(&data.slice(..remaining));
            }
            Err(other) => trailers = other.into_trailers().unwrap_or_default(),
        }
    }
    Ok((message.freeze(), trailers))
}

/// The call's result according to the `grpc-status` header, if that is present.
fn grpc_status(headers: &HeaderMap) -> Option<Result<(), GrpcError>> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let code = text("grpc-status")?.parse().unwrap_or(UNKNOWN);
    let message = percent_decode_str(text("grpc-message").unwrap_or_default())
        .decode_utf8_lossy()
        .into_owned();
    Some(match code {
        OK => Ok(()),
        code => Err(GrpcError { is_transport: false, code, message }),
    })
}

/// Maps the HTTP status of a non-gRPC response to a gRPC code, following the gRPC specification.
fn from_http_status(status: StatusCode) -> GrpcError {
    let code = match status.as_u16() {
        400 => INTERNAL,
        404 => UNIMPLEMENTED,
        429 | 502..=504 => UNAVAILABLE,
        _ => UNKNOWN,
    };
    let words = "unexpected HTTP status code received from server";
    GrpcError::new(code, format_args!("{words}: {status}"))
}

/// Encodes a length-prefixed `HealthCheckRequest`. Field 1 is the service name.
fn encode_request(service: &str) -> Bytes {
    let mut message = BytesMut::new();
    if !service.is_empty() {
        message.put_u8(1 << 3 | 2);
        let mut left = service.len();
        while left >= 0x80 {
            let [low, ..] = left.to_le_bytes();
            message.put_u8(low | 0x80);
            left >>= 7;
        }
        let [last, ..] = left.to_le_bytes();
        message.put_u8(last);
        message.put_slice(service.as_bytes());
    }
    let mut framed = BytesMut::new();
    framed.put_u8(0);
    framed.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    framed.put(message);
    framed.freeze()
}

/// Decodes the serving status from a length-prefixed `HealthCheckResponse`. The status is field 1, which protobuf omits
/// when it is 0. Unknown fields are skipped.
fn decode_response(framed: &[u8]) -> Option<u64> {
    let mut message = framed;
    let is_plain = message.try_get_u8().ok()? == 0;
    let length = usize::try_from(message.try_get_u32().ok()?).ok()?;
    let mut message = message.get(..length)?;
    if !is_plain {
        return None;
    }
    let mut state = 0;
    while message.has_remaining() {
        let key = varint(&mut message)?;
        let skipped = match key & 7 {
            0 => {
                let value = varint(&mut message)?;
                if key >> 3 == 1 {
                    state = value;
                }
                0
            }
            1 => 8,
            2 => usize::try_from(varint(&mut message)?).ok()?,
            5 => 4,
            _ => return None,
        };
        message = message.get(skipped..)?;
    }
    Some(state)
}

fn varint(message: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = message.try_get_u8().ok()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests;
