//! Routes for adding servers: `join` (authenticated by a join token), `announce` (authenticated by a server
//! certificate, for a changed name, address or version), and issuing join tokens.

use std::net::Ipv4Addr;
use std::time::Duration;

use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use skiff_api::{Reason, Status};
use skiff_engine::policy::network::floating;
use skiff_store::MemberChange;

use super::ca_rotation::pki_error_status;
use super::{Cluster, refuse};
use crate::cluster::bootstrap::{self, Tokens};
use crate::cluster::members::admission::{self, Admission, ServerJoinRequest};
use crate::cluster::members::{Formats, Member, role, urls};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::ok;
use crate::identity::join::check_name;
use crate::identity::token::{self, Token, TokenTerms, Usage};
use crate::util::{now, stamper};

/// Response to a server's successful join.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerJoinResponse {
    /// The new server's member id.
    pub member: u64,
    /// The cluster's CA.
    pub ca: CaPair,
    /// All servers, including the new one.
    pub members: Vec<Member>,
    /// Revision of the member list.
    pub revision: u64,
    /// The initial voters of the Raft group.
    pub founders: Vec<u64>,
    /// Join tokens for the new server's data directory.
    pub tokens: Tokens,
}

/// The certificate and the private key of the CA, in PEM.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CaPair {
    pub cert: String,
    pub key: String,
}

/// A member's current name, address and supported formats.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Announcement {
    #[serde(flatten)]
    pub member: Member,
    #[serde(default)]
    pub formats: Formats,
    /// The server's `--virtual-ip`, if the cluster does not have it yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtual_ip: Option<Ipv4Addr>,
}

/// Handles a server's request to join the cluster. If the join is interrupted, the reconcile loop removes the
/// half-added member and the joining server retries.
pub(super) async fn join(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let applicant: ServerJoinRequest = read(&body)?;
    check_name("server", &applicant.name)?;
    cluster.require_leader()?;
    let changing = cluster.0.changing.lock().await;
    let admission = cluster.admit(&applicant).await?;
    cluster.add(&admission).await?;
    drop(changing);
    let tokens = cluster.issue_tokens(&admission.member.name).await?;
    let (list, _) = cluster.view().await?;
    let Member { id, name, address, .. } = &admission.member;
    tracing::info!(member = id, name, address, "a server joined");
    // Apply any pending CA rotation step first, so that the new server does not get the old CA while other servers
    // already use the new one.
    cluster.apply_ca_rotation().map_err(pki_error_status)?;
    let pki = &cluster.0.pki;
    Ok(ok(&ServerJoinResponse {
        member: *id,
        ca: CaPair { cert: pki.ca_pem(), key: pki.ca_key_pem() },
        revision: list.revision().0,
        members: list.members.into_values().collect(),
        founders: cluster.0.founders.clone(),
        tokens,
    }))
}

/// Handles an existing member's report of its current name, address and supported formats.
pub(super) async fn announce(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let announcement: Announcement = read(&body)?;
    cluster.announced(&announcement).await?;
    Ok(ok(&json!({})))
}

/// Request for new join tokens, naming the requesting server.
#[derive(Serialize, Deserialize)]
pub(crate) struct TokensRequest {
    pub server: String,
}

/// Issues join tokens for a server whose tokens are missing or about to expire.
pub(super) async fn tokens(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    cluster.require_leader()?;
    let TokensRequest { server } = read(&body)?;
    Ok(ok(&cluster.issue_tokens(&server).await?))
}

/// Request to create a join token.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct CreateTokenRequest {
    /// `agent` or `server`.
    usage: String,
    /// Token lifetime; 0 means that it never expires.
    ttl_seconds: u64,
    /// Human-readable purpose of the token.
    description: String,
}

impl Default for CreateTokenRequest {
    fn default() -> Self {
        Self {
            usage: "server".to_owned(),
            ttl_seconds: token::DEFAULT_LIFETIME.as_secs(),
            description: String::new(),
        }
    }
}

