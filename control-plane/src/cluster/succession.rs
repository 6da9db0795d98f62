//! Routes behind `skiff cluster rotate-ca`. The leader introduces a new CA, switches the servers' certificates to it,
//! and retires the old CA once all servers have switched. The stages are described in
//! [`succession`](crate::succession).

use std::time::Duration;

use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use skiff_api::{Millis, Reason, Status};
use skiff_engine::Write;
use tokio::time::timeout;

use super::{Cluster, answer, refuse, retry, stamper};
use crate::join::{Failure, read};
use crate::members::{Member, Members, write_format};
use crate::pki::{Ca, PkiError};
use crate::succession::{FOLLOWED_SINCE, Stage, Succession, dependents};
use crate::{instance, token};

/// Route at which administrators view and advance the CA rotation.
pub(super) const PATH: &str = "/skiff/v1/cluster/ca";
/// Route at which a server reports the rotation step that it has reached.
pub(super) const FOLLOWED: &str = "/skiff/v1/servers/ca";

/// Timeout for querying another server's step. A healthy server responds immediately.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Progress of the CA rotation.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct View {
    /// `introduced`, `in-use` or `settled`.
    stage: &'static str,
    /// The SHA-256 of the newest CA's certificate, in hex.
    ca: String,
    /// When the newest CA expires.
    expires: Option<String>,
    servers: Vec<Party>,
    nodes: Vec<Party>,
}

/// A server or a node.
#[derive(Serialize)]
struct Party {
    name: String,
    /// Whether it has completed the current stage.
    ready: bool,
}

/// The rotation step that a server has reached.
#[derive(Serialize, Deserialize)]
struct Followed {
    step: u64,
}

