//! Errors of certificate orders. Each becomes an Event, so its message names the cause and the remedy.

use std::time::Duration;

use instant_acme::{Error, Problem};

/// A failed step of an order.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    /// Skiff refused the request without contacting the ACME server.
    #[error("{0}")]
    Refused(String),
    #[error("ConfigMap skiff-acme in kube-system: {0}")]
    Settings(String),
    #[error("no gateway is running to serve the ACME challenge")]
    NoGateway,
    #[error("{0}; it is ordered within a minute once the name leads to the cluster")]
    NotHere(String),
    #[error(transparent)]
    Transient(Transient),
    /// The ACME server returned a problem document, and a retry would not help.
    #[error("the ACME server rejected the request: {}", describe(.0))]
    Rejected(Problem),
    #[error("the ACME server could not validate {host}: {why}")]
    Validation { host: String, why: String },
    #[error(
        "the ACME server does not offer this challenge type for {0}; configure another challenge"
    )]
    NoChallenge(String),
    #[error("the ACME order timed out")]
    TimedOut,
    #[error("the Secret could not be written")]
    NotStored,
    #[error("{0}")]
    Other(String),
}

/// A failure that a retry may fix: a broken connection, a 5xx or a 429.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(super) struct Transient {
    pub(super) url: String,
    pub(super) why: String,
    pub(super) is_rate_limit: bool,
    pub(super) retry_after: Option<Duration>,
}

impl OrderError {
    /// Whether the ACME server returned a problem of type `kind` (RFC 8555, 6.7).
    pub(super) fn is(&self, kind: &str) -> bool {
        matches!(self, Self::Rejected(problem) if is(problem, kind))
    }
}

fn is(problem: &Problem, kind: &str) -> bool {
    let found = problem.r#type.as_deref().unwrap_or_default();
    found.strip_prefix("urn:ietf:params:acme:error:") == Some(kind)
}

/// Formats a problem and its subproblems on one line.
pub(super) fn describe(problem: &Problem) -> String {
    let parts = problem.subproblems.iter().map(|part| &part.detail);
    let details = [&problem.detail].into_iter().chain(parts).flatten();
    let mut text = details.map(String::as_str).collect::<Vec<_>>().join("; ");
    if let Some(kind) = &problem.r#type {
        text = format!("{text} ({kind})");
    }
    if is(problem, "externalAccountRequired") {
        text += "; set externalAccountSecret in the ConfigMap skiff-acme";
    }
    text
}

impl From<Error> for OrderError {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the enum belongs to another crate")]
    fn from(error: Error) -> Self {
        match error {
            // The library has already retried with other nonces; a busy ACME server drops many of them.
            Error::Api(problem) if is(&problem, "badNonce") => Self::Transient(Transient {
                url: String::new(),
                why: format!("the ACME server rejected the request: {}", describe(&problem)),
                is_rate_limit: false,
                retry_after: None,
            }),
            Error::Api(problem) => Self::Rejected(problem),
            Error::Other(other) => match other.downcast::<Transient>() {
                Ok(transient) => Self::Transient(*transient),
                Err(other) => Self::Other(other.to_string()),
            },
            Error::Timeout(_) => Self::TimedOut,
            Error::Json(why) => {
                Self::Other(format!("invalid response from the ACME server: {why}"))
            }
            other => Self::Other(other.to_string()),
        }
    }
}
