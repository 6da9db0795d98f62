//! Join tokens, of the form `ID.SECRET.CA-HASH`. As in kubeadm, they are stored as Secrets of type
//! `bootstrap.kubernetes.io/token` in `kube-system`, so they are replicated, listed and revoked like any object. Only a
//! hash of the secret part is stored.
//!
//! A token is for either agents or servers, because a joining server receives the CA's key. The default lifetime is one
//! day.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skiff_api::{Key, Kind, Millis, Object, Reason, Status};
use skiff_engine::{Draft, Stamper, State, Write};
use skiff_objects::{Parse as _, Secret};

use crate::identity::pki::sha256_hex;
use crate::util::secret_text;

/// Name prefix of token Secrets.
const PREFIX: &str = "bootstrap-token-";
/// How long an expired token is kept, so that its user gets an "expired" error instead of "unknown".
const RETENTION: Duration = Duration::from_secs(24 * 3600);
/// Default token lifetime, as in Kubernetes.
pub(crate) const DEFAULT_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// The type of token Secrets.
const TYPE: &str = "bootstrap.kubernetes.io/token";
/// Key in the Secret's data that holds the token's expiry time.
const EXPIRATION: &str = "expiration";
/// Key in the Secret's data that holds the token's purpose. A token without this key was created by an older version,
/// with a lifetime of one year.
const DESCRIPTION: &str = "description";

/// Who may join with a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// Agents, which join as nodes.
    Agent,
    /// Control plane servers.
    Server,
}

impl Usage {
    /// The file in a server's data directory that holds a token for this usage.
    #[must_use]
    pub const fn file(self) -> &'static str {
        match self {
            Self::Agent => "agent.token",
            Self::Server => "server.token",
        }
    }

    /// The key in the Secret's data that enables this usage.
    const fn field(self) -> &'static str {
        match self {
            Self::Agent => "usage-skiff-join-node",
            Self::Server => "usage-skiff-join-server",
        }
    }

    /// Parses `agent` or `server`.
    pub(crate) fn parse(word: &str) -> Option<Self> {
        match word {
            "agent" => Some(Self::Agent),
            "server" => Some(Self::Server),
            _ => None,
        }
    }

    const fn whom(self) -> &'static str {
        match self {
            Self::Agent => "an agent",
            Self::Server => "a server",
        }
    }
}

/// The usage, expiry and description of a new token.
#[derive(Clone, Debug)]
pub(crate) struct TokenTerms {
    /// Who may join with the token.
    pub(crate) usage: Usage,
    /// When the token expires; `None` for never.
    pub(crate) expires: Option<Millis>,
    /// Human-readable purpose of the token.
    pub(crate) description: String,
}

/// A parsed join token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The public part, which names the token's Secret.
    pub id: String,
    secret: String,
    ca_hash: String,
}

impl Token {
    /// Generates a token for the CA with this hash.
    #[must_use]
    pub fn generate(ca_hash: &str) -> Self {
        let id: u32 = rand::random();
        let secret: u128 = rand::random();
        Self {
            id: format!("{:06x}", id >> 8),
            secret: format!("{secret:032x}"),
            ca_hash: ca_hash.to_owned(),
        }
    }

