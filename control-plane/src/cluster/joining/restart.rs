//! Checks `--join` and the token when an existing member restarts. A member does not join again, and accepts both so
//! that its original command line keeps working. It refuses to start if they refer to a different cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::{JoinError, JoinOptions};
use crate::cluster::members::record::Record;
use crate::cluster::request::{ServerRequest, ServerRequestError};
use crate::identity::pki::{Pki, joining_tls};

/// Timeout for probing a `--join` server at startup.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a restarting server can tell about its join options without contacting another server.
#[derive(Clone, Copy, Debug)]
struct Facts {
    /// The token is for a CA that this server does not trust.
    has_foreign_token: bool,
    /// The CA was rotated or the cluster restored: an old token may be for an earlier CA of this cluster.
    may_have_had_other_ca: bool,
    /// This server created its cluster, and no other has joined it.
    is_lone_founder: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Start,
    Refuse,
    /// Refuse to start if a `--join` server has the token's CA.
    ProbeForTokenCa,
    /// Refuse to start if a `--join` server does not have this server's CA.
    ProbeForOwnCa,
}

/// Decides how a restarting member checks `--join` and the token. A member that once joined must start even if the
/// `--join` host now belongs to another cluster. That host may have been reinstalled, in which case the old cluster
/// needs this member for its quorum.
const fn verdict(facts: Facts) -> Verdict {
    if facts.has_foreign_token && !facts.may_have_had_other_ca {
        Verdict::Refuse
    } else if facts.is_lone_founder {
        Verdict::ProbeForOwnCa
    } else if facts.has_foreign_token {
        Verdict::ProbeForTokenCa
    } else {
        Verdict::Start
    }
}

/// Rejects a token or `--join` address that belongs to a different cluster than the data directory.
///
/// # Errors
/// [`JoinError::OtherCluster`].
pub(crate) async fn check_restart(
    dir: &Path,
    options: &JoinOptions,
    record: &Record,
    pki: &Pki,
) -> Result<(), JoinError> {
    let (authorities, founder) = (pki.authorities(), Record::founder(""));
    // The token's file may have been removed since the first start.
    let tokens_ca = options.token().ok().map(|token| token.ca_hash().to_owned());
    let foreign = tokens_ca.filter(|hash| !authorities.hashes().contains(hash));
    let facts = Facts {
        has_foreign_token: foreign.is_some(),
        may_have_had_other_ca: authorities.step() > 0 || record.founders != founder.founders,
        is_lone_founder: record.id == founder.id && record.members.len() <= 1,
    };
    let refuse = |what: String| Err(JoinError::OtherCluster { what, dir: dir.to_owned() });
    let question = match verdict(facts) {
        Verdict::Start => None,
        Verdict::Refuse => return refuse("the join token".into()),
        Verdict::ProbeForTokenCa => foreign.map(|hash| (hash, true)),
        Verdict::ProbeForOwnCa => Some((pki.ca_hash(), false)),
    };
    if let Some((hash, bad_answer)) = question {
        for address in options.addresses() {
            if has_ca(&address, &hash, PROBE_TIMEOUT).await == Some(bad_answer) {
                return refuse(format!("the server at {address}"));
            }
        }
    }
    match (options.servers.is_empty(), facts.is_lone_founder) {
        (true, _) => {}
        (false, true) => tracing::warn!(
            "--join is ignored: the data directory already holds a single-server cluster. To join another \
                 cluster, move the data directory away"
        ),
        (false, false) => tracing::info!(
            member = record.id,
            "this server is already a member of a cluster, so it uses --join only to find servers that have moved"
        ),
    }
    Ok(())
}

/// Whether a server's certificate was issued by the CA with this hash; `None` if it is unreachable. Only performs a TLS
/// handshake.
pub(crate) async fn has_ca(address: &str, hash: &str, limit: Duration) -> Option<bool> {
    let tls = Arc::new(joining_tls(hash).ok()?);
    let ask = ServerRequest { address, tls, path: "/", token: None };
    match timeout(limit, ask.dial()).await.ok()? {
        Ok(_) | Err(ServerRequestError::NameMismatch { .. }) => Some(true),
        Err(ServerRequestError::ForeignCluster { .. }) => Some(false),
        Err(
            ServerRequestError::Unreachable { .. }
            | ServerRequestError::Broken { .. }
            | ServerRequestError::Refused(_),
        ) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_definite_misconfiguration_stops_a_restart() {
        let cases = [
            ("the command line with which it joined", false, false, false, Verdict::Start),
            ("the same after a rotation", true, true, false, Verdict::ProbeForTokenCa),
            ("a token of another cluster", true, false, false, Verdict::Refuse),
            ("--join added to an accidental founder", true, false, true, Verdict::Refuse),
            ("the same without a token", false, false, true, Verdict::ProbeForOwnCa),
        ];
        for (name, has_foreign_token, may_have_had_other_ca, is_lone_founder, expected) in cases {
            let facts = Facts { has_foreign_token, may_have_had_other_ca, is_lone_founder };
            assert_eq!(verdict(facts), expected, "{name}");
        }
    }
}
