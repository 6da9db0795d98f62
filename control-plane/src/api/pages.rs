//! Pagination at a fixed revision: continue tokens, and the state snapshots that they refer to.
//!
//! A snapshot's memory cost grows with the changes made since it was taken. So only a few are kept, for a limited time;
//! a client that comes back later must restart its list.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_api::{Key, Kind, Reason, Revision, Status};
use skiff_engine::{Draft, Expect, State, Write};
use tokio::time::Instant;

use crate::http::response::{Refused, bad_request};
use crate::util::{lock, stamper};

/// How long a list can be continued after its first page. Kubernetes' default is also five minutes.
const SNAPSHOT_TTL: Duration = Duration::from_secs(300);
/// Maximum number of kept snapshots. Each one retains the old versions of all objects changed since.
const SNAPSHOTS_MAX: usize = 32;

/// A continue token: where the previous page ended. Opaque to clients, and in Kubernetes' format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Token {
    #[serde(rename = "v")]
    version: String,
    /// The revision at which all pages are read. With -1 the list continues at the latest revision and may be
    /// inconsistent.
    #[serde(rename = "rv")]
    revision: i64,
    /// `namespace/name` of the last object served, or `name`.
    start: String,
}

const VERSION: &str = "meta.k8s.io/v1";
const INCONSISTENT: i64 = -1;

impl Token {
    /// The token of the page that starts after `last`.
    pub(crate) fn after(revision: Revision, last: &Key) -> Self {
        let start = if last.namespace.is_empty() {
            last.name.to_string()
        } else {
            format!("{}/{}", last.namespace, last.name)
        };
        let revision = i64::try_from(revision.0).unwrap_or(INCONSISTENT);
        Self { version: VERSION.into(), revision, start }
    }

    /// Parses a token.
    ///
    /// # Errors
    /// 400 if it is malformed or has an unknown version.
    pub(crate) fn parse(text: &str) -> Result<Self, Refused> {
        let invalid = |why: String| bad_request(format!("continue key is not valid: {why}"));
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('='));
        let bytes = bytes.map_err(|err| invalid(err.to_string()))?;
        let token: Self = serde_json::from_slice(&bytes).map_err(|err| invalid(err.to_string()))?;
        if token.version != VERSION {
            return Err(invalid(format!(
                "server does not recognize this encoded version {:?}",
                token.version
            )));
        }
        Ok(token)
    }

    /// The key of the last object served.
    pub(crate) fn last(&self, kind: Kind) -> Key {
        let (namespace, name) = self.start.split_once('/').unwrap_or(("", &self.start));
        Key::new(kind, namespace, name)
    }

    /// Whether the token continues a list at `revision`.
    pub(crate) fn is_at(&self, revision: Revision) -> bool {
        u64::try_from(self.revision) == Ok(revision.0)
    }

    /// Encodes the token for the client.
    pub(crate) fn text(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }
}

/// The snapshots that continue tokens refer to.
#[derive(Debug, Default)]
pub(crate) struct Pages(Mutex<BTreeMap<Revision, Kept>>);

#[derive(Debug)]
struct Kept {
    state: State,
    /// When the latest list at this revision began.
    since: Instant,
}

impl Kept {
    fn has_expired(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) >= SNAPSHOT_TTL
    }
}

/// Which page of a list was served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Page {
    First,
    Later,
}

impl Pages {
    /// Keeps a snapshot for the following pages. Only a first page extends its life.
    pub(crate) fn keep(&self, state: &State, page: Page, now: Instant) {
        let mut kept = lock(&self.0);
        kept.retain(|_, entry| !entry.has_expired(now));
        if page == Page::First || !kept.contains_key(&state.revision()) {
            let entry = Kept { state: state.clone(), since: now };
            kept.insert(state.revision(), entry);
        }
        while kept.len() > SNAPSHOTS_MAX {
            // Evict the oldest revision, which retains the most memory.
            kept.pop_first();
        }
    }

    /// The snapshot at `revision`, if it is still available.
    pub(crate) fn at(&self, revision: Revision, latest: &State, now: Instant) -> Option<State> {
        if latest.revision() == revision {
            return Some(latest.clone());
        }
        let mut kept = lock(&self.0);
        kept.retain(|_, entry| !entry.has_expired(now));
        Some(kept.get(&revision)?.state.clone())
    }