#[derive(Serialize)]
struct CreatedToken {
    token: String,
    /// Absent if the token never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
    servers: Vec<String>,
}

/// Creates a join token for an agent or server. Used by `skiff token create` and `skiff cluster add`.
pub(super) async fn create_token(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    cluster.require_leader()?;
    let wanted: CreateTokenRequest = read(&body)?;
    let usage = Usage::parse(&wanted.usage).ok_or_else(|| {
        let why = format!("usage: Unsupported value: {:?}", wanted.usage);
        Status::failure(Reason::BadRequest, why)
    })?;
    let life = (wanted.ttl_seconds > 0).then(|| Duration::from_secs(wanted.ttl_seconds));
    let terms = TokenTerms {
        usage,
        expires: life.map(|life| now().after(life)),
        description: wanted.description,
    };
    let token = Token::generate(&cluster.0.pki.ca_hash());
    let mut writes = token::sweep(&cluster.store().state(), now());
    writes.push(token.draft(&terms, &mut stamper()).create());
    // Conflicts are ignored: they only mean that an expired token was already deleted.
    cluster.propose(writes).await?;
    Ok(ok(&CreatedToken {
        token: token.text(),
        expires: terms.expires.map(skiff_api::Millis::rfc3339),
        servers: urls(&cluster.members()),
    }))
}

impl Cluster {
    /// Adds the new member to the member list.
    async fn admit(&self, applicant: &ServerJoinRequest) -> Result<Admission, Status> {
        self.change_list(|list, status| {
            let admission = admission::admit(list, status, applicant).map_err(refuse)?;
            Ok((admission.members.clone(), admission))
        })
        .await
    }

    /// Adds the new member to the Raft group as a learner, after removing the members left by its earlier attempts.
    async fn add(&self, admission: &Admission) -> Result<(), Status> {
        for id in &admission.replaced {
            tracing::info!(member = id, "removing the member left by an earlier join attempt");
            self.change_members(MemberChange::Remove(*id)).await?;
        }
        let add = MemberChange::AddLearner(admission.member.id);
        self.change_members(add).await
    }

    async fn issue_tokens(&self, server: &str) -> Result<Tokens, Status> {
        let ca = self.0.pki.ca_hash();
        let (tokens, writes) = bootstrap::new_tokens(server, &ca, now(), &mut stamper());
        self.propose(writes).await?;
        Ok(tokens)
    }

    /// Stores a member's announcement in the member list. Must run on the leader.
    ///
    /// # Errors
    /// A `Status` that tells the member the cause and the remedy.
    pub(crate) async fn announced(&self, announcement: &Announcement) -> Result<(), Status> {
        let Announcement { member, formats, virtual_ip } = announcement;
        check_name("server", &member.name)?;
        admission::check_address(&member.address).map_err(refuse)?;
        self.require_leader()?;
        let _changing = self.0.changing.lock().await;
        self.change_list(|list, status| {
            let mut members = list.members.clone();
            members.remove(&member.id);
            if role(status, member.id).is_none() {
                let why = "this server was removed from the cluster; stop it, and move its data \
                           directory away before it joins again";
                return Err(Status::failure(Reason::Forbidden, why));
            }
            crate::cluster::members::format::check(&members, *formats).map_err(refuse)?;
            let taken = members.values().find(|other| other.name == member.name);
            // A name is taken only if the server that has it is still in the Raft group.
            if let Some(other) = taken.filter(|member| role(status, member.id).is_some()) {
                return Err(refuse(format!(
                    "the name {:?} is used by the server at {}; start this server with a different --name",
                    other.name, other.address
                )));
            }
            let entry = super::upgrade::held_back(member, &self.store().state());
            members.insert(member.id, entry);
            Ok((members, ()))
        })
        .await?;
        let state = self.0.store.state();
        let set = |address| floating::set_virtual_ip(&state, address, &mut stamper());
        if let Some(write) = virtual_ip.and_then(set) {
            // After a conflict, the server announces the address again.
            self.propose(vec![write]).await?;
        }
        Ok(())
    }
}
