//! The routing table: maps a request's host and path to an Ingress rule and its backend. Pure: turns API objects into a
//! table and warnings, and knows nothing of endpoints or connections.

mod annotations;
mod build;
mod canary_rules;
mod class;
mod extras;
mod normalize;
mod path;
mod pattern;
mod rewrite;
mod table;
mod template;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::canary::Auto;
use skiff_network::ServiceKey;

use crate::balance::Rate;

pub use build::{build, login_secrets, tls_secrets, warnings};
pub use canary_rules::CanaryRules;
pub use class::{elsewhere, is_ours, permitted};
pub use extras::{AddressRules, BasicAuth, Cors, Extras, Session};
pub use path::{Ambiguous, without_dots};
pub use pattern::Pattern;
pub use rewrite::{Rewrite, Rewritten};
pub use table::Table;
pub(crate) use table::{host_name, without_port};
pub use template::{RequestContext, Template};

/// The index of a route in its table.
pub type RouteId = usize;

/// How a rule's path is matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathKind {
    /// Only this path.
    Exact,
    /// This path and all paths below it, compared by whole segments.
    Prefix,
    /// Paths that match a regular expression.
    Pattern,
    /// The default backend: paths that no rule matches.
    Default,
}

/// A reference from an Ingress to a service port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PortRef {
    /// By port number.
    Number(u16),
    /// By port name.
    Name(Arc<str>),
}

/// The service port that serves a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Backend {
    /// The service.
    pub service: ServiceKey,
    /// The service's port.
    pub port: PortRef,
    /// An annotation forces HTTP/2 to the pods, overriding the port's `appProtocol`.
    pub speaks_http2: bool,
}

/// Formats as `shop/cart:80`.
impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.port {
            PortRef::Number(port) => write!(f, "{}:{port}", self.service),
            PortRef::Name(name) => write!(f, "{}:{name}", self.service),
        }
    }
}

/// Identifies an Ingress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IngressRef {
    /// The namespace of the Ingress.
    pub namespace: Arc<str>,
    /// The name of the Ingress.
    pub name: Arc<str>,
    /// The UID of the Ingress.
    pub uid: Arc<str>,
}

/// Formats as `shop/front`.
impl fmt::Display for IngressRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A warning about an Ingress. It is published as an Event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IngressWarning {
    /// The affected Ingress.
    pub ingress: IngressRef,
    /// The Event's reason.
    pub reason: &'static str,
    /// The Event's message.
    pub message: String,
}

/// A second version of a service that receives part of the requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Canary {
    /// The canary's service port.
    pub backend: Backend,
    /// The percentage of requests that the canary receives.
    pub weight_percent: u8,
    /// The header that overrides the weight, and the value that selects the canary.
    pub header: Option<(http::HeaderName, Arc<str>)>,
    /// The state of automatic canary analysis, if enabled.
    pub auto: Option<Arc<Auto>>,
    /// The rules of an ingress-nginx canary Ingress, which replace the header and the weight.
    pub rules: Option<Arc<CanaryRules>>,
}

/// Proxy settings for the requests of an Ingress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Timeout for connecting to an endpoint.
    pub connect_timeout: Duration,
    /// Timeout for the response headers.
    pub response_timeout: Duration,
    /// How long a body or a WebSocket may be idle.
    pub idle_timeout: Duration,
    /// Maximum request body size in bytes; `None` for no limit.
    pub body_max: Option<u64>,
    /// Maximum number of retries for a failed request.
    pub retries: u8,
    /// The rate limits per client. A request must pass all of them.
    pub rates: Vec<Rate>,
    /// Whether HTTP requests are redirected to HTTPS.
    pub redirect_https: bool,
    /// How long a new endpoint takes to reach its full share of requests.
    pub slow_start: Duration,
    /// Optional features. `None` for most Ingresses.
    pub extras: Option<Arc<Extras>>,
}

impl Settings {
    /// The address rules and the password Secret, if the Ingress has either.
    fn access(&self) -> Option<(&AddressRules, Option<&str>)> {
        let extras = self.extras.as_ref()?;
        let secret = extras.login.as_ref().map(|login| &*login.secret);
        (secret.is_some() || extras.sources != AddressRules::default())
            .then_some((&extras.sources, secret))
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            // Endpoints are on the local network, so one that takes longer to connect is considered down.
            connect_timeout: Duration::from_secs(1),
            response_timeout: Duration::from_secs(60),
            idle_timeout: Duration::from_secs(300),
            body_max: Some(16 << 20),
            retries: 2,
            rates: Vec::new(),
            redirect_https: false,
            slow_start: Duration::from_secs(10),
            extras: None,
        }
    }
}

/// One path of one Ingress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The Ingress that defines this route.
    pub ingress: IngressRef,
    /// The host, with a leading `*.` for a wildcard. `None` matches every host.
    pub host: Option<Arc<str>>,
    /// The path as written in the Ingress; `/` for the default backend.
    pub path: Arc<str>,
    /// How the path is matched.
    pub kind: PathKind,
    /// The backend, or a message that explains why the route cannot be served.
    pub backend: Result<Backend, Arc<str>>,
    /// The canary that receives part of the requests.
    pub canary: Option<Canary>,
    /// The Ingress's proxy settings.
    pub settings: Arc<Settings>,
    /// The path as an expression. Unless `kind` is `Pattern`, it matches in addition to the literal path.
    pub pattern: Option<Arc<Pattern>>,
    /// The path rewrite, if any.
    pub rewrite: Option<Arc<Rewrite>>,
}
