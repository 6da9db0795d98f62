//! How a server finds out who it is: a member already, the founder of a new cluster, or one that
//! joins another with a token. Whoever joins knows the CA's hash from the token, trusts only that
//! CA, and stores its answer before it opens anything: interrupted, it simply joins again.

mod restart;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Status;
use tokio::time::Instant;

use crate::ask::{Ask, AskError};
use crate::cluster::{JOIN, JoinAnswer};
use crate::members::admission::Applicant;
use crate::members::record::{Record, RecordError};
use crate::pki::{self, Pki, PkiError};
use crate::token::Token;

pub(crate) use restart::check_restart;

/// How long servers that do not answer are asked.
const JOIN_MAX: Duration = Duration::from_secs(60);
/// The first pause; it doubles up to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The port of a server whose URL names none.
const PORT: u16 = 6443;

/// The file that names the servers of the cluster to join, from the first attempt until the last.
const MARK: &str = "joining";

/// Why a server did not get to know who it is.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No token was given.
    #[error(
        "joining needs a token: --token-file with one that `skiff token create --for-server` prints, or \
         with server.token of a running server"
    )]
    NoToken,
    /// A new server has a token and nowhere to use it.
    #[error(
        "a join token was given without --join: add --join https://HOST:6443 to join its cluster, or leave out \
         the token (--token-file, --token, SKIFF_TOKEN_FILE, SKIFF_TOKEN) to create a new cluster"
    )]
    NoServers,
    /// The data directory holds a cluster, and the command line names another.
    #[error(
        "{what} belongs to a different cluster than the data directory {dir} (their CAs differ): to join that \
         cluster, move the directory away and start with --join and the token; to keep this one, leave both out"
    )]
    OtherCluster {
        /// The token, or a server.
        what: String,
        /// The data directory.
        dir: PathBuf,
    },
    /// An earlier start was to join a cluster and did not come to it.
    #[error(
        "this server was to join the cluster of {servers}, and has not: start it with --join and a token, or \
         with an empty --data-dir for a cluster of its own"
    )]
    Unfinished {
        /// The servers that were asked.
        servers: String,
    },
    /// That it is to join cannot be written down or read.
    #[error("use {path}")]
    Mark {
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// Its file cannot be read.
    #[error("read the token in {path}")]
    TokenFile {
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// The text is no token.
    #[error("the token is not one; it reads ID.SECRET.CA-HASH, as in server.token")]
    BadToken,
    /// The text is no address.
    #[error("{0:?} is not the address of a server; write https://HOST:PORT")]
    BadUrl(String),
    /// The CA is another.
    #[error(
        "the server at {address} has not the CA that the token was made for: wrong server, wrong \
         token, or somebody in between"
    )]
    WrongCa {
        /// Who was asked.
        address: String,
        /// What TLS says.
        #[source]
        source: AskError,
    },
    /// The server is not known by that name.
    #[error("join the cluster")]
    Misnamed(#[source] AskError),
    /// The cluster says no.
    #[error("join refused: {0}")]
    Refused(Box<Status>),
    /// Nobody answers.
    #[error("join the cluster; no server answered for {} s", JOIN_MAX.as_secs())]
    Unanswered(#[source] AskError),
    /// The CA cannot be stored.
    #[error("store what the cluster answered")]
    Store(#[from] PkiError),
    /// Who this server is cannot be read or written.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// TLS cannot be set up.
    #[error("set up TLS")]
    Tls(#[source] rustls::Error),
}

/// Which cluster to join, if any.
#[derive(Clone, Debug, Default)]
pub struct Invitation {
    /// URLs of its servers, `https://HOST:PORT`; none for a cluster of one's own.
    pub servers: Vec<String>,
    /// The text of a token for servers.
    pub token: Option<String>,
    /// The file that holds it, if it is not given as text.
    pub token_file: Option<PathBuf>,
}

impl Invitation {
    fn token(&self) -> Result<Token, JoinError> {
        let text = match (&self.token, &self.token_file) {
            (Some(text), _) => text.clone(),
            (None, Some(path)) => {
                std::fs::read_to_string(path).map_err(|source| JoinError::TokenFile {
                    path: path.clone(),
                    source,
                })?
            }
            (None, None) => return Err(JoinError::NoToken),
        };
        Token::parse(&text).ok_or(JoinError::BadToken)
    }
}

/// What a data directory and a command line make of a server.
#[derive(Debug, PartialEq, Eq)]
enum Way {
    /// It is a member.
    Member(Record),
    /// It founds a cluster of its own.
    Found,
    /// It joins one.
    Join,
}

fn way(record: Option<Record>, has_log: bool, invited: bool) -> Way {
    match record {
        Some(record) => Way::Member(record),
        // The founder writes down who it is only when it serves: that it has a log is enough.
        None if has_log || !invited => Way::Found,
        None => Way::Join,
    }
}

/// Whether a server has been started in a data directory, or was restored into it.
pub(crate) fn holds_cluster(dir: &Path) -> bool {
    dir.join(skiff_store::DIR).exists() || !matches!(Record::load(dir), Ok(None))
}

/// Finds out who this server is, and joins a cluster if it has to.
///
/// # Errors
/// [`JoinError`]; it may be tried again.
pub(crate) async fn find_place(
    dir: &Path,
    invitation: &Invitation,
    applicant: &Applicant,
) -> Result<Record, JoinError> {
    let invited = !invitation.servers.is_empty();
    let has_log = dir.join("db").exists();
    match way(Record::load(dir)?, has_log, invited) {
        Way::Found => {
            let path = dir.join(MARK);
            if !has_log && path.exists() {
                let servers = std::fs::read_to_string(&path);
                let servers = servers.map_err(|source| JoinError::Mark { path, source })?;
                return Err(JoinError::Unfinished { servers });
            }
            if !has_log && (invitation.token.is_some() || invitation.token_file.is_some()) {
                return Err(JoinError::NoServers);
            }
            Ok(Record::founder(&applicant.name))
        }
        Way::Member(record) => Ok(record),
        Way::Join => {
            let path = dir.join(MARK);
            let mark = |source| JoinError::Mark {
                path: path.clone(),
                source,
            };
            std::fs::write(&path, invitation.servers.join(", ")).map_err(mark)?;
            let answer = ask(invitation, applicant).await?;
            let record = accept(dir, answer, applicant)?;
            std::fs::remove_file(&path).map_err(mark)?;
            tracing::info!(member = record.id, name = record.name, "joined the cluster");
            Ok(record)
        }
    }
}

/// Asks all servers in turn until one has an answer.
async fn ask(invitation: &Invitation, applicant: &Applicant) -> Result<JoinAnswer, JoinError> {
    let token = invitation.token()?;
    let tls = Arc::new(pki::joining_tls(token.ca_hash()).map_err(JoinError::Tls)?);
    let addresses = invitation.servers.iter().map(|url| address_of(url));
    let addresses: Vec<String> = addresses.collect::<Result<_, _>>()?;
    let text = token.text();
    let limit = Instant::now() + JOIN_MAX;
    let mut pause = PAUSE_FIRST;
    loop {
        let mut unanswered = None;
        for address in &addresses {
            let ask = Ask {
                address,
                tls: tls.clone(),
                path: JOIN,
                token: Some(&text),
            };
            match ask.post(applicant).await {
                Ok(answer) => return Ok(answer),
                Err(err) if err.is_passing() => {
                    tracing::warn!(address, error = %err, "cannot join yet; will try again");
                    unanswered = Some(err);
                }
                Err(err) => return Err(refused(address, err)),
            }
        }
        match unanswered {
            Some(err) if Instant::now() + pause > limit => return Err(JoinError::Unanswered(err)),
            Some(_) => tokio::time::sleep(pause).await,
            None => return Err(JoinError::BadUrl(String::new())),
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

fn refused(address: &str, err: AskError) -> JoinError {
    match err {
        AskError::Refused(status) => JoinError::Refused(status),
        AskError::Stranger { .. } => JoinError::WrongCa {
            address: address.to_owned(),
            source: err,
        },
        AskError::Misnamed { .. } => JoinError::Misnamed(err),
        AskError::Unreachable { .. } | AskError::Broken { .. } => JoinError::Unanswered(err),
    }
}

/// Stores the answer; the record comes last, so that there is all or nothing.
fn accept(dir: &Path, answer: JoinAnswer, applicant: &Applicant) -> Result<Record, JoinError> {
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

/// The `HOST:PORT` of a URL; `https://` may be left out.
fn address_of(url: &str) -> Result<String, JoinError> {
    let bad = || JoinError::BadUrl(url.to_owned());
    let url = url.trim();
    let rest = if url.contains("://") {
        url.to_owned()
    } else {
        format!("https://{url}")
    };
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
    use crate::members::Formats;

    #[test]
    fn a_data_directory_says_who_a_server_is() {
        let record = || Record::founder("a");
        let cases = [
            ("empty, alone", None, false, false, Way::Found),
            ("empty, invited", None, false, true, Way::Join),
            ("a founder that died early", None, true, true, Way::Found),
            (
                "a member, invited again",
                Some(record()),
                true,
                true,
                Way::Member(record()),
            ),
            (
                "joined, and died before its log was made",
                Some(record()),
                false,
                false,
                Way::Member(record()),
            ),
        ];
        for (name, record, has_log, invited, expected) in cases {
            assert_eq!(way(record, has_log, invited), expected, "{name}");
        }
    }

    #[tokio::test]
    async fn who_was_to_join_founds_no_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let applicant = Applicant {
            name: "b".into(),
            address: "127.0.0.1:1".into(),
            formats: Formats::default(),
        };
        let to_join = Invitation {
            servers: vec!["https://10.0.0.1:6443".into()],
            ..Invitation::default()
        };
        let refused = find_place(dir.path(), &to_join, &applicant).await;
        assert!(matches!(refused, Err(JoinError::NoToken)), "{refused:?}");
        let alone = find_place(dir.path(), &Invitation::default(), &applicant).await;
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
