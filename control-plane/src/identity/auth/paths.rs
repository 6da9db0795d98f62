//! Authorization of non-resource paths: Skiff's own routes under `/skiff/v1/`, health checks and API discovery. A Skiff
//! route that is missing from the table is denied to everyone. `nonResourceURLs` never grant Skiff's routes, because
//! monitoring roles often allow all of them and must not be able to download a backup.

use skiff_api::{Reason, Status};
use skiff_engine::State;
use skiff_engine::rbac::Action;

use super::{AccessRequest, Identity, Requester, gateway, unauthorized};
use crate::identity::token::Usage;

/// The callers that are allowed on a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AllowedCallers {
    /// Anyone, including anonymous callers.
    Everybody,
    /// Callers with a valid join token for this usage.
    JoinToken(Usage),
    /// All authenticated callers.
    Authenticated,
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

use AllowedCallers::{
    Admins, Authenticated, Everybody, Gateways, JoinToken, Members, Nodes, Servers, Users,
};
use skiff_api::protocol;

/// Rows of method, path and allowed callers. A trailing `*` matches any suffix. HEAD counts as GET.
pub(super) const PATHS: &[(&str, &str, AllowedCallers)] = &[
    ("GET", "/livez", Everybody),
    ("GET", "/readyz", Everybody),
    ("GET", "/healthz", Everybody),
    ("GET", "/version", Everybody),
    ("GET", "/", Admins),
    ("GET", "/metrics", Admins),
    // A built-in role also grants these two to ServiceAccounts.
    ("GET", "/.well-known/openid-configuration", Admins),
    ("GET", "/openid/v1/jwks", Admins),
    ("GET", "/api", Authenticated),
    ("GET", "/api/*", Authenticated),
    ("GET", "/apis", Authenticated),
    ("GET", "/apis/*", Authenticated),
    ("GET", "/openapi/*", Authenticated),
    ("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", Authenticated),
    ("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", Authenticated),
    ("POST", "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", Authenticated),
    ("GET", protocol::CA, Everybody),
    ("GET", protocol::JOIN, JoinToken(Usage::Agent)),
    ("POST", protocol::JOIN, JoinToken(Usage::Agent)),
    ("POST", protocol::RENEW, Nodes),
    ("GET", protocol::SERVERS, Members),
    ("GET", protocol::SERVER_JOIN, JoinToken(Usage::Server)),
    ("POST", protocol::SERVER_JOIN, JoinToken(Usage::Server)),
    ("POST", protocol::SERVER_ANNOUNCE, Servers),
    ("POST", protocol::SERVER_LOCATE, Servers),
    ("POST", protocol::SERVER_TOKENS, Servers),
    ("GET", protocol::SERVER_CA, Servers),
    ("GET", protocol::SERVER_UPGRADE, Servers),
    ("PUT", protocol::SERVER_UPGRADE, Servers),
    ("POST", protocol::SERVER_UPGRADE, Servers),
    ("POST", protocol::UPGRADE, Admins),
    ("GET", protocol::UPGRADE_PROCESSES, Admins),
    ("PUT", protocol::UPGRADE_PROCESSES, Admins),
    ("POST", protocol::UPGRADE_PROCESSES, Admins),
    ("POST", protocol::NODE_REBOOT, Admins),
    ("GET", protocol::SERVER_DISKS, Servers),
    ("GET", protocol::STATUS, Users),
    ("GET", protocol::ALERTS, Admins),
    ("POST", protocol::ALERTS, Admins),
    ("POST", protocol::ALERT_REMOVE, Admins),
    ("POST", protocol::ALERT_TEST, Admins),
    ("GET", protocol::BACKUP_SCHEDULES, Admins),
    ("POST", protocol::BACKUP_NOW, Admins),
    ("POST", protocol::BACKUP_REPOSITORY, Admins),
    ("GET", protocol::BACKUP_LIVE, Admins),
    ("GET", protocol::CLUSTER_STATUS, Servers),
    ("GET", protocol::CLUSTER_BACKUP, Admins),
    ("POST", protocol::CLUSTER_TOKEN, Admins),
    ("GET", protocol::CLUSTER_CA, Admins),
    ("POST", protocol::CLUSTER_CA, Admins),
    // Open to servers: a leader that is being removed transfers leadership and forwards the removal to the new leader.
    ("POST", protocol::CLUSTER_REMOVE, Servers),
    ("POST", protocol::CLUSTER_PROMOTE, Admins),
    ("POST", protocol::CLUSTER_TRANSFER, Servers),
    ("GET", protocol::NETWORK_PODS, Nodes),
    ("GET", protocol::NETWORK_APPLIED, Nodes),
    ("POST", protocol::USERS, Admins),
    ("GET", protocol::HISTORY, Users),
    ("GET", protocol::WHY, Users),
    ("GET", protocol::SERVER_DENIALS, Servers),
    ("POST", protocol::PLAN, Users),
    ("POST", protocol::UNDO, Users),
    ("POST", protocol::UNDO_OBJECT, Users),
    ("POST", protocol::JOURNAL_ERASE, Admins),
    ("POST", protocol::SERVER_ERASE, Servers),
    ("GET", protocol::JOURNAL_COMMANDS, Users),
    ("GET", protocol::JOURNAL_CHANGES, Users),
    ("GET", protocol::JOURNAL_TIME, Users),
    ("GET", protocol::USAGE_HISTORY, Users),
    ("GET", protocol::APPLICATIONS, Users),
    ("GET", protocol::NODE_DISKS, Admins),
    ("GET", protocol::SERVER_HISTORY, Servers),
    ("GET", protocol::LOGS_RECEIPT, Nodes),
    ("GET", protocol::LOGS_DELETED, Users),
    ("POST", protocol::IMAGES, Users),
    ("GET", protocol::IMAGE_RECORDS, Users),
    ("POST", protocol::IMAGE_RECORDS, Users),
    ("DELETE", protocol::IMAGE_RECORDS, Users),
    ("GET", protocol::IMAGE_RESOLVE, Authenticated),
    ("GET", protocol::IMAGE_ASSIGNMENT, Nodes),
    ("POST", protocol::IMAGE_SOURCES, Authenticated),
    ("GET", protocol::IMAGE_BLOBS, Nodes),
    ("POST", protocol::IMAGE_BLOBS, Users),
    ("POST", protocol::IMAGE_INSTALL, Users),
    ("POST", protocol::IMAGE_INSPECT, Users),
    ("GET", protocol::VOLUMES_ANONYMOUS, Users),
    ("GET", protocol::VOLUMES_COMPOSE, Users),
    ("GET", protocol::VOLUMES, Users),
    ("POST", protocol::VOLUME_REPLICATION, Admins),
    ("POST", protocol::VOLUME_TRASH, Admins),
    ("POST", protocol::VOLUME_STEP, Admins),
    ("POST", protocol::VOLUME_EXCHANGE, Admins),
    ("POST", protocol::RELEASE_DATA, Users),
    ("POST", protocol::VOLUME_DATA, Admins),
    ("GET", protocol::VOLUME_PACKER, Admins),
    ("GET", protocol::IMAGES_NEEDED, Nodes),
    ("GET", protocol::NETWORK_GATEWAY, Servers),
    ("GET", protocol::NETWORK_ROUTES, Users),
    ("GET", protocol::NETWORK_GATEWAYS, Admins),
    ("POST", protocol::NETWORK_GATEWAYS, Gateways),
];