    /// Parses `ID.SECRET.CA-HASH`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().split('.').map(str::to_owned);
        let token = Self { id: parts.next()?, secret: parts.next()?, ca_hash: parts.next()? };
        let plain =
            |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric());
        let whole = [&token.id, &token.secret, &token.ca_hash].into_iter().all(|part| plain(part));
        (whole && parts.next().is_none()).then_some(token)
    }

    /// Formats the token as `ID.SECRET.CA-HASH`.
    #[must_use]
    pub fn text(&self) -> String {
        format!("{}.{}.{}", self.id, self.secret, self.ca_hash)
    }

    /// The SHA-256 of the certificate of the cluster's CA, in hex.
    #[must_use]
    pub fn ca_hash(&self) -> &str {
        &self.ca_hash
    }

    /// Key of the token's Secret.
    #[must_use]
    pub fn key(&self) -> Key {
        Key::new(Kind::Secret, "kube-system", &format!("{PREFIX}{}", self.id))
    }

    /// Builds the Secret that registers the token.
    #[must_use]
    pub(crate) fn draft(&self, terms: &TokenTerms, stamper: &mut Stamper) -> Draft {
        let key = self.key();
        let mut data = json!({
            "token-id": STANDARD.encode(&self.id),
            "token-hash": STANDARD.encode(sha256_hex(self.secret.as_bytes())),
            DESCRIPTION: STANDARD.encode(&terms.description),
            terms.usage.field(): STANDARD.encode("true"),
        });
        if let (Some(expires), Some(data)) = (terms.expires, data.as_object_mut()) {
            let text = STANDARD.encode(expires.rfc3339());
            data.insert(EXPIRATION.to_owned(), text.into());
        }
        Draft::new(Kind::Secret, &key.namespace, &key.name, stamper)
            .with("type", TYPE.into())
            .with("data", data)
    }

    /// Checks that the token is registered, unexpired and valid for `usage`.
    ///
    /// # Errors
    /// A 401 `Status` with the cause and the command that creates a new token.
    pub(crate) fn verify(&self, usage: Usage, state: &State, now: Millis) -> Result<(), Status> {
        let new = match usage {
            Usage::Agent => "skiff token create",
            Usage::Server => "skiff token create --for-server",
        };
        let refuse = |why: String| {
            let message = format!("{why}; create a new one: {new}");
            Err(Status::failure(Reason::Unauthorized, message))
        };
        let unknown = "the join token is not known to this cluster, or was revoked".to_owned();
        let Some(secret) = state.get(&self.key()) else {
            return refuse(unknown);
        };
        // Hashes are compared, so the comparison's timing reveals nothing about the secret.
        let hash = sha256_hex(self.secret.as_bytes());
        if field(secret, "token-hash").as_deref() != Some(hash.as_str())
            || secret.parse::<Secret>().type_() != TYPE
        {
            return refuse(unknown);
        }
        if expiry(secret).is_some_and(|expires| expires <= now) {
            return refuse("the join token has expired".to_owned());
        }
        if field(secret, usage.field()).as_deref() != Some("true") {
            return refuse(format!(
                "wrong kind of join token: it is not valid for {}",
                usage.whom()
            ));
        }
        Ok(())
    }
}

/// Returns writes that delete long-expired tokens and shorten the one-year tokens of older versions to the default
/// lifetime.
#[must_use]
pub(crate) fn sweep(state: &State, now: Millis) -> Vec<Write> {
    let old = token_secrets(state).filter_map(|secret| {
        let expires = expiry(secret)?;
        if expires.after(RETENTION) <= now {
            return Some(Write::remove(secret));
        }
        let end = now.after(DEFAULT_LIFETIME);
        if expires <= end || field(secret, DESCRIPTION).is_some() {
            return None;
        }
        let mut draft = Draft::of(secret);
        let data = draft.value.get_mut("data")?.as_object_mut()?;
        data.insert(EXPIRATION.to_owned(), STANDARD.encode(end.rfc3339()).into());
        draft.write()
    });
    old.collect()
}

/// The description of a token in a server's data directory.
pub(crate) fn of_server(server: &str, usage: Usage) -> String {
    format!("{} of server {server}", usage.file())
}

/// Returns writes that delete the tokens in a server's data directory.
#[must_use]
pub(crate) fn revoke_of_server(state: &State, server: &str) -> Vec<Write> {
    let own = [Usage::Agent, Usage::Server].map(|usage| Some(of_server(server, usage)));
    let tokens = token_secrets(state).filter(|secret| own.contains(&field(secret, DESCRIPTION)));
    tokens.map(Write::remove).collect()
}

/// Returns writes that delete all tokens.
#[must_use]
pub(crate) fn revoke_all(state: &State) -> Vec<Write> {
    token_secrets(state).map(Write::remove).collect()
}

/// When a token's Secret expires; `None` if never.
#[must_use]
pub(crate) fn expiry(secret: &Object) -> Option<Millis> {
    Millis::parse(&field(secret, EXPIRATION)?)
}

fn field(secret: &Object, name: &str) -> Option<String> {
    secret_text(&secret.to_value(), name)
}

