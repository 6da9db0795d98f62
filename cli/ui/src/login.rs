//! Decides who may use the UI. A link's one-time code is exchanged for a token, which travels in a header. There is no
//! cookie, because browsers send cookies to every port of 127.0.0.1, including forwarded pods.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use http::HeaderMap;
use http::header::{AUTHORIZATION, HOST, ORIGIN};
use ring::digest::{SHA256, digest};

/// How long an unused link is valid.
const CODE_LIFE: Duration = Duration::from_secs(600);

/// The token of this process, and the code in its newest link.
pub struct Login {
    port: u16,
    token: String,
    code: Mutex<Option<(String, Instant)>>,
}

pub(crate) fn secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Compares digests, so that the time reveals nothing about the secret.
fn is_same(given: &str, other: &str) -> bool {
    digest(&SHA256, given.as_bytes()).as_ref() == digest(&SHA256, other.as_bytes()).as_ref()
}

impl Login {
    pub(crate) fn new(port: u16) -> Self {
        Self { port, token: secret(), code: Mutex::default() }
    }

    /// A link that logs in once. It replaces the previous link.
    #[must_use]
    pub fn new_link(&self) -> String {
        let code = secret();
        let link = format!("http://127.0.0.1:{}/#login={code}", self.port);
        *self.code.lock().unwrap_or_else(PoisonError::into_inner) = Some((code, Instant::now()));
        link
    }

    pub(crate) fn exchange(&self, given: &str) -> Option<&str> {
        let mut code = self.code.lock().unwrap_or_else(PoisonError::into_inner);
        code.take_if(|(code, made)| is_same(code, given) && made.elapsed() < CODE_LIFE)
            .map(|_| self.token.as_str())
    }

    pub(crate) fn has_token(&self, headers: &HeaderMap) -> bool {
        let given = headers
            .get(AUTHORIZATION)
            .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        given.is_some_and(|given| is_same(given, &self.token))
    }

    /// Whether a request is addressed to the UI, and does not come from another site. This defeats DNS rebinding.
    pub(crate) fn is_same_origin(&self, headers: &HeaderMap) -> bool {
        ["127.0.0.1", "localhost"].iter().any(|name| {
            let own = format!("{name}:{}", self.port);
            headers.get(HOST).is_some_and(|host| *host == own)
                && headers.get(ORIGIN).is_none_or(|origin| *origin == format!("http://{own}"))
        })
    }
}
