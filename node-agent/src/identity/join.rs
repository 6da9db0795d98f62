//! Joins a cluster with a token, and renews the resulting certificate. The CA is verified against the token's hash
//! before any secret is sent.

use std::path::PathBuf;
use std::time::Duration;

use http::Method;
use skiff_api::identity::is_instance;
use skiff_api::protocol::{CertificateRequest, JoinRequest, NodeCertificate};
use skiff_api::{Reason, Status, protocol};
use skiff_client::{Client, ClientConfig, ClientError, Request, Server, Trust, Writes, tls};
use skiff_util::Chain;

use crate::identity::token::JoinToken;
use crate::identity::{Identity, IdentityError, KeyAndRequest, instance_from_ca, request};

/// Initial retry delay when no server responds. Doubles up to [`RETRY_MAX`].
const RETRY_FIRST: Duration = Duration::from_millis(500);

/// Maximum retry delay.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// Timeout for a server's response. After it, the client tries another server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why an agent could not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The data directory has no identity, and no token was given.
    #[error(
        "this node has not joined a cluster yet: create a token with `skiff token create` and pass it with --token-file"
    )]
    NoToken,
    /// The token file cannot be read.
    #[error("cannot read the join token in {path}")]
    TokenFile {
        /// The token file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The token is malformed.
    #[error(transparent)]
    BadToken(#[from] crate::identity::token::InvalidToken),
    /// The server's CA does not match the hash in the token.
    #[error(
        "the CA of {servers} does not match the join token: wrong server, or the connection is being intercepted"
    )]
    WrongCa {
        /// The servers that were contacted.
        servers: String,
    },
    /// The token is unknown, used up or expired.
    #[error("join token refused: {0}")]
    TokenRefused(Status),
    /// The node name belongs to another machine.
    #[error("node name {node} is not available: {status}")]
    NameTaken {
        /// The requested name.
        node: String,
        /// The server's response, which explains the fix.
        status: Status,
    },
    /// The server rejected the request for another reason.
    #[error("the server refused to let this node join: {0}")]
    Refused(Status),
    /// A connection could not be set up.
    #[error("cannot connect to the cluster")]
    Client(#[source] skiff_client::ConfigError),
    /// The CA or certificate sent by the server cannot be parsed.
    #[error("cannot parse the certificate sent by the server")]
    Answer(#[source] skiff_client::TlsError),
    /// The request failed.
    #[error("the request to the servers failed")]
    Ask(#[source] ClientError),
    /// The key or the identity files cannot be created or accessed.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Joins the cluster with a private key (PEM). Retries until a server responds, and fails if a server rejects the
/// request.
///
/// # Errors
/// [`JoinError`]. Unreachable servers are not an error.
pub async fn join(
    servers: &[Server],
    token: &JoinToken,
    node: &str,
    key: String,
) -> Result<Identity, JoinError> {
    let key_and_csr = request(node, key)?;
    let (mut wait, mut has_warned) = (RETRY_FIRST, false);
    loop {
        match attempt(servers, token, node, &key_and_csr).await {
            Err(JoinError::Ask(error)) if error.status().is_none_or(|s| s.code >= 500) => {
                if has_warned {
                    tracing::debug!(error = %Chain(&error), "still cannot join the cluster");
                } else {
                    tracing::warn!(error = %Chain(&error), "cannot join the cluster yet; will retry");
                }
                has_warned = true;
            }
            result => return result,
        }
        // Add jitter, so that agents do not all hit a recovering server at once.
        tokio::time::sleep(wait.mul_f64(rand::random_range(0.5..1.0))).await;
        wait = (wait * 2).min(RETRY_MAX);
    }
}

/// A client that trusts the token's CA, and authenticates with the token.
///
/// # Errors
/// [`JoinError::Ask`] if no server responds, and [`JoinError::WrongCa`] for a server of another cluster.
pub async fn connect(servers: &[Server], token: &JoinToken) -> Result<Client, JoinError> {
    let ca = fetch_ca(servers, token).await?;
    let trust = Trust::from_pem(ca.as_bytes()).map_err(JoinError::Answer)?;
    let mut config = ClientConfig::new(servers.to_vec(), trust);
    config.token = Some(skiff_client::Token::new(token.text()));
    // Joining is idempotent for a given key, so it is safe to retry.
    config.writes = Writes::Repeatable;
    config.reply_timeout = RESPONSE_TIMEOUT;
    Client::new(config).map_err(JoinError::Client)
}

async fn attempt(
    servers: &[Server],
    token: &JoinToken,
    node: &str,
    key_and_csr: &KeyAndRequest,
) -> Result<Identity, JoinError> {
    let client = connect(servers, token).await?;
    let request =
        CertificateRequest { csr: key_and_csr.csr.clone(), keeps_instance: true, holds: None };
    let body = JoinRequest { node: node.to_owned(), request };
    let joined = post(&client, protocol::JOIN, &body).await;
    let joined = joined.map_err(|error| refusal(error, node))?;
    identity(joined, &key_and_csr.key)
}

async fn post(
    client: &Client,
    path: &str,
    body: &impl serde::Serialize,
) -> Result<NodeCertificate, ClientError> {
    let request = Request::new(Method::POST, path).json("application/json", body)?;
    client.json(request).await
}

/// Fetches the CA over an unverified connection, then checks it against the hash in the token.
async fn fetch_ca(servers: &[Server], token: &JoinToken) -> Result<String, JoinError> {
    let config = ClientConfig::new(servers.to_vec(), Trust::Anything);
    let client = Client::new(config).map_err(JoinError::Client)?;
    let pem = client.bytes(Request::get(protocol::CA)).await;
    let pem = pem.map_err(JoinError::Ask)?;
    let found = tls::certificates("the CA", &pem).map_err(JoinError::Answer)?;
    if !found.iter().all(|ca| token.matches_ca(ca)) {
        let names: Vec<String> = servers.iter().map(ToString::to_string).collect();
        return Err(JoinError::WrongCa { servers: names.join(", ") });
    }
    Ok(String::from_utf8_lossy(&pem).into_owned())
}

fn refusal(error: ClientError, node: &str) -> JoinError {
    match error.status() {
        Some(status) if status.is(Reason::Unauthorized) => JoinError::TokenRefused(status.clone()),
        Some(status) if status.code == 409 => {
            JoinError::NameTaken { node: node.to_owned(), status: status.clone() }
        }
        Some(status) if status.code < 500 => JoinError::Refused(status.clone()),
        Some(_) | None => JoinError::Ask(error),
    }
}

/// Requests a new certificate for the same private key (PEM), authenticating with the current certificate.
///
/// # Errors
/// [`JoinError`]. The current certificate stays valid until it expires.
pub async fn renew(
    client: &Client,
    node: &str,
    key: String,
    held: &Identity,
) -> Result<Identity, JoinError> {
    let KeyAndRequest { key, csr } = request(node, key)?;
    let body = CertificateRequest { csr, keeps_instance: true, holds: held.signer() };
    let renewed = post(client, protocol::RENEW, &body).await;
    identity(renewed.map_err(JoinError::Ask)?, &key)
}

/// Builds the identity from the response, and verifies that the certificate matches the key.
fn identity(joined: NodeCertificate, key: &str) -> Result<Identity, JoinError> {
    let (ca, instance) = (joined.ca, joined.instance);
    let derived = instance_from_ca(&ca).map_err(JoinError::Answer)?;
    let instance = instance.filter(|name| is_instance(name)).unwrap_or(derived);
    let pair = format!("{}\n{key}", joined.certificate.trim_end());
    let found = skiff_client::Identity::from_pem(pair.as_bytes(), pair.as_bytes())
        .map_err(JoinError::Answer)?;
    tls::client_config(&Trust::Anything, Some(&found), &[]).map_err(JoinError::Answer)?;
    Ok(Identity { pair, ca, instance })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::fake;

    #[tokio::test]
    async fn a_dead_server_stops_nobody_from_joining() {
        let key_and_csr = rcgen::generate_simple_self_signed(["skiff".to_owned()]).expect("a CA");
        let ca = key_and_csr.cert.pem();
        let token =
            format!("id.secret.{}", crate::identity::token::sha256_hex(key_and_csr.cert.der()));
        let token: JoinToken = token.parse().expect("a token");
        let (dead, ended) = fake::server(|_| (200, String::new())).await;
        drop(ended);
        let (live, _task) = fake::server(move |line| {
            let status = Status::failure(Reason::Unauthorized, "the token has expired");
            if line.starts_with("GET /skiff/v1/ca ") {
                (200, ca.clone())
            } else {
                (401, serde_json::to_string(&status).expect("JSON"))
            }
        })
        .await;
        let joined =
            join(&[dead, live], &token, "n1", key_and_csr.signing_key.serialize_pem()).await;
        assert!(
            matches!(joined, Err(JoinError::TokenRefused(_))),
            "the living server is asked for both, and its word counts"
        );
    }

    #[test]
    fn refusals_say_what_to_do() {
        let refused = |reason: Reason, message: &str| {
            let status = Status::failure(reason, message);
            refusal(ClientError::Status(Box::new(status)), "n1").to_string()
        };
        let cases = [
            (
                "an expired token",
                refused(Reason::Unauthorized, "the token has expired"),
                "join token refused: the token has expired",
            ),
            (
                "a name that is taken",
                refused(Reason::Conflict, "it is another key's"),
                "node name n1 is not available: it is another key's",
            ),
            (
                "anything else",
                refused(Reason::Forbidden, "not today"),
                "the server refused to let this node join: not today",
            ),
            (
                "a server in trouble is asked again",
                refused(Reason::InternalError, "no"),
                "the request to the servers failed",
            ),
        ];
        for (name, found, expected) in cases {
            assert_eq!(found, expected, "{name}");
        }
    }
}
