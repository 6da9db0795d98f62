//! Who asks, and whether they may. [`authorize`] is the one question for every request; what no list
//! names is refused.
//!
//! | who | may | where it is listed |
//! |---|---|---|
//! | an administrator (`system:masters`) | everything | |
//! | a user, a ServiceAccount | what roles grant | [`user`] |
//! | a server | what servers ask of each other | [`paths`] |
//! | a node | what its own pods and its own Node need | [`node`], [`paths`] |
//! | a join token | join | [`paths`] |
//! | nobody in particular | see that the server lives, its version, the CA's certificate | [`paths`] |
//!
//! A request about objects is looked at twice: its head before the body is read, and the change that
//! it comes to before that is written.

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

pub(crate) use guard::{guard, permit, with_newest};

use crate::token::Token;

/// The name of a node's agent as a user.
pub(crate) fn node_user(node: &str) -> String {
    format!("{NODE_PREFIX}{node}")
}

/// Who somebody is, as a certificate or a token says it. Cheap to clone: each request has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user's name: a certificate's common name.
    pub user: Arc<str>,
    /// All groups: a certificate's organisations, and `system:authenticated`.
    pub groups: Arc<[String]>,
}

/// The address of a client's connection, as the server saw it that took the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin(pub IpAddr);

/// Who asks: what a request proves of its sender.
#[derive(Clone, Debug)]
pub struct Who<'a> {
    /// Known by a certificate or a token; for a forwarded request, by the word of the other server.
    pub identity: Option<&'a Identity>,
    /// Where a node's request came from.
    pub origin: Option<Origin>,
    /// A join token that came along. Whether it is a good one is part of the question.
    pub token: Option<Token>,
    /// The time: tokens expire.
    pub now: Millis,
}

/// What is asked for.
#[derive(Clone, Copy, Debug)]
pub enum What<'a> {
    /// A request about objects, as its head tells it.
    Objects(Attributes<'a>),
    /// What a request about objects would change.
    Change(Change<'a>),
    /// What only roles can allow: in a namespace, or in the whole cluster for the empty name.
    Action(&'a str, Action<'a>),
    /// A new token of a ServiceAccount, once the request's head is allowed.
    Token {
        /// The account.
        account: &'a Object,
        /// The object that the token ends with.
        bound: Option<&'a Object>,
        /// Who is to accept it; none for the API.
        audiences: &'a [&'a str],
    },
    /// A path that leads to no object.
    Path {
        /// The HTTP method.
        method: &'a str,
        /// The path without its query.
        path: &'a str,
    },
}

/// The head of a request about objects.
#[derive(Clone, Copy, Debug)]
pub struct Attributes<'a> {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`.
    pub verb: &'a str,
    /// Of which kind.
    pub kind: Kind,
    /// The API group that the path names: Events are in two.
    pub group: &'a str,
    /// Which part of it.
    pub subresource: Option<Subresource>,
    /// In which namespace; `None` for all, and for cluster-scoped kinds.
    pub namespace: Option<&'a str>,
    /// Which object; `None` for a collection.
    pub name: Option<&'a str>,
    /// The `spec.nodeName` that a field selector of a list or watch names.
    pub node_selector: Option<&'a str>,
}

