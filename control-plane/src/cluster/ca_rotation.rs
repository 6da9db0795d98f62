//! Routes behind `skiff cluster rotate-ca`. The leader introduces a new CA, switches the servers' certificates to it,
//! and retires the old CA once all servers have switched. The stages are described in
//! [`ca_rotation`](crate::identity::ca_rotation).

use std::time::Duration;

use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use skiff_api::{Millis, Reason, Status, protocol};
use skiff_engine::Write;
use tokio::time::timeout;

use super::{Cluster, refuse};
use crate::cluster::members::{self, Member, Members};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::{ok, unavailable};
use crate::identity::ca_rotation::{CaRotation, Stage, nodes_on_other_ca};
use crate::identity::pki::{Ca, PkiError};
use crate::identity::{instance, token};
use crate::util::stamper;

/// Timeout for asking another server which CA rotation step it has reached. A healthy server responds immediately.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Progress of the CA rotation.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CaRotationView {
    /// `introduced`, `in-use` or `settled`.
    stage: &'static str,
    /// The SHA-256 of the newest CA's certificate, in hex.
    ca: String,
    /// When the newest CA expires.
    expires: Option<String>,
    servers: Vec<Participant>,
    nodes: Vec<Participant>,
}

/// A server or a node that takes part in the CA rotation.
#[derive(Serialize)]
struct Participant {
    name: String,
    /// Whether it has completed the current stage.
    ready: bool,
}

/// The rotation step that a server has reached.
#[derive(Serialize, Deserialize)]
struct RotationProgress {
    step: u64,
}

/// An administrator's request to advance the rotation.
#[derive(Deserialize)]
struct RotationRequest {
    #[serde(rename = "do")]
    what: Change,
    /// Proceed even if some nodes would be locked out.
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Change {
    Begin,
    Finish,
}

/// Reports the rotation stage and which servers and nodes are not ready yet.
pub(super) async fn status(Shared(cluster): Shared<Cluster>) -> Result<Response, ErrorResponse> {
    Ok(ok(&cluster.ca_rotation_view().await))
}

/// Applies the latest CA rotation step on this server and reports that step. The leader calls this on every server
/// before it responds to `rotate-ca`. A server that is reported as ready therefore has a current `admin.kubeconfig`.
pub(super) async fn progress(Shared(cluster): Shared<Cluster>) -> Result<Response, ErrorResponse> {
    // Without a quorum, fall back to the local state.
    drop(timeout(PEER_TIMEOUT / 2, cluster.store().read()).await);
    cluster.apply_ca_rotation().map_err(pki_error_status)?;
    let step = cluster.0.pki.authorities().step();
    Ok(ok(&RotationProgress { step }))
}

/// Begins or finishes the rotation.
pub(super) async fn change(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let wanted: RotationRequest = read(&body)?;
    cluster.require_leader()?;
    // Block joins meanwhile: a server that joined now would be missed by the readiness check.
    let changing = cluster.0.changing.lock().await;
    match wanted.what {
        Change::Begin => cluster.introduce_ca().await?,
        Change::Finish => cluster.use_new_ca(wanted.force).await?,
    }
    cluster.apply_ca_rotation().map_err(pki_error_status)?;
    drop(changing);
    Ok(ok(&cluster.ca_rotation_view().await))
}

impl Cluster {
    /// Updates this server's CAs to the rotation step in the state. Returns whether anything changed.
    ///
    /// # Errors
    /// As for [`Pki::apply_rotation`](crate::identity::pki::Pki::apply_rotation).
    pub(crate) fn apply_ca_rotation(&self) -> Result<bool, PkiError> {
        let Some(to) = CaRotation::read(&self.store().state()) else {
            return Ok(false);
        };
        let changed = self.0.pki.apply_rotation(&to)?;
        if changed {
            tracing::info!(stage = to.stage.name(), "applied a CA rotation step");
        }
        Ok(changed)
    }

    /// Retires the old CA once every server presents a certificate from the new one. The leader calls this
    /// periodically.
    ///
    /// # Errors
    /// If the write fails.
    pub(crate) async fn settle_ca_rotation(&self) -> Result<(), Status> {
        let state = self.store().state();
        let Some(CaRotation { step, stage }) = CaRotation::read(&state) else {
            return Ok(());
        };
        let Stage::InUse { ca, .. } = stage else {
            return Ok(());
        };
        let members = members::of(&state);
        if !self.lagging_servers(&members, step).await.is_empty() {
            return Ok(());
        }
        self.advance_rotation(step + 1, Stage::Settled { ca }, Vec::new()).await?;
        tracing::info!("the cluster's old CA is no longer trusted");
        Ok(())
    }

