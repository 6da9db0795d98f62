//! Authorization of non-resource paths: Skiff's own routes under `/skiff/v1/`, health checks and API discovery. A Skiff
//! route that is missing from the table is denied to everyone. RBAC never grants Skiff's routes, because monitoring
//! roles often allow all non-resource URLs and must not be able to download a backup.

use skiff_api::{Reason, Status};
use skiff_engine::State;
use skiff_engine::rbac::Action;

use super::{Identity, What, Who, gateway, unauthorized};
use crate::token::Usage;

/// The callers that are allowed on a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum For {
    /// Anyone, including anonymous callers.
    Everybody,
    /// Callers with a valid join token for this usage.
    Holder(Usage),
    /// All authenticated callers.
    Known,
    /// All authenticated callers except nodes. The handler checks RBAC.
    Users,
    /// Administrators: callers with every permission on every resource.
    Admins,
    /// Servers and administrators.
    Servers,
    /// Nodes and administrators.
    Nodes,
    /// Servers, nodes and administrators.
    Members,
    /// Nodes approved as gateways, and administrators.
    Gateways,
}

use For::{Admins, Everybody, Gateways, Holder, Known, Members, Nodes, Servers, Users};

/// Rows of method, path and allowed callers. A trailing `*` matches any suffix. HEAD counts as GET.
pub(super) const PATHS: &[(&str, &str, For)] = &[
    ("GET", "/livez", Everybody),
    ("GET", "/readyz", Everybody),
    ("GET", "/healthz", Everybody),
    ("GET", "/version", Everybody),
    ("GET", "/", Admins),
    ("GET", "/metrics", Admins),
    ("GET", "/api", Known),
    ("GET", "/api/*", Known),
    ("GET", "/apis", Known),
    ("GET", "/apis/*", Known),
    ("GET", "/openapi/*", Known),
    (
        "POST",
        "/apis/authentication.k8s.io/v1/selfsubjectreviews",
        Known,
    ),
    (
        "POST",
        "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
        Known,
    ),
    (
        "POST",
        "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews",
        Known,
    ),
    ("GET", "/skiff/v1/ca", Everybody),
    ("POST", "/skiff/v1/join", Holder(Usage::Agent)),
    ("POST", "/skiff/v1/renew", Nodes),
    ("GET", "/skiff/v1/servers", Members),
    ("POST", "/skiff/v1/servers/join", Holder(Usage::Server)),
    ("POST", "/skiff/v1/servers/announce", Servers),
    ("POST", "/skiff/v1/servers/tokens", Servers),
    ("GET", "/skiff/v1/servers/ca", Servers),
    ("GET", "/skiff/v1/cluster/status", Servers),
    ("GET", "/skiff/v1/cluster/backup", Admins),
    ("POST", "/skiff/v1/cluster/token", Admins),
    ("GET", "/skiff/v1/cluster/ca", Admins),
    ("POST", "/skiff/v1/cluster/ca", Admins),
    // Open to servers: a leader that is being removed transfers leadership and forwards the removal to the new leader.
    ("POST", "/skiff/v1/cluster/remove", Servers),
    ("POST", "/skiff/v1/cluster/promote", Admins),
    ("POST", "/skiff/v1/cluster/transfer", Admins),
    ("GET", "/skiff/v1/network/pods", Nodes),
    ("GET", "/skiff/v1/network/applied", Nodes),
    ("POST", "/skiff/v1/users", Admins),
    ("GET", "/skiff/v1/history", Users),
    ("GET", "/skiff/v1/servers/history", Servers),
    ("POST", "/skiff/v1/images", Admins),
    ("POST", "/skiff/v1/volumes/step", Admins),
    ("POST", "/skiff/v1/volumes/data", Admins),
    ("GET", "/skiff/v1/images/needed", Nodes),
    ("GET", "/skiff/v1/network/gateway", Servers),
    ("GET", "/skiff/v1/network/gateways", Admins),
    ("POST", "/skiff/v1/network/gateways", Gateways),
];

pub(super) fn authorize(
    who: &Who<'_>,
    method: &str,
    path: &str,
    state: &State,
) -> Result<(), Status> {
    let row = find(method, path);
    match row {
        Some(Everybody) => return Ok(()),
        Some(Holder(usage)) => return holds(who, usage, state),
        Some(_) | None => {}
    }
    let identity = who.identity.ok_or_else(unauthorized)?;
    if row.is_some_and(|row| row.includes(identity, state)) {
        return Ok(());
    }
    let verb = method.to_ascii_lowercase();
    if !path.starts_with("/skiff/") && identity.may("", &Action::on_path(&verb, path), state) {
        return Ok(());
    }
    let why = format!(
        "forbidden: User {:?} cannot {verb} path {path:?}",
        identity.user
    );
    Err(Status::failure(Reason::Forbidden, why))
}

/// Whether the request is for a route that accepts a join token.
pub(super) fn takes_token(what: &What<'_>) -> bool {
    let What::Path { method, path } = *what else {
        return false;
    };
    matches!(find(method, path), Some(Holder(_)))
}

fn find(method: &str, path: &str) -> Option<For> {
    let method = if method == "HEAD" { "GET" } else { method };
    let matches = |pattern: &str| match pattern.strip_suffix('*') {
        Some(start) => path.starts_with(start),
        None => path == pattern,
    };
    let mut rows = PATHS.iter();
    let row = rows.find(|(of, pattern, _)| *of == method && matches(pattern))?;
    Some(row.2)
}

fn holds(who: &Who<'_>, usage: Usage, state: &State) -> Result<(), Status> {
    let token = who.token.as_ref().ok_or_else(|| {
        let why = "joining requires a token: Authorization: Bearer TOKEN";
        Status::failure(Reason::Unauthorized, why)
    })?;
    token.verify(usage, state, who.now)
}

impl For {
    /// Whether this group includes the authenticated caller.
    fn includes(self, who: &Identity, state: &State) -> bool {
        let is_node = who.node().is_some();
        let listed = match self {
            Everybody | Known => true,
            Holder(_) | Admins => false,
            Servers => who.is_server(),
            Nodes => is_node,
            Users => !is_node,
            Members => who.is_server() || is_node,
            Gateways => who
                .node()
                .is_some_and(|node| gateway::is_approved(node, state)),
        };
        listed || who.may("", &Action::ANY, state)
    }
}