/// A change of one object that is about to be written.
#[derive(Clone, Copy, Debug)]
pub enum Change<'a> {
    /// A new object.
    Create(&'a Object),
    /// An object becomes another one.
    Update(&'a Object, &'a Object),
    /// An object is deleted, or marked for it.
    Delete(&'a Object),
}

/// Administrators, whatever roles there are.
pub(crate) const MASTERS: &str = "system:masters";
/// Servers, among themselves.
const SERVERS: &str = "system:servers";
const NODES: &str = "system:nodes";
const NODE_PREFIX: &str = "system:node:";
/// Everybody who has shown who they are.
pub(crate) const AUTHENTICATED: &str = "system:authenticated";

impl Identity {
    /// Somebody who has shown who they are.
    pub(crate) fn authenticated<'a>(user: &str, groups: impl IntoIterator<Item = &'a str>) -> Self {
        let groups = groups
            .into_iter()
            .filter(|group| *group != AUTHENTICATED)
            .chain([AUTHENTICATED]);
        Self {
            user: user.into(),
            groups: groups.map(str::to_owned).collect(),
        }
    }

    /// Somebody who has not.
    pub(crate) fn anonymous() -> Self {
        Self {
            user: "system:anonymous".into(),
            groups: ["system:unauthenticated".to_owned()].into(),
        }
    }

    /// The same as roles see it.
    pub(crate) fn subject(&self) -> Subject<'_> {
        Subject {
            user: &self.user,
            groups: &self.groups,
        }
    }

    /// Whether roles grant an action. Nodes and servers have their lists, and no role adds to them.
    fn may(&self, namespace: &str, action: &Action<'_>, state: &State) -> bool {
        self.is_admin()
            || (!self.is_in(NODES)
                && !self.is_server()
                && state
                    .policy()
                    .allows(self.subject(), namespace, action)
                    .is_some())
    }

    /// Reads the identity of a client certificate that was verified against our CA.
    #[must_use]
    pub fn of_certificate(der: &[u8]) -> Option<Self> {
        let (_, cert) = x509_parser::parse_x509_certificate(der).ok()?;
        let subject = cert.subject();
        let user = subject.iter_common_name().next()?.as_str().ok()?;
        let groups = subject
            .iter_organization()
            .filter_map(|group| group.as_str().ok());
        Some(Self::authenticated(user, groups))
    }

    /// A server that speaks for itself.
    #[must_use]
    pub(crate) fn server() -> Self {
        Self {
            user: "skiff-server".into(),
            groups: vec![SERVERS.to_owned()].into(),
        }
    }

    /// The node that this is the agent of.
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

    fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|one| one == group)
    }
}

impl<'a> Who<'a> {
    /// Somebody whose certificate is all that matters.
    #[must_use]
    pub const fn known(identity: &'a Identity) -> Self {
        Self {
            identity: Some(identity),
            origin: None,
            token: None,
            now: Millis(0),
        }
    }

    /// Who sent a request.
    #[must_use]
    pub fn of(request: &'a Parts, now: Millis) -> Self {
        let is_ours = request.uri.path().starts_with("/skiff/");
        Self {
            identity: request.extensions.get(),
            origin: request.extensions.get().copied(),
            token: bearer(&request.headers)
                .filter(|_| is_ours)
                .and_then(Token::parse),
            now,
        }
    }
}

/// The token that came along.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Refuses what somebody may not do.
///
/// # Errors
/// A 403 `Status` worded as Kubernetes does; 401 if nobody is known to ask, or the join token is not
/// a good one.
pub fn authorize(who: &Who<'_>, what: &What<'_>, state: &State) -> Result<(), Status> {
    if let What::Path { method, path } = *what {
        return paths::authorize(who, method, path, state);
    }
    let identity = who.identity.ok_or_else(unauthorized)?;
    if identity.is_admin() {
        return Ok(());
    }
    let refuse = |key: &Key, why: Option<String>| {
        why.map_or(Ok(()), |why| {
            Err(Status::forbidden(key.kind, &key.name, &why))
        })
    };
    match (*what, identity.node()) {
        (What::Objects(asked), Some(node)) if node::may_ask(node, &asked, state) => Ok(()),
        (What::Objects(asked), _) => user::demand(identity, asked.place(), &asked.action(), state),
        (What::Action(namespace, action), _) => user::demand(identity, namespace, &action, state),
        (What::Change(change), Some(node)) => {
            refuse(change.key(), node::refusal(node, who.origin, change, state))
        }
        (What::Change(change), None) => user::change(identity, change, state),
        (
            What::Token {
                account,
                bound,
                audiences,
            },
            Some(node),
        ) => refuse(account.key(), node::token_refusal(node, bound, audiences)),
        (What::Token { .. } | What::Path { .. }, _) => Ok(()),
    }
}

/// The answer to a request without an identity.
#[must_use]
pub fn unauthorized() -> Status {
    Status::failure(Reason::Unauthorized, "Unauthorized")
}

impl Change<'_> {
    /// The object that changes.
    pub(crate) fn key(&self) -> &Key {
        match self {
            Self::Create(object) | Self::Update(object, _) | Self::Delete(object) => object.key(),
        }
    }
}

impl<'a> Attributes<'a> {
    /// The request in the words of roles.
    pub(crate) fn action(&self) -> Action<'a> {
        let info = self.kind.info();
        Action {
            subresource: self.subresource.map_or("", Subresource::path),
            ..Action::new(self.verb, self.group, info.plural, self.name)
        }
    }

    /// The namespace whose bindings count. A Namespace is in itself.
    fn place(&self) -> &'a str {
        let itself = self.name.filter(|_| self.kind == Kind::Namespace);
        self.namespace.or(itself).unwrap_or("")
    }
}
