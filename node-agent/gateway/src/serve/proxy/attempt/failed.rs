//! Classifies a failed attempt, and decides whether it counts against the endpoint.

use std::io;
use std::net::SocketAddr;

use http::Request;

use crate::balance::retry::AttemptFailure;
use crate::serve::body::{Payload, Progress};
use crate::serve::proxy::LocalResponse;
use crate::serve::upstream::Unsent;

/// A failed attempt.
pub(super) struct Failed {
    pub(super) failure: AttemptFailure,
    /// The request, if nothing of it was sent.
    pub(super) request: Option<Request<Payload>>,
    /// Whether the failure counts toward ejecting the endpoint.
    pub(super) is_endpoint_fault: bool,
}

pub(super) fn not_connected(
    address: SocketAddr,
    error: &io::Error,
    request: Request<Payload>,
) -> Failed {
    tracing::debug!(%address, %error, "cannot connect to an endpoint");
    Failed {
        failure: AttemptFailure::Connect,
        request: Some(request),
        is_endpoint_fault: error.kind() != io::ErrorKind::ResourceBusy,
    }
}

/// The endpoint was removed while the gateway was connecting to it.
pub(super) fn endpoint_removed(request: Request<Payload>) -> Failed {
    Failed { failure: AttemptFailure::Connect, request: Some(request), is_endpoint_fault: false }
}

/// The endpoint was removed because its node is silent, so no response will come.
pub(super) const fn endpoint_lost() -> Failed {
    Failed { failure: AttemptFailure::Stale, request: None, is_endpoint_fault: false }
}

pub(super) fn failed(unsent: Unsent, is_pooled: bool, progress: Option<&Progress>) -> Failed {
    tracing::debug!(error = %unsent.error, "request to an endpoint failed");
    let request = unsent.request.map(|request| *request);
    let failure = match (&request, is_pooled) {
        // The connection closed before anything was sent, so a retry is safe for any method.
        (Some(_), _) => AttemptFailure::Connect,
        (None, true) => AttemptFailure::Stale,
        (None, false) => AttemptFailure::Broken,
    };
    let by_client = progress.and_then(client_error).is_some();
    // An endpoint may close a pooled connection at any time, so a failure on a pooled connection counts against the
    // endpoint only if it is a TCP timeout.
    let is_at_fault = !is_pooled || is_tcp_timeout(&unsent.error);
    Failed { failure, request, is_endpoint_fault: is_at_fault && !by_client }
}

/// Whether the error is a TCP timeout: the host did not acknowledge the data sent to it.
fn is_tcp_timeout(error: &hyper::Error) -> bool {
    let mut source = std::error::Error::source(error);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return error.kind() == io::ErrorKind::TimedOut;
        }
        source = error.source();
    }
    false
}

/// The error response to send if the client's request body was too large or incomplete.
pub(super) fn client_error(progress: &Progress) -> Option<LocalResponse> {
    if let Some(most) = progress.exceeded_limit() {
        return Some(LocalResponse::TooLarge(most));
    }
    progress.is_broken().then_some(LocalResponse::Body)
}