    /// The snapshot that `token` refers to.
    ///
    /// # Errors
    /// 410 if it has expired, with a token that continues the list at the latest revision.
    pub(crate) fn of(&self, token: &Token, latest: State, now: Instant) -> Result<State, Refused> {
        let Ok(revision) = u64::try_from(token.revision) else {
            return Ok(latest);
        };
        let revision = Revision(revision);
        // A token also expires if nothing was written since, so that clients see the same on an idle cluster.
        let kept = lock(&self.0).get(&revision).map(|entry| entry.has_expired(now));
        if kept == Some(true) {
            lock(&self.0).remove(&revision);
            return Err(expired(token));
        }
        self.at(revision, &latest, now).ok_or_else(|| expired(token))
    }
}

/// A write that only advances the revision, and conflicts unless that is still `latest`. After a token has expired on
/// an idle cluster, the list then continues at a newer revision, as it does after a compaction in Kubernetes.
pub(crate) fn advance(latest: Revision) -> Write {
    let name = "skiff-expired-list";
    let create = Draft::new(Kind::Lease, "kube-system", name, &mut stamper()).create();
    let remove =
        Write::Delete { expect: Expect::At(Revision(latest.0 + 1)), key: create.key().clone() };
    create.and(remove)
}

fn expired(token: &Token) -> Refused {
    let message = "The provided continue parameter is too old to display a consistent list result. Start a new list \
                   without it, or fetch the remaining items with the continue token in this response; those items \
                   may include changes made since the first page.";
    let mut status = Status::failure(Reason::Expired, message);
    let onward = Token { revision: INCONSISTENT, ..token.clone() };
    status.metadata.insert("continue".into(), Value::String(onward.text()));
    Box::new(status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use skiff_api::Object;

    fn state(revision: u64) -> State {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "a", "namespace": "d"}});
        State::restore(Revision(revision), [Object::from_value(object).unwrap()])
    }

    #[test]
    fn a_continue_token_encodes_the_end_of_the_page() {
        for key in [Key::new(Kind::Pod, "shop", "front"), Key::cluster(Kind::Node, "n1")] {
            let token = Token::after(Revision(7), &key);
            let read = Token::parse(&token.text()).unwrap();
            assert_eq!((read.last(key.kind), read.revision), (key, 7));
        }
        for text in ["x", "e30", "%%%"] {
            assert_eq!(Token::parse(text).unwrap_err().code, 400, "{text}");
        }
    }

    #[test]
    fn a_page_is_served_from_its_own_revision_while_that_is_kept() {
        let pages = Pages::default();
        let begun = Instant::now();
        let later = |seconds| begun + Duration::from_secs(seconds);
        let token = |revision| Token::after(Revision(revision), &Key::cluster(Kind::Node, "n"));
        pages.keep(&state(5), Page::First, begun);
        let found = |revision, at| pages.of(&token(revision), state(9), at);
        assert_eq!(found(9, begun).unwrap().revision(), Revision(9), "the latest is at hand");
        assert_eq!(found(5, later(299)).unwrap().revision(), Revision(5));
        pages.keep(&state(5), Page::Later, later(299));
        let expired = found(5, later(300)).unwrap_err();
        assert!(expired.is(Reason::Expired));
        let onward = expired.metadata["continue"].as_str().unwrap();
        let onward = Token::parse(onward).unwrap();
        assert_eq!(onward.last(Kind::Node), Key::cluster(Kind::Node, "n"));
        assert_eq!(pages.of(&onward, state(9), begun).unwrap().revision(), Revision(9));
    }

    #[test]
    fn a_new_list_gets_its_own_time_at_a_kept_revision() {
        let pages = Pages::default();
        let begun = Instant::now();
        let later = |seconds| begun + Duration::from_secs(seconds);
        let token = Token::after(Revision(5), &Key::cluster(Kind::Node, "n"));
        pages.keep(&state(5), Page::First, begun);
        pages.keep(&state(5), Page::First, later(299));
        assert!(pages.of(&token, state(9), later(598)).is_ok());
    }

    #[test]
    fn the_number_of_kept_states_is_bounded() {
        let pages = Pages::default();
        let now = Instant::now();
        for revision in 0..100 {
            pages.keep(&state(revision), Page::First, now);
        }
        assert_eq!(lock(&pages.0).len(), SNAPSHOTS_MAX);
        assert!(pages.at(Revision(99), &state(200), now).is_some());
        assert!(pages.at(Revision(0), &state(200), now).is_none());
    }
}
