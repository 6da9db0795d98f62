//! Keeps the only voter from leading a second cluster after its standby was recovered without it. Raft cannot: that
//! voter is a quorum by itself. Its data is never changed here.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use skiff_api::protocol;
use skiff_store::private::{sync_dir, write_secret};
use skiff_store::raft::RaftStatus;
use skiff_util::Chain;
use tokio::time::{sleep, timeout};

use super::locate::Location;
use super::members::{List, Member};
use super::request::ServerRequest;

/// How long the only voter asks its standbys before it starts without their answer.
pub const ASK_MAX: Duration = Duration::from_secs(10);
/// Time limit for one attempt, so that a machine that has only just come up is reached without TCP's long back-off.
const ATTEMPT_MAX: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(200);
/// The file in the data directory of a replaced server. It holds the successor's name.
pub(crate) const MARKER: &str = "replaced";

/// Why the only voter must not lead. A restart does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Superseded {
    /// The cluster has gone on without it.
    #[error(
        "the cluster has gone on with server {successor} and without this one, whose data is kept in {dir}. To add \
         this machine again, move that directory away, and run on {successor}: skiff node add USER@HOST --server-role"
    )]
    Replaced {
        /// The server that has said so.
        successor: String,
        /// The data directory.
        dir: PathBuf,
    },
    /// It lacks changes that it had committed.
    #[error(
        "server {0} has changes that this server has lost, as after a restore of a disk snapshot. To go on with them, \
         run on that machine: skiff cluster recover. To give them up, stop that server and move its data directory away"
    )]
    Behind(String),
}

/// Whether this server may tell the server `id` that the cluster has gone on without it. A standby only follows.
#[must_use]
pub fn dismisses(list: &List, status: &RaftStatus, id: u64) -> bool {
    status.voters.contains(&status.member) && list.has_left(id, status)
}

/// Refuses the data directory of a server that has learned of its replacement before.
pub(crate) fn check_marker(dir: &Path) -> Result<(), Superseded> {
    match std::fs::read_to_string(dir.join(MARKER)) {
        Ok(successor) => Err(Superseded::Replaced { successor, dir: dir.to_owned() }),
        Err(_) => Ok(()),
    }
}

/// Records the replacement, so that the server also stays off while its successor cannot be reached.
pub(crate) fn mark(dir: &Path, successor: &str) -> Superseded {
    let written = write_secret(&dir.join(MARKER), successor.as_bytes());
    if let Err(error) = written.and_then(|()| sync_dir(dir)) {
        tracing::error!(error = %Chain(&error), "cannot record that this server was replaced");
    }
    Superseded::Replaced { successor: successor.to_owned(), dir: dir.to_owned() }
}

/// Asks the standbys of the only voter, whose log ends at `last_index`, whether it may start.
pub(crate) async fn ask(
    dir: &Path,
    tls: &Arc<rustls::ClientConfig>,
    own: &Location,
    standbys: &[&Member],
    last_index: u64,
) -> Result<(), Superseded> {
    let questions = standbys.iter().map(|standby| async {
        let answer = answer_of(tls, own, standby).await;
        if answer.dismisses {
            Err(mark(dir, &answer.member.name))
        } else if answer.commit > last_index {
            Err(Superseded::Behind(answer.member.name))
        } else {
            Ok(())
        }
    });
    let Ok(answers) = timeout(ASK_MAX, try_join_all(questions)).await else {
        tracing::warn!("the standby server does not answer; starting without it");
        return Ok(());
    };
    answers.map(drop)
}

/// Asks until a standby answers.
async fn answer_of(tls: &Arc<rustls::ClientConfig>, own: &Location, standby: &Member) -> Location {
    let request = ServerRequest {
        address: &standby.address,
        tls: Arc::clone(tls),
        path: protocol::SERVER_LOCATE,
        token: None,
    };
    loop {
        match timeout(ATTEMPT_MAX, request.post(own)).await {
            Ok(Ok(answer)) => return answer,
            Ok(Err(_)) | Err(_) => sleep(RETRY).await,
        }
    }
}
