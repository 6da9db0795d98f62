//! Issues certificates to agents: `/skiff/v1/ca`, `/skiff/v1/join`, `/skiff/v1/renew`.
//!
//! An agent fetches the CA over unverified TLS, checks it against the hash in its join token, and then trusts only that
//! CA. It uses the token once to get a certificate, which binds its node name to its key ([`claim`]). Renewals are
//! authenticated by the current certificate.

mod claim;
mod network;

use std::sync::Arc;

use axum::extract::State as Shared;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use bytes::Bytes;
use http::header;
use skiff_api::protocol::{CertificateRequest, JoinRequest, NodeCertificate};
use skiff_api::{Reason, Status, protocol};
use skiff_store::Store;

use crate::http::failure::{ErrorResponse, read};
use crate::http::response::ok;
use crate::identity::auth::{self, Identity};
use crate::identity::credentials::KeyHash;
use crate::identity::credentials::revocation::RevocationCheck;
use crate::identity::instance;
use crate::identity::pki::{self, Authorities, Pki, PkiError};

/// Annotation that agents set on their Node before node names were bound to keys.
pub(crate) const AGENT_ID: &str = "skiff.io/agent-id";

/// Shared state of the join routes.
pub(crate) struct Join {
    /// Holds the join tokens and the nodes' keys.
    pub(crate) store: Store,
    /// Signs the certificates.
    pub(crate) pki: Arc<Pki>,
    /// The revocation check, whose record of logged rejections is cleared for a node that rejoins.
    pub(crate) revocation: RevocationCheck,
}

/// The CA, join and renewal routes.
pub(crate) fn router(join: Join) -> Router {
    Router::new()
        .route(protocol::CA, get(ca))
        .route(protocol::JOIN, post(join_node).get(network::describe))
        .route(protocol::SERVER_JOIN, get(network::describe))
        .route(protocol::RENEW, post(renew))
        .with_state(Arc::new(join))
}

async fn ca(Shared(join): Shared<Arc<Join>>) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/x-pem-file")];
    (headers, join.pki.ca_pem()).into_response()
}

async fn join_node(
    Shared(join): Shared<Arc<Join>>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let request: JoinRequest = read(&body)?;
    check_name("node", &request.node)?;
    let key = key_of(&request.request.csr)?;
    let authorities = join.pki.authorities();
    let certified_by = authorities.signing().hash();
    claim::joined(&join.store, &request.node, &key, &certified_by).await?;
    join.revocation.forget(&auth::node_user(&request.node));
    tracing::info!(node = request.node, "an agent joined");
    join.sign(&authorities, &request.request.csr, &request.node)
}

/// Renews a node's certificate. The revocation check has already verified that the Node exists and has the caller's
/// key.
async fn renew(
    Shared(join): Shared<Arc<Join>>,
    identity: Option<Extension<Identity>>,
    shown: Option<Extension<KeyHash>>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let identity = identity.ok_or_else(auth::unauthorized)?;
    let node = identity.node().ok_or_else(auth::unauthorized)?;
    let request: CertificateRequest = read(&body)?;
    let asked = key_of(&request.csr)?;
    let authorities = join.pki.authorities();
    // Record the new CA on the Node only once the agent reports that it holds a certificate from that CA. Issuing one
    // is not enough: the response may be lost, or the agent's disk may be full.
    let certified_by = Some(authorities.signing().hash())
        .filter(|ca| request.holds.as_ref().is_none_or(|held| held == ca));
    let (shown, certified_by) = (shown.as_deref(), certified_by.as_deref());
    claim::renewed(&join.store, node, shown, &asked, certified_by).await?;
    join.sign(&authorities, &request.csr, node)
}

impl Join {
    fn sign(
        &self,
        authorities: &Authorities,
        csr: &str,
        node: &str,
    ) -> Result<Response, ErrorResponse> {
        let certificate = self.pki.sign_node(authorities.signing(), csr, node);
        let serving = authorities.serving().hash();
        let joined = NodeCertificate {
            certificate: certificate.map_err(|err| unusable(&err))?,
            ca: authorities.bundle(),
            instance: Some(instance::of(&self.store.state(), &serving)),
        };
        Ok(ok(&joined))
    }
}

/// Hash of the public key in a certificate signing request.
fn key_of(csr: &str) -> Result<KeyHash, Status> {
    let key = pki::requested_key(csr).map_err(|err| unusable(&err))?;
    Ok(KeyHash::of(&key))
}

fn unusable(err: &PkiError) -> Status {
    Status::failure(
        Reason::BadRequest,
        format!("cannot sign the node's certificate request: {err}"),
    )
}

/// Checks that a node or server name is a DNS subdomain of at most 63 characters. A node's name is used in a
/// certificate and as a label value.
///
/// # Errors
/// A 400 `Status` that describes the valid names.
pub(crate) fn check_name(whose: &str, name: &str) -> Result<(), Status> {
    let part_ok = |part: &str| {
        !part.is_empty()
            && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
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
