//! Client errors, one variant per failed step. Each message is one line and suggests a fix; the cause is in `source()`,
//! never in the message.

use std::path::PathBuf;
use std::time::Duration;

use skiff_api::{Reason, Status};

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server responded with an error status.
    #[error("{}", .0.message)]
    Status(Box<Status>),
    /// No connection could be established, so the request was not sent.
    #[error("cannot reach {server}; check the address and that the server is running")]
    Unreachable {
        /// The server that was tried last.
        server: String,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The TLS handshake failed, so the request was not sent.
    #[error(
        "TLS handshake with {server} failed; check the port (Skiff's default is 6443), the CA and the client certificate"
    )]
    Handshake {
        /// The server.
        server: String,
        /// The error from rustls.
        #[source]
        source: std::io::Error,
    },
    /// The connection broke before the response arrived; a write may or may not have been applied.
    #[error(
        "lost the connection to {server} before it responded; a write may have been applied, so check before you retry"
    )]
    Lost {
        /// The server.
        server: String,
        /// The error from hyper.
        #[source]
        source: hyper::Error,
    },
    /// The response timed out; a write may or may not have been applied.
    #[error("{server} did not respond within {}s; a write may have been applied, so check before you retry", after.as_secs())]
    Timeout {
        /// The server.
        server: String,
        /// How long the client waited.
        after: Duration,
    },
    /// The response body was interrupted.
    #[error("the server's response was interrupted")]
    Body(#[source] hyper::Error),
    /// The server sent no body data for the given duration.
    #[error("the server's response stalled for {}s", .0.as_secs())]
    BodyStalled(Duration),
    /// The body, or one of its lines, exceeds the client's size limit.
    #[error("the server's response is larger than {0} bytes; request fewer objects at a time")]
    BodyTooLarge(usize),
    /// The body is not the expected JSON.
    #[error("cannot decode the server's response; is this a Kubernetes API?")]
    Decode(#[source] serde_json::Error),
    /// The request body cannot be encoded as JSON.
    #[error("cannot encode the request as JSON")]
    Encode(#[source] serde_json::Error),
    /// The request is not valid HTTP.
    #[error("cannot build the HTTP request")]
    Request(#[source] http::Error),
    /// The connection cannot be set up with the given certificates and keys.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl ClientError {
    /// The `Status` in the server's response, if any.
    #[must_use]
    pub fn status(&self) -> Option<&Status> {
        if let Self::Status(status) = self { Some(status) } else { None }
    }

    /// Whether the server responded with this reason.
    #[must_use]
    pub fn is(&self, reason: Reason) -> bool {
        self.status().is_some_and(|status| status.is(reason))
    }

    /// Whether the server rejected the client's credentials. The error does not say why: an agent receives the
    /// reason over its reverse connection to a server.
    #[must_use]
    pub fn is_unauthorized(&self) -> bool {
        self.is(Reason::Unauthorized)
    }

    /// Whether the object does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.is(Reason::NotFound)
    }
}

/// Why TLS cannot be configured.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The text contains no valid PEM certificate.
    #[error("cannot read a certificate from {what}; it must be PEM")]
    Certificate {
        /// Description of the certificate, for the message.
        what: &'static str,
        /// The parse error.
        #[source]
        source: rustls::pki_types::pem::Error,
    },
    /// The text contains no valid PEM private key.
    #[error("cannot read the client's private key; it must be PEM")]
    Key(#[source] rustls::pki_types::pem::Error),
    /// The system's CA certificates cannot be read.
    #[error("no CA is configured and the system's certificates ({}) cannot be read", path.display())]
    SystemRoots {
        /// The path that was tried.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The certificate is not usable as a trust anchor.
    #[error("the CA certificate cannot be used")]
    Root(#[source] rustls::Error),
    /// The certificate and the key do not match.
    #[error("the client certificate and key cannot be used together")]
    Identity(#[source] rustls::Error),
    /// The crypto provider does not support the required TLS versions.
    #[error("cannot set up TLS")]
    Setup(#[source] rustls::Error),
    /// The host is not a valid TLS server name.
    #[error("the TLS server name {0:?} is neither a host name nor an IP address")]
    ServerName(String),
}

/// Why a client configuration is unusable.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A file is not a valid kubeconfig.
    #[error("{} is not a kubeconfig", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// The parse error.
        #[source]
        source: serde_yaml::Error,
    },
    /// The extension that lists additional servers is malformed.
    #[error(
        "extension skiff.io/servers of cluster {cluster:?} in the kubeconfig cannot be read; \
         write extension: {{servers: [https://HOST:PORT]}}"
    )]
    Extension {
        /// The cluster.
        cluster: String,
        /// The parse error.
        #[source]
        source: serde_yaml::Error,
    },
    /// A referenced context, cluster or user is not defined.
    #[error("the kubeconfig has no {what} {name:?}; it has: {}", list(found))]
    Missing {
        /// `context`, `cluster` or `user`.
        what: &'static str,
        /// The name that was not found.
        name: String,
        /// The names that exist.
        found: Vec<String>,
    },
    /// No context was given and `current-context` is unset.
    #[error("the kubeconfig has no current-context; name one with --context")]
    NoContext,
    /// A `*-data` field is not base64.
    #[error("{field} of {name:?} in the kubeconfig is not base64")]
    Base64 {
        /// The field.
        field: &'static str,
        /// The cluster or user.
        name: String,
        /// The decoding error.
        #[source]
        source: base64::DecodeError,
    },
    /// A client certificate without its key, or a key without its certificate.
    #[error(
        "user {0:?} in the kubeconfig has a client certificate or key without the other; set both"
    )]
    HalfIdentity(String),
    /// An unsupported authentication method.
    #[error(
        "user {name:?} in the kubeconfig uses {what}, which skiff does not support; use a client certificate or a token"
    )]
    Unsupported {
        /// The user.
        name: String,
        /// The authentication method.
        what: &'static str,
    },
    /// A credential plugin did not return a token.
    #[error("the kubeconfig's credential plugin {0}")]
    Plugin(String),
    /// An invalid server address.
    #[error("{text:?} is not a server address: {why}; write https://HOST:PORT")]
    Server {
        /// The address as given.
        text: String,
        /// Why the address is invalid.
        why: &'static str,
    },
    /// No server is configured.
    #[error("no server address is configured; write https://HOST:PORT")]
    NoServer,
    /// The token contains characters that are invalid in an HTTP header.
    #[error("the token contains characters that are not allowed in an HTTP header")]
    Token,
    /// A certificate or key is invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

fn list(names: &[String]) -> String {
    // Quote names with spaces or unusual characters, which could otherwise look identical to the missing name.
    let visible = |name: &String| {
        let is_plain = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
        if is_plain { name.clone() } else { format!("{name:?}") }
    };
    if names.is_empty() {
        "none".to_owned()
    } else {
        names.iter().map(visible).collect::<Vec<_>>().join(", ")
    }
}