fn token_secrets(state: &State) -> impl Iterator<Item = &Object> {
    let secrets = state.list(Kind::Secret, Some("kube-system"));
    secrets.filter(|secret| secret.key().name.starts_with(PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use skiff_engine::Command;

    /// A state that contains the given join tokens, each with its usage and expiry time.
    fn knowing(tokens: &[(&Token, Usage, i64)]) -> State {
        let mut stamper = Stamper::new(Millis(0), 1);
        let drafts = tokens.iter().map(|(token, usage, expires)| {
            let terms = TokenTerms {
                usage: *usage,
                expires: Some(Millis(*expires)),
                description: "a test".into(),
            };
            token.draft(&terms, &mut stamper)
        });
        let writes = drafts.map(Draft::create).collect();
        let mut state = State::default();
        state.apply(&Command { term: 1, at: Millis(0), writes });
        state
    }

    #[test]
    fn only_the_right_token_in_time_is_accepted() {
        use Usage::{Agent, Server};
        let (token, other) = (Token::generate("abc"), Token::generate("abc"));
        let state = knowing(&[(&token, Agent, 10_000), (&other, Server, 10_000)]);
        let wrong = Token { secret: "guess".into(), ..token.clone() };
        let stranger = Token::generate("abc");
        let cases = [
            ("an agent's", &token, Agent, 9_999, None),
            ("a server's", &other, Server, 9_999, None),
            ("too late", &token, Agent, 10_000, Some("expired")),
            ("wrong secret", &wrong, Agent, 0, Some("not known")),
            ("unknown", &stranger, Agent, 0, Some("not known")),
            (
                "an agent's for a server",
                &token,
                Server,
                0,
                Some("not valid for a server; create a new one: skiff token create --for-server"),
            ),
            (
                "a server's for an agent",
                &other,
                Agent,
                0,
                Some("not valid for an agent; create a new one: skiff token create"),
            ),
        ];
        for (name, token, usage, now, expected) in cases {
            let refused = token.verify(usage, &state, Millis(now)).err();
            assert_eq!(refused.is_some(), expected.is_some(), "{name}");
            let message = refused.map(|status| status.message).unwrap_or_default();
            assert!(message.contains(expected.unwrap_or("")), "{name}: {message}");
        }
        let stored = state.get(&token.key()).unwrap().to_json();
        assert!(!String::from_utf8(stored).unwrap().contains(&token.secret));
    }

    #[test]
    fn expired_tokens_are_swept_and_others_stay() {
        let (old, young) = (Token::generate("abc"), Token::generate("abc"));
        let state = knowing(&[(&old, Usage::Server, 10_000), (&young, Usage::Agent, 20_000)]);
        assert!(sweep(&state, Millis(20_000)).is_empty());
        let writes = sweep(&state, Millis(10_000).after(RETENTION));
        let keys: Vec<_> = writes.iter().map(Write::key).collect();
        assert_eq!(keys, [&old.key()]);
    }

    #[test]
    fn legacy_one_year_tokens_get_an_expiry() {
        let (old, asked_for) = (Token::generate("abc"), Token::generate("abc"));
        let year = Millis(0).after(DEFAULT_LIFETIME * 365).0;
        let mut state = knowing(&[(&old, Usage::Agent, year), (&asked_for, Usage::Agent, year)]);
        let mut draft = Draft::of(state.get(&old.key()).unwrap());
        let data = draft.value["data"].as_object_mut().unwrap();
        data.remove(DESCRIPTION);
        let mut apply = |writes| {
            let (term, at) = (1, Millis(0));
            state.apply(&Command { term, at, writes });
            sweep(&state, at)
        };
        let writes = apply(vec![draft.write().unwrap()]);
        assert!(apply(writes).is_empty());
        let end = |token: &Token| expiry(state.get(&token.key()).unwrap()).unwrap();
        assert_eq!(end(&old), Millis(0).after(DEFAULT_LIFETIME));
        assert_eq!(end(&asked_for), Millis(year));
    }

    #[test]
    fn the_text_form_reads_back_and_nothing_else_is_read() {
        let token = Token::generate("abc");
        assert_eq!(Token::parse(&format!("{}\n", token.text())), Some(token));
        for wrong in ["", "a.b", "a.b.c.d", "a..c", "a.b/../x.c"] {
            assert_eq!(Token::parse(wrong), None, "{wrong}");
        }
    }
}
