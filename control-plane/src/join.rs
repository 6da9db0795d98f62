//! How agents get their certificates: `/skiff/v1/ca`, `/skiff/v1/join`, `/skiff/v1/renew`.
//!
//! An agent fetches the CA unverified, checks it against the hash in its token, and from then on
//! trusts only that CA. With the token it asks once for a certificate, and its name belongs to its
//! key from then on ([`claim`]); later it renews over the certificate that it has.

mod claim;

use std::sync::Arc;

use axum::extract::State as Shared;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use bytes::Bytes;
use http::{StatusCode, header};
use serde::{Deserialize, Serialize};
use skiff_api::identity::instance_of_ca;
use skiff_api::{Reason, Status};
use skiff_store::Store;

use crate::auth::{self, Identity};
use crate::credentials::KeyHash;
use crate::credentials::warden::Warden;
use crate::instance;
use crate::pki::{self, Authorities, Ca, Pki, PkiError};

/// Where an agent joins.
pub(crate) const JOIN: &str = "/skiff/v1/join";

/// What agents wrote into their Nodes before names belonged to keys.
pub(crate) const AGENT_ID: &str = "skiff.io/agent-id";

/// What joining needs.
pub(crate) struct Join {
    /// Knows the tokens, and whose the names are.
    pub(crate) store: Store,
    /// Signs.
    pub(crate) pki: Arc<Pki>,
    /// Tells whom it refuses.
    pub(crate) warden: Warden,
}

#[derive(Deserialize)]
struct JoinRequest {
    node: String,
    #[serde(flatten)]
    wish: Wish,
}

/// What an agent wants certified.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Wish {
    csr: String,
    /// Whether the agent keeps the cluster's name by itself. Agents of before name their containers after the
    /// CA that they were given, and lose them with another one.
    #[serde(default)]
    keeps_instance: bool,
    /// The hash of the CA whose certificate the agent has on its disk. Agents of older versions do not say.
    holds: Option<String>,
}

#[derive(Serialize)]
struct Joined {
    certificate: String,
    ca: String,
    /// What the cluster is called on the node's machine.
    instance: String,
}

/// The routes.
pub(crate) fn router(join: Join) -> Router {
    Router::new()
        .route("/skiff/v1/ca", get(ca))
        .route(JOIN, post(join_node))
        .route("/skiff/v1/renew", post(renew))
        .with_state(Arc::new(join))
}

async fn ca(Shared(join): Shared<Arc<Join>>) -> Response {
    (
        [(header::CONTENT_TYPE, "application/x-pem-file")],
        join.pki.ca_pem(),
    )
        .into_response()
}

async fn join_node(Shared(join): Shared<Arc<Join>>, body: Bytes) -> Result<Response, Failure> {
    let request: JoinRequest = read(&body)?;
    check_name("node", &request.node)?;
    let key = key_of(&request.wish.csr)?;
    let issuer = join.issuer(&request.wish)?;
    let certified_by = issuer.ca().hash();
    claim::joined(&join.store, &request.node, &key, &certified_by).await?;
    join.warden.forget(&auth::node_user(&request.node));
    tracing::info!(node = request.node, "an agent joined");
    join.sign(&issuer, &request.wish.csr, &request.node)
}

/// Whoever asks was let in by the warden: its Node is there, and its key is the Node's.
async fn renew(
    Shared(join): Shared<Arc<Join>>,
    identity: Option<Extension<Identity>>,
    shown: Option<Extension<KeyHash>>,
    body: Bytes,
) -> Result<Response, Failure> {
    let identity = identity.ok_or_else(auth::unauthorized)?;
    let node = identity.node().ok_or_else(auth::unauthorized)?;
    let wish: Wish = read(&body)?;
    let asked = key_of(&wish.csr)?;
    let issuer = join.issuer(&wish)?;
    // The answer may be lost, or find a full disk: a node has left the old CA when it comes back and says so.
    let certified_by =
        Some(issuer.ca().hash()).filter(|ca| wish.holds.as_ref().is_none_or(|held| held == ca));
    claim::renewed(
        &join.store,
        node,
        shown.as_deref(),
        &asked,
        certified_by.as_deref(),
    )
    .await?;
    join.sign(&issuer, &wish.csr, node)
}

/// The CA that signs an agent's certificate.
struct Issuer {
    authorities: Arc<Authorities>,
    /// Whether it is the newest CA, and the agent gets to know all that are trusted.
    is_newest: bool,
}

impl Issuer {
    fn ca(&self) -> &Ca {
        match self.is_newest {
            true => self.authorities.signing(),
            false => self.authorities.shown(),
        }
    }
}

impl Join {
    /// Chooses the CA for an agent. One that would lose its containers with a new CA gets the old one for as
    /// long as there is one.
    fn issuer(&self, wish: &Wish) -> Result<Issuer, Status> {
        let authorities = self.pki.authorities();
        let shown = authorities.shown().hash();
        let named = instance::of(&self.store.state(), &shown);
        if !wish.keeps_instance && named != instance_of_ca(&shown) {
            let why = "the cluster's CA was replaced, and this agent is of a version that cannot live with that: \
                       upgrade it";
            return Err(Status::failure(Reason::BadRequest, why));
        }
        Ok(Issuer {
            authorities,
            is_newest: wish.keeps_instance,
        })
    }

    fn sign(&self, issuer: &Issuer, csr: &str, node: &str) -> Result<Response, Failure> {
        let certificate = self.pki.sign_node(issuer.ca(), csr, node);
        let joined = Joined {
            certificate: certificate.map_err(|err| unusable(&err))?,
            ca: match issuer.is_newest {
                true => issuer.authorities.bundle(),
                false => issuer.ca().pem().to_owned(),
            },
            instance: instance::of(&self.store.state(), &issuer.authorities.shown().hash()),
        };
        Ok(json(StatusCode::OK, &joined))
    }
}

/// The key that a certificate request is for.
fn key_of(csr: &str) -> Result<KeyHash, Status> {
    let key = pki::requested_key(csr).map_err(|err| unusable(&err))?;
    Ok(KeyHash::of(&key))
}

fn unusable(err: &PkiError) -> Status {
    Status::failure(Reason::BadRequest, format!("csr: cannot be signed: {err}"))
}

/// Reads a JSON body.
///
/// # Errors
/// A 400 `Status` that says what is wrong with it.
pub(crate) fn read<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Status> {
    serde_json::from_slice(body).map_err(|err| {
        Status::failure(
            Reason::BadRequest,
            format!("the body cannot be read: {err}"),
        )
    })
}

/// The name of a node or server is a DNS subdomain: a node's becomes a certificate's name and a
/// label's value.
///
/// # Errors
/// A 400 `Status` that says which names are good.
pub(crate) fn check_name(whose: &str, name: &str) -> Result<(), Status> {
    let part_ok = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
            && !part.starts_with('-')
            && !part.ends_with('-')
    };
    if name.len() <= 63 && name.split('.').all(part_ok) {
        return Ok(());
    }
    let message = format!(
        "{whose} name {name:?} is not valid: use at most 63 lower case letters, digits, '-' and '.'"
    );
    Err(Status::failure(Reason::BadRequest, message))
}

/// An answer of something that can be written as JSON.
pub(crate) fn json(code: StatusCode, body: &impl Serialize) -> Response {
    // Plain structs of texts always serialise.
    let body = serde_json::to_vec(body).unwrap_or_default();
    (code, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// A `Status` as the answer.
#[derive(Debug)]
pub(crate) struct Failure(pub(crate) Status);

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let code = StatusCode::from_u16(self.0.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        json(code, &self.0)
    }
}
