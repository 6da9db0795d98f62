//! Authorization. Every request goes through [`authorize`], which denies anything that is not explicitly allowed.
//!
//! | caller | allowed | defined in |
//! |---|---|---|
//! | administrator (`system:masters`) | everything | |
//! | user, ServiceAccount | what RBAC roles grant | [`user`] |
//! | server | server-to-server routes | [`paths`] |
//! | node | what its own pods and its own Node need | [`node`], [`paths`] |
//! | join token | joining | [`paths`] |
//! | anonymous | health checks, the version, the CA certificate | [`paths`] |
//!
//! A resource request is checked twice: its attributes before the body is read, and the resulting change before it is
//! written.

mod gateway;
mod guard;
mod node;
mod paths;

#[cfg(test)]
mod tests;
mod user;

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use http::request::Parts;
use skiff_api::{Key, Kind, Millis, Object, Reason, Status, Subresource};
use skiff_engine::State;
use skiff_engine::rbac::{Action, Subject};
pub use skiff_engine::write::Change;

pub(crate) use guard::{demand, guard, permit, retry_on_latest_state};

use crate::identity::token::Token;

/// The user name of a node's agent.
pub(crate) fn node_user(node: &str) -> String {
    format!("{NODE_PREFIX}{node}")
}

/// An authenticated user, from a certificate or a token. Cheap to clone, since every request carries one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// User name; for a certificate, its common name.
    pub user: Arc<str>,
    /// All groups, including `system:authenticated`; for a certificate, its organizations.
    pub groups: Arc<[String]>,
}

/// The client's IP address, as seen by the server that accepted the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin(pub IpAddr);

/// The credentials and origin of a request's sender.
#[derive(Clone, Debug)]
pub struct Requester<'a> {
    /// The identity from a certificate or token. For a forwarded request, the identity that the forwarding server
    /// asserts.
    pub identity: Option<&'a Identity>,
    /// Source address of a node's request.
    pub origin: Option<Origin>,
    /// The join token sent with the request, not yet verified.
    pub token: Option<Token>,
    /// The current time, for checking token expiry.
    pub now: Millis,
}

/// The operation to authorize.
#[derive(Clone, Copy, Debug)]
pub enum AccessRequest<'a> {
    /// A resource request, before its body is read.
    Objects(Attributes<'a>),
    /// The change that a resource request would make.
    Change(Change<'a>),
    /// An action that only RBAC can allow, in the given namespace or cluster-wide if that is empty.
    Action(&'a str, Action<'a>),
    /// Issuing a ServiceAccount token. Checked after the request's attributes were authorized.
    Token {
        /// The ServiceAccount.
        account: &'a Object,
        /// The object that the token is bound to. Deleting it invalidates the token.
        bound: Option<&'a Object>,
        /// The token's audiences; empty for the API server.
        audiences: &'a [&'a str],
    },
    /// A non-resource request.
    Path {
        /// The HTTP method.
        method: &'a str,
        /// The path without its query.
        path: &'a str,
    },
}

/// The attributes of a resource request that are known before its body is read.
#[derive(Clone, Copy, Debug)]
pub struct Attributes<'a> {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`.
    pub verb: &'a str,
    /// The requested kind.
    pub kind: Kind,
    /// The API group in the path. It cannot be derived from the kind, because Events exist in two groups.
    pub group: &'a str,
    /// The requested subresource, if any.
    pub subresource: Option<Subresource>,
    /// The namespace; `None` for all namespaces and for cluster-scoped kinds.
    pub namespace: Option<&'a str>,
    /// The object's name; `None` for a collection.
    pub name: Option<&'a str>,
    /// The value of `spec.nodeName` in the field selector of a list or watch.
    pub node_selector: Option<&'a str>,
}

/// Group of administrators, who bypass RBAC.
pub(crate) const MASTERS: &str = skiff_engine::rbac::MASTERS;
/// Group of the cluster's servers.
const SERVERS: &str = "system:servers";
const NODES: &str = "system:nodes";
const NODE_PREFIX: &str = "system:node:";
/// Group of all authenticated users.
pub(crate) const AUTHENTICATED: &str = "system:authenticated";