    /// Creates a new CA and adds it to the trusted CAs.
    async fn introduce_ca(&self) -> Result<(), Status> {
        self.view().await?;
        let state = self.store().state();
        let found = CaRotation::read(&state);
        match found.as_ref().map(|found| &found.stage) {
            Some(Stage::Introduced { .. }) => return Ok(()),
            Some(Stage::InUse { .. }) => {
                let why = "the previous CA rotation is still in progress: see skiff cluster rotate-ca --status";
                return Err(refuse(why));
            }
            Some(Stage::Settled { .. }) | None => {}
        }
        // If the Secret with the rotation state was deleted mid-rotation, continue from this server's own step and
        // reuse its copy of the new CA. Agents may already have certificates from that CA.
        let own = self.0.pki.authorities();
        let step = found.map_or(0, |found| found.step).max(own.step()) + 1;
        let (ca, key) = match own.introduced() {
            Some(begun) => begun,
            None => Ca::generate().map_err(pki_error_status)?,
        };
        let name = instance::ensure_stored(&state, &own.serving().hash(), &mut stamper());
        let stage = Stage::Introduced { ca, key };
        self.advance_rotation(step, stage, name.into_iter().collect()).await?;
        tracing::info!("created a new cluster CA; the old one is still trusted");
        Ok(())
    }

    /// Switches the servers to certificates from the new CA.
    async fn use_new_ca(&self, force: bool) -> Result<(), Status> {
        let (list, _) = self.view().await?;
        let state = self.store().state();
        let rotation = CaRotation::read(&state);
        let (step, ca) = match rotation.map(|found| (found.step, found.stage)) {
            Some((step, Stage::Introduced { ca, .. })) => (step, ca),
            Some((_, Stage::InUse { .. })) => return Ok(()),
            Some((_, Stage::Settled { .. })) | None => {
                let why = "no CA rotation is in progress; start one with: skiff cluster rotate-ca";
                return Err(refuse(why));
            }
        };
        let late = self.lagging_servers(&list.members, step).await;
        if !late.is_empty() {
            return Err(refuse(format!(
                "cannot finish the CA rotation: these servers do not have the new CA yet and would be locked out: {}. \
                 Start them, or remove those that no longer exist: skiff cluster remove NAME",
                names(&late)
            )));
        }
        let own = self.0.pki.authorities();
        let late = nodes_on_other_ca(&state, &own.signing().hash());
        if !force && !late.is_empty() {
            return Err(refuse(format!(
                "these nodes have no certificate from the new CA yet and would be locked out: {}; start \
                     their agents and upgrade outdated ones, or use --force and rejoin them with a new token",
                names(&late)
            )));
        }
        let old = own.serving().pem().to_owned();
        // Every existing join token contains the hash of the old CA.
        let tokens = token::revoke_all(&state);
        self.advance_rotation(step + 1, Stage::InUse { ca, old }, tokens).await?;
        tracing::info!("the servers now present certificates from the new CA");
        Ok(())
    }

    async fn advance_rotation(
        &self,
        step: u64,
        stage: Stage,
        mut more: Vec<Write>,
    ) -> Result<(), Status> {
        let state = self.store().state();
        more.extend(CaRotation { step, stage }.write(&state, &mut stamper()));
        if self.propose(more).await? {
            return Ok(());
        }
        let why = "the CA rotation state or a join token was changed concurrently; try again";
        Err(unavailable(why))
    }

    /// Names of the servers that have not reached `step`, including unreachable ones.
    async fn lagging_servers(&self, members: &Members, step: u64) -> Vec<String> {
        let asked = members.values().map(async |member| {
            let reached = self.step_of(member).await;
            reached.is_none_or(|reached| reached < step).then(|| member.name.clone())
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn step_of(&self, member: &Member) -> Option<u64> {
        if member.id == self.store().status().member {
            return Some(self.0.pki.authorities().step());
        }
        let ask = self.server_request(&member.address, protocol::SERVER_CA);
        let answer = timeout(PEER_TIMEOUT, ask.get::<RotationProgress>()).await;
        Some(answer.ok()?.ok()?.step)
    }

    async fn ca_rotation_view(&self) -> CaRotationView {
        let state = self.store().state();
        let found = CaRotation::read(&state);
        let own = self.0.pki.authorities();
        let members = members::of(&state);
        let late = match &found {
            Some(found) => self.lagging_servers(&members, found.step).await,
            None => Vec::new(),
        };
        let newest = own.signing();
        let is_under_way = found.as_ref().is_some_and(CaRotation::is_in_progress);
        let left =
            if is_under_way { nodes_on_other_ca(&state, &newest.hash()) } else { Vec::new() };
        let nodes = crate::identity::ca_rotation::certified(&state);
        CaRotationView {
            stage: found.map_or("settled", |found| found.stage.name()),
            ca: newest.hash(),
            expires: newest.expires_at().map(Millis::rfc3339),
            servers: participants(members.into_values().map(|member| member.name), &late),
            nodes: participants(nodes, &left),
        }
    }
}

fn participants(names: impl IntoIterator<Item = String>, late: &[String]) -> Vec<Participant> {
    let party = |name: String| Participant { ready: !late.contains(&name), name };
    names.into_iter().map(party).collect()
}

/// Formats a list of names on one line, abbreviating a long list.
fn names(all: &[String]) -> String {
    /// Maximum number of names to show. `--status` shows them all.
    const SHOWN: usize = 10;
    let shown = all.get(..SHOWN).unwrap_or(all).join(", ");
    match all.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

pub(super) fn pki_error_status(err: PkiError) -> Status {
    let why = skiff_util::Chain(&err).to_string();
    Status::failure(Reason::InternalError, why)
}
