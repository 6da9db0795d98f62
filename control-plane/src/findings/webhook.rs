//! Sends requests to an alert target. The path, query and credentials of its URL are secrets, and appear in no error.
//! Redirects are not followed.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use skiff_api::alert::Target;
use skiff_diagnosis::alerts::message::Message;
use skiff_util::Chain;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use crate::http::client::{Https, retry_after, roots};

/// Timeout for one delivery.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest `Retry-After` that is honored, so that a wrong one cannot silence a target.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// How much of a refusal's body is read.
const BODY_BYTES_MAX: usize = 1024;
/// How many characters of it an error shows.
const EXCERPT_MAX: usize = 160;
/// A part of a secret is hidden if it has at least this length. Shorter ones occur in ordinary words.
const FRAGMENT_BYTES_MIN: usize = 6;

/// Why a delivery failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error("the URL is invalid; write https://HOST/PATH or http://HOST/PATH")]
    Url,
    #[error("the request to {origin} failed: {why}")]
    Request { origin: String, why: String },
    #[error("{origin} responded with {status}{excerpt}")]
    Refused {
        origin: String,
        status: StatusCode,
        /// Empty, or a colon and the start of the body.
        excerpt: String,
        pause: Option<Duration>,
    },
}

impl DeliveryError {
    /// How long the target wants no requests. It is zero if the target limits their rate without saying how long.
    pub(super) fn pause(&self) -> Option<Duration> {
        match self {
            Self::Refused { pause, .. } => *pause,
            Self::Url | Self::Request { .. } => None,
        }
    }
}

/// A target's URL, taken apart.
pub(super) struct Address {
    /// The scheme, host and port.
    pub(super) origin: String,
    /// The path and query.
    path: String,
    /// The value of the `Authorization` header.
    authorization: Option<String>,
}

impl Address {
    pub(super) fn parse(url: &str) -> Result<Self, DeliveryError> {
        let uri: Uri = url.parse().map_err(|_| DeliveryError::Url)?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) =
            (uri.scheme_str(), uri.authority())
        else {
            return Err(DeliveryError::Url);
        };
        let (credentials, host) = match authority.as_str().rsplit_once('@') {
            Some((credentials, host)) => (Some(credentials), host),
            None => (None, authority.as_str()),
        };
        let has_bad_port = host != authority.host() && authority.port_u16().is_none();
        if authority.host().is_empty() || has_bad_port {
            return Err(DeliveryError::Url);
        }
        let authorization = credentials.map(|credentials| {
            let separator = if credentials.contains(':') { "" } else { ":" };
            let pair: Vec<u8> = percent_decode_str(credentials).chain(separator.bytes()).collect();
            format!("Basic {}", STANDARD.encode(pair))
        });
        let query = uri.query().map(|query| format!("?{query}"));
        Ok(Self {
            origin: format!("{scheme}://{host}"),
            path: format!("{}{}", uri.path(), query.unwrap_or_default()),
            authorization,
        })
    }
}

/// Sends a message, and succeeds if the target responds with 2xx.
pub(super) async fn send(target: &Target, message: Message) -> Result<(), DeliveryError> {
    let address = Address::parse(&target.url)?;
    let origin = address.origin.clone();
    let decoded = percent_decode_str(&target.url).decode_utf8_lossy();
    let authorization = address.authorization.as_deref().unwrap_or_default();
    let secrets = format!("{} {decoded} {authorization}", target.url);
    let deadline = Instant::now() + TIMEOUT;
    let exchange = Box::pin(exchange(target.ca.clone(), address, message));
    let why = match timeout_at(deadline, exchange).await {
        Ok(Ok(response)) if response.status().is_success() => return Ok(()),
        Ok(Ok(response)) => {
            let status = response.status();
            let asked = retry_after(response.headers()).map(|pause| pause.min(PAUSE_MAX));
            let is_limited = status == StatusCode::TOO_MANY_REQUESTS;
            let body = read_start(response.into_body(), deadline).await;
            return Err(DeliveryError::Refused {
                origin,
                status,
                excerpt: excerpt(&body, &secrets),
                pause: asked.or(is_limited.then_some(Duration::ZERO)),
            });
        }
        Ok(Err(error)) => Chain(&*error).to_string(),
        Err(_) => format!("no response within {} seconds", TIMEOUT.as_secs()),
    };
    Err(DeliveryError::Request { origin, why })
}