impl Identity {
    /// Builds an identity and adds it to `system:authenticated`.
    pub(crate) fn authenticated<'a>(user: &str, groups: impl IntoIterator<Item = &'a str>) -> Self {
        let groups =
            groups.into_iter().filter(|group| *group != AUTHENTICATED).chain([AUTHENTICATED]);
        Self { user: user.into(), groups: groups.map(str::to_owned).collect() }
    }

    /// The identity of an unauthenticated caller.
    pub(crate) fn anonymous() -> Self {
        Self {
            user: "system:anonymous".into(),
            groups: ["system:unauthenticated".to_owned()].into(),
        }
    }

    /// This identity as an RBAC subject.
    pub(crate) fn subject(&self) -> Subject<'_> {
        Subject { user: &self.user, groups: &self.groups }
    }

    /// Whether RBAC allows the action. Roles never apply to nodes and servers, which have fixed permissions.
    fn may(&self, namespace: &str, action: &Action<'_>, state: &State) -> bool {
        self.is_admin()
            || (!self.is_in(NODES)
                && !self.is_server()
                && state.policy().allows(self.subject(), namespace, action).is_some())
    }

    /// Reads the identity of a client certificate that was verified against our CA.
    #[must_use]
    pub fn of_certificate(der: &[u8]) -> Option<Self> {
        let (_, cert) = x509_parser::parse_x509_certificate(der).ok()?;
        let subject = cert.subject();
        let user = subject.iter_common_name().next()?.as_str().ok()?;
        let groups = subject.iter_organization().filter_map(|group| group.as_str().ok());
        Some(Self::authenticated(user, groups))
    }

    /// The identity of a server acting on its own behalf.
    #[must_use]
    pub(crate) fn server() -> Self {
        Self { user: "skiff-server".into(), groups: vec![SERVERS.to_owned()].into() }
    }

    /// The node's name, if this identity is a node's agent.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        if !self.is_in(NODES) {
            return None;
        }
        self.user.strip_prefix(NODE_PREFIX)
    }

    /// Whether this is an administrator.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.is_in(MASTERS)
    }

    /// Whether this is one of the cluster's servers.
    #[must_use]
    pub fn is_server(&self) -> bool {
        self.is_in(SERVERS)
    }

    /// This user, for decisions about what to show from `state`.
    pub(crate) fn viewer(&self, state: State) -> skiff_engine::Viewer {
        skiff_engine::Viewer {
            user: Arc::clone(&self.user),
            groups: Arc::clone(&self.groups),
            state,
        }
    }

    fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|other| other == group)
    }
}

impl<'a> Requester<'a> {
    /// A caller with only an identity: no source address and no join token.
    #[must_use]
    pub const fn known(identity: &'a Identity) -> Self {
        Self { identity: Some(identity), origin: None, token: None, now: Millis(0) }
    }

    /// Extracts the caller from a request.
    #[must_use]
    pub fn of(request: &'a Parts, now: Millis) -> Self {
        let is_ours = request.uri.path().starts_with("/skiff/");
        Self {
            identity: request.extensions.get(),
            origin: request.extensions.get().copied(),
            token: bearer(&request.headers).filter(|_| is_ours).and_then(Token::parse),
            now,
        }
    }
}

/// The bearer token in the `Authorization` header.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Checks whether the caller may perform the operation.
///
/// # Errors
/// A 403 `Status` in Kubernetes' wording, or a 401 if the caller is unauthenticated or the join token is invalid.
pub fn authorize(
    who: &Requester<'_>,
    what: &AccessRequest<'_>,
    state: &State,
) -> Result<(), Status> {
    if let AccessRequest::Path { method, path } = *what {
        return paths::authorize(who, method, path, state);
    }
    let identity = who.identity.ok_or_else(unauthorized)?;
    if identity.is_admin() {
        return Ok(());
    }
    let refuse = |key: &Key, why: Option<String>| {
        why.map_or(Ok(()), |why| Err(Status::forbidden(key.kind, &key.name, &why)))
    };
    match (*what, identity.node()) {
        (AccessRequest::Objects(asked), Some(node))
            if node::allows_request(node, &asked, state) =>
        {
            Ok(())
        }
        (AccessRequest::Objects(asked), _) => {
            user::demand(identity, asked.binding_namespace(), &asked.action(), state)
        }
        (AccessRequest::Action(namespace, action), _) => {
            user::demand(identity, namespace, &action, state)
        }
        (AccessRequest::Change(change), Some(node)) => {
            refuse(change.key(), node::denial_reason(node, who.origin, change, state))
        }
        (AccessRequest::Change(change), None) => user::change(identity, change, state),
        (AccessRequest::Token { account, bound, audiences }, Some(node)) => {
            refuse(account.key(), node::token_denial_reason(node, bound, audiences))
        }
        (AccessRequest::Token { .. } | AccessRequest::Path { .. }, _) => Ok(()),
    }
}

/// The 401 response to an unauthenticated request.
#[must_use]
pub fn unauthorized() -> Status {
    Status::failure(Reason::Unauthorized, "Unauthorized")
}

impl<'a> Attributes<'a> {
    /// This request as an RBAC action.
    pub(crate) fn action(&self) -> Action<'a> {
        let info = self.kind.info();
        Action {
            subresource: self.subresource.map_or("", Subresource::path),
            ..Action::new(self.verb, self.group, info.plural, self.name)
        }
    }

    /// The namespace whose RoleBindings apply. For a Namespace object, that is the namespace itself.
    fn binding_namespace(&self) -> &'a str {
        let itself = if self.kind == Kind::Namespace { self.name } else { None };
        self.namespace.or(itself).unwrap_or("")
    }
}