/// An administrator's request to advance the rotation.
#[derive(Deserialize)]
struct Wanted {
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
pub(super) async fn status(Shared(cluster): Shared<Cluster>) -> Result<Response, Failure> {
    answer(&cluster.succession_view().await)
}

/// Reports this server's rotation step, after catching up. The leader calls this before it responds to `rotate-ca`, so
/// every server that is reported as ready has a current `admin.kubeconfig`.
pub(super) async fn followed(Shared(cluster): Shared<Cluster>) -> Result<Response, Failure> {
    // Without a quorum, fall back to the local state.
    drop(timeout(ANSWER_MAX / 2, cluster.store().read()).await);
    cluster.follow_succession().map_err(|err| unkept(&err))?;
    let step = cluster.0.pki.authorities().step();
    answer(&Followed { step })
}

/// Begins or finishes the rotation.
pub(super) async fn change(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, Failure> {
    let wanted: Wanted = read(&body)?;
    cluster.must_lead()?;
    // Block joins meanwhile: a server that joined now would be missed by the readiness check.
    let changing = cluster.0.changing.lock().await;
    match wanted.what {
        Change::Begin => cluster.introduce_ca().await?,
        Change::Finish => cluster.use_new_ca(wanted.force).await?,
    }
    cluster.follow_succession().map_err(|err| unkept(&err))?;
    drop(changing);
    answer(&cluster.succession_view().await)
}

impl Cluster {
    /// Updates this server's CAs to the rotation step in the state. Returns whether anything changed.
    ///
    /// # Errors
    /// As for [`Pki::follow`](crate::pki::Pki::follow).
    pub(crate) fn follow_succession(&self) -> Result<bool, PkiError> {
        let Some(to) = Succession::read(&self.store().state()) else {
            return Ok(false);
        };
        let is_news = self.0.pki.follow(&to)?;
        if is_news {
            tracing::info!(stage = to.stage.word(), "applied a CA rotation step");
        }
        Ok(is_news)
    }

    /// Retires the old CA once every server presents a certificate from the new one. The leader calls this
    /// periodically.
    ///
    /// # Errors
    /// If the write fails.
    pub(crate) async fn settle_succession(&self) -> Result<(), Status> {
        let state = self.store().state();
        let Some(Succession { step, stage }) = Succession::read(&state) else {
            return Ok(());
        };
        let Stage::InUse { ca, .. } = stage else {
            return Ok(());
        };
        if !self
            .behind(&crate::members::of(&state), step)
            .await
            .is_empty()
        {
            return Ok(());
        }
        self.go_on_to(step + 1, Stage::Settled { ca }, Vec::new())
            .await?;
        tracing::info!("the cluster's old CA is no longer trusted");
        Ok(())
    }

    /// Creates a new CA and adds it to the trusted CAs.
    async fn introduce_ca(&self) -> Result<(), Status> {
        let (list, _) = self.view().await?;
        let state = self.store().state();
        let found = Succession::read(&state);
        match found.as_ref().map(|found| &found.stage) {
            Some(Stage::Introduced { .. }) => return Ok(()),
            Some(Stage::InUse { .. }) => {
                let why = "the previous CA rotation is still in progress: see skiff cluster rotate-ca --status";
                return Err(refuse(why));
            }
            Some(Stage::Settled { .. }) | None => {}
        }
        if write_format(&list.members) < FOLLOWED_SINCE {
            let older = list
                .members
                .values()
                .filter(|one| one.format < FOLLOWED_SINCE);
            let older: Vec<&str> = older.map(|one| one.name.as_str()).collect();
            return Err(refuse(format!(
                "these servers are too old to support CA rotation; upgrade them first: {}",
                older.join(", ")
            )));
        }
        // If the rotation Secret was deleted, continue from the local step and reuse the CA that it held, because
        // agents may already have certificates from that CA.
        let own = self.0.pki.authorities();
        let step = found.map_or(0, |found| found.step).max(own.step()) + 1;
        let (ca, key) = match own.introduced() {
            Some(begun) => begun,
            None => Ca::make().map_err(|err| unkept(&err))?,
        };
        let name = instance::keep(&state, &own.shown().hash(), &mut stamper());
        let stage = Stage::Introduced { ca, key };
        self.go_on_to(step, stage, name.into_iter().collect())
            .await?;
        tracing::info!("created a new cluster CA; the old one is still trusted");
        Ok(())
    }

    /// Switches the servers to certificates from the new CA.
    async fn use_new_ca(&self, force: bool) -> Result<(), Status> {
        let (list, _) = self.view().await?;
        let state = self.store().state();
        let succession = Succession::read(&state);
        let (step, ca) = match succession.map(|found| (found.step, found.stage)) {
            Some((step, Stage::Introduced { ca, .. })) => (step, ca),
            Some((_, Stage::InUse { .. })) => return Ok(()),
            Some((_, Stage::Settled { .. })) | None => {
                let why = "no CA rotation is in progress; start one with: skiff cluster rotate-ca";
                return Err(refuse(why));
            }
        };
        let late = self.behind(&list.members, step).await;
        if !late.is_empty() {
            return Err(refuse(format!(
                "these servers do not have the new CA yet and would be locked out: {}; start them, or \
                     remove those that no longer exist: skiff cluster remove NAME",
                names(&late)
            )));
        }
        let own = self.0.pki.authorities();
        let late = dependents(&state, &own.signing().hash());
        if !force && !late.is_empty() {
            return Err(refuse(format!(
                "these nodes have no certificate from the new CA yet and would be locked out: {}; start \
                     their agents and upgrade outdated ones, or use --force and rejoin them with a new token",
                names(&late)
            )));
        }
        let old = own.shown().pem().to_owned();
        // Every existing join token contains the hash of the old CA.
        let tokens = token::revoke_all(&state);
        self.go_on_to(step + 1, Stage::InUse { ca, old }, tokens)
            .await?;
        tracing::info!("the servers now present certificates from the new CA");
        Ok(())
    }

    async fn go_on_to(&self, step: u64, stage: Stage, mut more: Vec<Write>) -> Result<(), Status> {
        let state = self.store().state();
        more.extend(Succession { step, stage }.write(&state, &mut stamper()));
        if self.propose(more).await? {
            return Ok(());
        }
        let why = "the objects were changed concurrently; try again";
        Err(retry(Reason::ServiceUnavailable, why.to_owned()))
    }

    /// Names of the servers that have not reached `step`, including unreachable ones.
    async fn behind(&self, members: &Members, step: u64) -> Vec<String> {
        let asked = members.values().map(async |member| {
            let has_followed = self
                .step_of(member)
                .await
                .is_some_and(|found| found >= step);
            (!has_followed).then(|| member.name.clone())
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn step_of(&self, member: &Member) -> Option<u64> {
        if member.id == self.store().status().member {
            return Some(self.0.pki.authorities().step());
        }
        let ask = self.ask(&member.address, FOLLOWED);
        let answer = timeout(ANSWER_MAX, ask.get::<Followed>()).await;
        Some(answer.ok()?.ok()?.step)
    }

    async fn succession_view(&self) -> View {
        let state = self.store().state();
        let found = Succession::read(&state);
        let own = self.0.pki.authorities();
        let members = crate::members::of(&state);
        let late = match &found {
            Some(found) => self.behind(&members, found.step).await,
            None => Vec::new(),
        };
        let newest = own.signing();
        let is_under_way = found.as_ref().is_some_and(Succession::is_under_way);
        let left = match is_under_way {
            true => dependents(&state, &newest.hash()),
            false => Vec::new(),
        };
        let nodes = crate::succession::certified(&state);
        View {
            stage: found.map_or("settled", |found| found.stage.word()),
            ca: newest.hash(),
            expires: newest.end().map(Millis::rfc3339),
            servers: parties(members.into_values().map(|member| member.name), &late),
            nodes: parties(nodes, &left),
        }
    }
}

fn parties(names: impl IntoIterator<Item = String>, late: &[String]) -> Vec<Party> {
    let party = |name: String| Party {
        ready: !late.contains(&name),
        name,
    };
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

pub(super) fn unkept(err: &PkiError) -> Status {
    let causes = std::iter::successors(std::error::Error::source(err), |cause| cause.source());
    let why = causes.fold(err.to_string(), |line, cause| format!("{line}: {cause}"));
    Status::failure(Reason::InternalError, why)
}