async fn read_start(mut body: Incoming, deadline: Instant) -> String {
    let mut bytes = Vec::new();
    while bytes.len() < BODY_BYTES_MAX
        && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
    {
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    bytes.truncate(BODY_BYTES_MAX);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Makes one short, printable line of a body. Error pages often repeat the URL, so the words of `secrets` are hidden.
fn excerpt(body: &str, secrets: &str) -> String {
    let is_separator = |character: char| !character.is_alphanumeric();
    let has = |whole: &str, part: &str| part.len() >= FRAGMENT_BYTES_MIN && whole.contains(part);
    let mut shown = String::new();
    for piece in body.split_inclusive(is_separator) {
        let (word, separator) = piece.split_at(piece.find(is_separator).unwrap_or(piece.len()));
        let reveals = |secret: &str| {
            word.eq_ignore_ascii_case(secret) || has(word, secret) || has(secret, word)
        };
        let is_secret = !word.is_empty() && secrets.split(is_separator).any(reveals);
        shown.push_str(if is_secret { "*" } else { word });
        shown
            .push_str(&separator.replace(|character: char| !character.is_ascii_punctuation(), " "));
    }
    let line = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.is_empty() { line } else { format!(": {line:.EXCERPT_MAX$}") }
}

async fn exchange(
    ca: Option<String>,
    address: Address,
    message: Message,
) -> Result<Response<Incoming>, Box<dyn std::error::Error + Send + Sync>> {
    // The CAs are read for each request, so that an idle target holds no memory for them.
    let trusted = if address.origin.starts_with("https:") {
        spawn_blocking(move || roots(ca.as_deref())).await?
    } else {
        Some(rustls::RootCertStore::empty())
    };
    let client = Https::new(trusted.ok_or("the target's CA is not PEM")?)?;
    let url = format!("{}{}", address.origin, address.path);
    let mut request = Request::builder().method(message.method).uri(url);
    for (name, value) in message.headers {
        request = request.header(name, value);
    }
    if let Some(authorization) = address.authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    if !message.body.is_empty() {
        request = request.header(CONTENT_LENGTH, message.body.len());
    }
    let request = request.body(Bytes::from(message.body))?;
    client.open(request).await
}

#[cfg(test)]
mod tests {
    use skiff_api::alert::Format;
    use skiff_diagnosis::alerts::message;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_url_is_split_into_what_may_be_shown_and_what_may_not() {
        let cases = [
            ("https://h/a/b?c=d", Some(("https://h", "/a/b?c=d", None))),
            ("http://[::1]:81", Some(("http://[::1]:81", "/", None))),
            ("https://me:p%40@h:1/t", Some(("https://h:1", "/t", Some("Basic bWU6cEA=")))),
            ("https://me@h/", Some(("https://h", "/", Some("Basic bWU6")))),
            ("ftp://h/", None),
            ("h/path", None),
            ("https://h:99999/", None),
            ("https://h/a b", None),
            ("https://h/\r\nx: y", None),
            ("", None),
        ];
        for (url, expected) in cases {
            let found = Address::parse(url).ok();
            let found = found.as_ref().map(|address| {
                (&*address.origin, &*address.path, address.authorization.as_deref())
            });
            assert_eq!(found, expected, "{url}");
        }
    }

    #[test]
    fn an_excerpt_is_short_printable_and_without_secrets() {
        let cases = [
            ("blank", " \r\n", ""),
            ("controls", "too\r\n\u{1b}\u{202e}long", ": too long"),
            ("the path", "Cannot POST /t/s3cretToken", ": Cannot POST /*/*"),
            ("encoded", "%2Fs3cretToken", ": %*"),
            ("cut off", "no s3cretTo", ": no *"),
        ];
        for (name, body, expected) in cases {
            assert_eq!(excerpt(body, "https://h/t/s3cretToken"), expected, "{name}");
        }
        assert_eq!(excerpt(&"x".repeat(999), "").len(), 2 + EXCERPT_MAX);
    }

    #[tokio::test]
    async fn a_refusal_has_its_reason_and_a_limited_pause() {
        #[rustfmt::skip]
        let cases = [
            (400, "a: b", None),
            (429, "a: b", Some(0)),
            (429, "retry-after: 600", Some(600)),
            (503, "retry-after: 18446744073709551615", Some(3600)),
            (429, "retry-after: Fri, 01 Jan 2100 00:00:00 GMT", Some(3600)),
        ];
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Target {
            name: String::new(),
            url: format!("http://me:pw@{}/key", listener.local_addr().unwrap()),
            format: Format::Heartbeat,
            delay_seconds: 1,
            logs: false,
            ca: None,
        };
        for (status, header, seconds) in cases {
            let response = format!("HTTP/1.1 {status} \r\n{header}\r\n\r\nbad /key pw");
            let receiver = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap().into());
                }
                stream.write_all(response.as_bytes()).await.unwrap();
            };
            let (sent, ()) = tokio::join!(send(&target, message::test(&target)), receiver);
            let error = sent.unwrap_err();
            assert_eq!(error.pause(), seconds.map(Duration::from_secs), "{header}");
            assert!(error.to_string().ends_with(": bad /* *"), "{error}");
        }
    }
}
