//! Determines at startup whether this server is already a member, creates a new cluster, or joins one with a token. A
//! joining server trusts only the CA whose hash is in the token. It saves the join response before opening its store,
//! so an interrupted join is simply repeated.

mod restart;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::{Status, protocol};
use tokio::time::Instant;

use crate::cluster::ServerJoinResponse;
use crate::cluster::members::admission::ServerJoinRequest;
use crate::cluster::members::record::{Record, RecordError};
use crate::cluster::request::{ServerRequest, ServerRequestError};
use crate::identity::pki::{self, Pki, PkiError};
use crate::identity::token::Token;

pub(crate) use restart::{check_restart, has_ca};

/// How long to keep retrying unreachable servers.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Initial retry delay; it doubles up to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Default port for a server URL.
const PORT: u16 = 6443;

/// Marker file that exists while a join is unfinished. It lists the servers to join.
const MARKER_FILE: &str = "joining";

/// Why a server could not join or determine its membership.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No token was given.
    #[error(
        "joining requires a token: create one with `skiff token create --for-server`, save it to a file, and pass \
         that file as --token-file"
    )]
    NoToken,
    /// A new server was given a token but no `--join`.
    #[error(
        "a join token was given without --join. To join a cluster, add --join https://HOST:6443. To create a new \
         cluster, remove the token (--token-file, --token, SKIFF_TOKEN_FILE or SKIFF_TOKEN)"
    )]
    NoServers,
    /// The data directory holds a cluster, and the command line names another.
    #[error(
        "{what} belongs to a different cluster than the data directory {dir}. To keep the existing cluster, start \
         without --join and without a token. To join the other cluster, move the data directory away first"
    )]
    OtherCluster {
        /// Description of the token or server that belongs to the other cluster.
        what: String,
        /// The data directory.
        dir: PathBuf,
    },
    /// An earlier start began to join a cluster and did not finish.
    #[error(
        "an earlier attempt to join the cluster at {servers} did not finish. To retry, start with --join and a \
         token. To create a new cluster instead, use an empty --data-dir"
    )]
    Unfinished {
        /// The servers that the earlier attempt contacted.
        servers: String,
    },
    /// The marker file of an unfinished join cannot be read, written or removed.
    #[error("cannot access {path}")]
    Mark {
        /// The marker file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The token file cannot be read.
    #[error("cannot read the token in {path}")]
    TokenFile {
        /// The token file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The token is malformed.
    #[error("invalid join token; expected ID.SECRET.CA-HASH, as in server.token")]
    BadToken,
    /// A server URL is malformed.
    #[error("invalid server address {0:?}; expected https://HOST:PORT")]
    BadUrl(String),
    /// The server's CA does not match the hash in the token.
    #[error(
        "the server at {address} has a different CA than the join token. Check that --join and the token are for \
         the same cluster; if they are, the connection is being intercepted"
    )]
    WrongCa {
        /// Address of the server.
        address: String,
        /// The TLS failure.
        #[source]
        source: ServerRequestError,
    },
    /// The server's certificate is not valid for the host name in `--join`.
    #[error("cannot connect to the --join address")]
    Misnamed(#[source] ServerRequestError),
    /// The cluster rejected the join request.
    #[error("join refused: {0}")]
    Refused(Box<Status>),
    /// No server responded before the timeout.
    #[error("cannot join the cluster: no --join server responded within {} s", JOIN_TIMEOUT.as_secs())]
    NoResponse(#[source] ServerRequestError),
    /// The CA or the join tokens cannot be saved.
    #[error("cannot save the cluster's CA and join tokens to the data directory")]
    Store(#[from] PkiError),
    /// The server's member record cannot be read or written.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// TLS cannot be set up.
    #[error("cannot set up TLS")]
    Tls(#[source] rustls::Error),
}

/// Which cluster to join, if any.
#[derive(Clone, Debug, Default)]
pub struct JoinOptions {
    /// Server URLs, `https://HOST:PORT`. Empty to create a new cluster.
    pub servers: Vec<String>,
    /// A server join token.
    pub token: Option<String>,
    /// File to read the token from, if `token` is not set.
    pub token_file: Option<PathBuf>,
}

impl JoinOptions {
    /// The valid server URLs, as `HOST:PORT`.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.servers.iter().flat_map(|url| address_of(url)).collect()
    }

    fn token(&self) -> Result<Token, JoinError> {
        let text = match (&self.token, &self.token_file) {
            (Some(text), _) => text.clone(),
            (None, Some(path)) => std::fs::read_to_string(path)
                .map_err(|source| JoinError::TokenFile { path: path.clone(), source })?,
            (None, None) => return Err(JoinError::NoToken),
        };
        Token::parse(&text).ok_or(JoinError::BadToken)
    }
}

/// How a server starts, given its data directory and command line.
#[derive(Debug, PartialEq, Eq)]
enum StartMode {
    /// The server is already a member.
    Member(Record),
    /// The server creates a new cluster.
    Found,
    /// The server joins an existing cluster.
    Join,
}

fn start_mode(record: Option<Record>, has_log: bool, has_join_servers: bool) -> StartMode {
    match record {
        Some(record) => StartMode::Member(record),
        // The server that creates a cluster saves its member record only once it is serving. A Raft log without a
        // record therefore belongs to that server.
        None if has_log || !has_join_servers => StartMode::Found,
        None => StartMode::Join,
    }
}

/// Whether a server has already run in this data directory, or a backup was restored into it.
pub(crate) fn holds_cluster(dir: &Path) -> bool {
    dir.join(skiff_store::DIR).exists() || !matches!(Record::load(dir), Ok(None))
}

/// Returns this server's member record, joining a cluster first if necessary.
///
/// # Errors
/// [`JoinError`]. The call is safe to repeat.
pub(crate) async fn resolve_membership(
    dir: &Path,
    options: &JoinOptions,
    applicant: &ServerJoinRequest,
) -> Result<Record, JoinError> {
    let has_join_servers = !options.servers.is_empty();
    let has_log = dir.join("db").exists();
    match start_mode(Record::load(dir)?, has_log, has_join_servers) {
        StartMode::Found => {
            let path = dir.join(MARKER_FILE);
            if !has_log && path.exists() {
                let servers = std::fs::read_to_string(&path);
                let servers = servers.map_err(|source| JoinError::Mark { path, source })?;
                return Err(JoinError::Unfinished { servers });
            }
            if !has_log && (options.token.is_some() || options.token_file.is_some()) {
                return Err(JoinError::NoServers);
            }
            Ok(Record::founder(&applicant.name))
        }
        StartMode::Member(record) => Ok(record),
        StartMode::Join => {
            let path = dir.join(MARKER_FILE);
            let mark = |source| JoinError::Mark { path: path.clone(), source };
            std::fs::write(&path, options.servers.join(", ")).map_err(mark)?;
            let answer = join_request(options, applicant).await?;
            let record = accept(dir, answer, applicant)?;
            std::fs::remove_file(&path).map_err(mark)?;
            tracing::info!(member = record.id, name = record.name, "joined the cluster");
            Ok(record)
        }
    }
}

/// Sends the join request to each server in turn until one responds.
async fn join_request(
    options: &JoinOptions,
    applicant: &ServerJoinRequest,
) -> Result<ServerJoinResponse, JoinError> {
    let token = options.token()?;
    let tls = Arc::new(pki::joining_tls(token.ca_hash()).map_err(JoinError::Tls)?);
    let addresses: Vec<String> =
        options.servers.iter().map(|url| address_of(url)).collect::<Result<_, _>>()?;
    let text = token.text();
    let limit = Instant::now() + JOIN_TIMEOUT;
    let mut pause = PAUSE_FIRST;
    loop {
        let mut unanswered = None;
        for address in &addresses {
            let ask = ServerRequest {
                address,
                tls: tls.clone(),
                path: protocol::SERVER_JOIN,
                token: Some(&text),
            };
            match ask.post(applicant).await {
                Ok(answer) => return Ok(answer),
                Err(err) if err.is_transient() => {
                    tracing::warn!(address, error = %err, "cannot join the cluster yet; will retry");
                    unanswered = Some(err);
                }
                Err(err) => return Err(refused(address, err)),
            }
        }
        match unanswered {
            Some(err) if Instant::now() + pause > limit => return Err(JoinError::NoResponse(err)),
            Some(_) => tokio::time::sleep(pause).await,
            None => return Err(JoinError::BadUrl(String::new())),
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

fn refused(address: &str, err: ServerRequestError) -> JoinError {
    match err {
        ServerRequestError::Refused(status) => JoinError::Refused(status),
        ServerRequestError::ForeignCluster { .. } => {
            JoinError::WrongCa { address: address.to_owned(), source: err }
        }
        ServerRequestError::NameMismatch { .. } => JoinError::Misnamed(err),
        ServerRequestError::Unreachable { .. } | ServerRequestError::Broken { .. } => {
            JoinError::NoResponse(err)
        }
    }
}

/// Saves the join response. The record is written last, so the join counts as done only if everything was saved.
fn accept(
    dir: &Path,
    answer: ServerJoinResponse,
    applicant: &ServerJoinRequest,
) -> Result<Record, JoinError> {
    Pki::adopt_ca(dir, &answer.ca.cert, &answer.ca.key)?;
    answer.tokens.save(dir)?;
    let record = Record {
        id: answer.member,
        name: applicant.name.clone(),
        founders: answer.founders,
        revision: answer.revision,
        members: answer.members,
    };
    record.save(dir)?;
    Ok(record)
}

/// Extracts `HOST:PORT` from a URL. The `https://` prefix is optional.
fn address_of(url: &str) -> Result<String, JoinError> {
    let bad = || JoinError::BadUrl(url.to_owned());
    let url = url.trim();
    let rest = if url.contains("://") { url.to_owned() } else { format!("https://{url}") };
    let uri: http::Uri = rest.parse().map_err(|_| bad())?;
    let plain = matches!(uri.path(), "" | "/") && uri.query().is_none();
    match (uri.scheme_str(), uri.host()) {
        (Some("https"), Some(host)) if plain => {
            Ok(format!("{host}:{}", uri.port_u16().unwrap_or(PORT)))
        }
        _ => Err(bad()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::members::Formats;

    #[test]
    fn a_data_directory_identifies_its_server() {
        let record = || Record::founder("a");
        let cases = [
            ("empty, alone", None, false, false, StartMode::Found),
            ("empty, invited", None, false, true, StartMode::Join),
            ("a founder that died early", None, true, true, StartMode::Found),
            ("a member, invited again", Some(record()), true, true, StartMode::Member(record())),
            (
                "joined, and died before its log was made",
                Some(record()),
                false,
                false,
                StartMode::Member(record()),
            ),
        ];
        for (name, record, has_log, has_join_servers, expected) in cases {
            assert_eq!(start_mode(record, has_log, has_join_servers), expected, "{name}");
        }
    }

    #[tokio::test]
    async fn a_server_that_was_joining_creates_no_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let applicant = ServerJoinRequest {
            name: "b".into(),
            address: "127.0.0.1:1".into(),
            formats: Formats::default(),
        };
        let to_join =
            JoinOptions { servers: vec!["https://10.0.0.1:6443".into()], ..JoinOptions::default() };
        let refused = resolve_membership(dir.path(), &to_join, &applicant).await;
        assert!(matches!(refused, Err(JoinError::NoToken)), "{refused:?}");
        let alone = resolve_membership(dir.path(), &JoinOptions::default(), &applicant).await;
        let words = alone.unwrap_err().to_string();
        assert!(words.contains("https://10.0.0.1:6443"), "{words}");
    }

    #[test]
    fn addresses_come_from_urls() {
        let cases = [
            ("https://10.0.0.1:6443", Some("10.0.0.1:6443")),
            ("https://first:7443/", Some("first:7443")),
            ("https://first", Some("first:6443")),
            ("https://[fd00::1]:6443", Some("[fd00::1]:6443")),
            ("http://first:6443", None),
            ("first:6443", Some("first:6443")),
            ("10.0.0.1", Some("10.0.0.1:6443")),
            ("https://first/path", None),
            ("", None),
        ];
        for (url, expected) in cases {
            assert_eq!(address_of(url).ok().as_deref(), expected, "{url}");
        }
    }
}