pub(super) fn authorize(
    who: &Requester<'_>,
    method: &str,
    path: &str,
    state: &State,
) -> Result<(), Status> {
    let row = find(method, path);
    match row {
        Some(Everybody) => return Ok(()),
        Some(JoinToken(usage)) => return verify_join_token(who, usage, state),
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
    let why = format!("forbidden: User {:?} cannot {verb} path {path:?}", identity.user);
    Err(Status::failure(Reason::Forbidden, why))
}

/// Whether the request is for a route that accepts a join token.
pub(super) fn accepts_join_token(what: &AccessRequest<'_>) -> bool {
    let AccessRequest::Path { method, path } = *what else {
        return false;
    };
    matches!(find(method, path), Some(JoinToken(_)))
}

fn find(method: &str, path: &str) -> Option<AllowedCallers> {
    let method = if method == "HEAD" { "GET" } else { method };
    let matches = |pattern: &str| match pattern.strip_suffix('*') {
        Some(start) => path.starts_with(start),
        None => path == pattern,
    };
    let row = PATHS.iter().find(|(of, pattern, _)| *of == method && matches(pattern))?;
    Some(row.2)
}

fn verify_join_token(who: &Requester<'_>, usage: Usage, state: &State) -> Result<(), Status> {
    let token = who.token.as_ref().ok_or_else(|| {
        let why = "joining requires a token; send it in the header Authorization: Bearer TOKEN";
        Status::failure(Reason::Unauthorized, why)
    })?;
    token.verify(usage, state, who.now)
}

impl AllowedCallers {
    /// Whether this group includes the authenticated caller.
    fn includes(self, who: &Identity, state: &State) -> bool {
        let is_node = who.node().is_some();
        let listed = match self {
            Everybody | Authenticated => true,
            JoinToken(_) | Admins => false,
            Servers => who.is_server(),
            Nodes => is_node,
            Users => !is_node,
            Members => who.is_server() || is_node,
            Gateways => who.node().is_some_and(|node| gateway::is_approved(node, state)),
        };
        listed || who.may("", &Action::ANY, state)
    }
}
