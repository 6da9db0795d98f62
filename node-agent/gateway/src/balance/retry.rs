//! Retry policy. A failed request is retried only if that cannot repeat a side effect, and only within the retry
//! budget.

use std::net::SocketAddr;

use http::Method;

/// Each request adds this many thousandths of a retry to its backend's retry budget. A higher retry rate would overload
/// a service that is already slow.
const SHARE_PERMILLE: u32 = 200;

/// The initial retry budget, in thousandths of a retry.
const BUDGET_INITIAL: u32 = 10 * 1000;

/// The maximum retry budget, in thousandths of a retry.
const BUDGET_MAX: u32 = 100 * 1000;

/// Why an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptFailure {
    /// Connecting failed, so nothing was sent.
    Connect,
    /// A pooled connection was closed before any byte of the response arrived.
    Stale,
    /// The connection broke before the response headers arrived.
    Broken,
    /// The response headers did not arrive in time.
    TimedOut,
}

/// The endpoints that have received one request, and closed the connection without a response.
#[derive(Debug, Default)]
pub struct Drops(Vec<SocketAddr>);

impl Drops {
    /// Records a failed attempt.
    pub fn note(&mut self, failure: AttemptFailure, endpoint: SocketAddr) {
        if matches!(failure, AttemptFailure::Stale | AttemptFailure::Broken) {
            self.0.push(endpoint);
        }
    }

    /// How often the request was dropped.
    #[must_use]
    pub fn count(&self) -> u8 {
        self.0.len().try_into().unwrap_or(u8::MAX)
    }

    /// Whether an endpoint has done so twice. Then the request itself probably kills the process that handles it.
    #[must_use]
    pub fn rule_out(&self, endpoint: SocketAddr) -> bool {
        self.0.iter().filter(|address| **address == endpoint).count() >= 2
    }
}

/// The facts about a request that decide whether it may be retried.
#[derive(Clone, Copy, Debug)]
pub struct RetryContext<'a> {
    /// The request's method.
    pub method: &'a Method,
    /// Whether any of the request's body may have been sent.
    pub body_used: bool,
    /// Attempts so far.
    pub tries: u8,
    /// Retries allowed.
    pub retries_max: u8,
}

/// Whether the request may be retried. Does not check the budget.
#[must_use]
pub fn is_allowed(failure: AttemptFailure, context: &RetryContext<'_>) -> bool {
    if context.tries > context.retries_max || context.body_used {
        return false;
    }
    match failure {
        AttemptFailure::Connect => true,
        AttemptFailure::Stale | AttemptFailure::Broken => context.method.is_safe(),
        // The endpoint is probably still processing the request, so a retry would only double the load.
        AttemptFailure::TimedOut => false,
    }
}

/// The remaining retry budget of a backend, in thousandths of a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget(pub(crate) u32);

impl Default for Budget {
    fn default() -> Self {
        Self(BUDGET_INITIAL)
    }
}

impl Budget {
    /// Adds the fraction of a retry that each request earns.
    #[must_use]
    pub fn earn(self) -> Self {
        Self(self.0.saturating_add(SHARE_PERMILLE).min(BUDGET_MAX))
    }

    /// The budget after one retry, or `None` if it is exhausted.
    #[must_use]
    pub fn spend(self) -> Option<Self> {
        self.0.checked_sub(1000).map(Self)
    }
}
