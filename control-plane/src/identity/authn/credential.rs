//! Verified credentials: their identity, expiry and revocation, and a cache for them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Millis, Object, Uid};
use skiff_engine::State;

use super::unauthorized;
use crate::http::response::Refused;
use crate::identity::auth::Identity;
use crate::util::lock;

/// Size limit of the credential cache, as the total bytes of the cached tokens. The cache exists because verifying a
/// signature costs more than the rest of a request.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// How long a token stays valid after the deletion time of its bound object, as in Kubernetes.
const DELETION_LEEWAY: Duration = Duration::from_secs(60);

/// A verified token or user certificate.
#[derive(Debug)]
pub(crate) struct Credential {
    pub(crate) identity: Identity,
    pub(super) uid: String,
    pub(super) extra: BTreeMap<String, Vec<String>>,
    pub(super) until: Option<Millis>,
    /// The bound objects. Deleting any of them revokes the credential.
    pub(super) bound: Vec<(Key, Uid)>,
    /// Public key of the CA that signed the token.
    pub(super) signer: Option<Vec<u8>>,
    /// A warning sent to the client with every response.
    pub(super) warning: Option<&'static str>,
}

impl From<Identity> for Credential {
    fn from(identity: Identity) -> Self {
        Self {
            identity,
            uid: String::new(),
            extra: BTreeMap::new(),
            until: None,
            bound: Vec::new(),
            signer: None,
            warning: None,
        }
    }
}

impl Credential {
    /// Kubernetes' `UserInfo`.
    pub(crate) fn user_info(&self) -> Value {
        let Identity { user, groups } = &self.identity;
        let uid = (!self.uid.is_empty()).then(|| ("uid", json!(self.uid)));
        let extra = (!self.extra.is_empty()).then(|| ("extra", json!(self.extra)));
        [("username", json!(user)), ("groups", json!(groups))]
            .into_iter()
            .chain(uid)
            .chain(extra)
            .collect()
    }

    /// Whether the credential has expired at `now`.
    pub(crate) fn has_expired(&self, now: Millis) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// The bound object whose deletion revoked the credential, if any.
    pub(super) fn revoked_by(&self, state: &State, now: Millis) -> Option<&Key> {
        let lives = |object: &Object, uid: &Uid| {
            let meta = object.meta();
            meta.uid == *uid
                && meta.deletion.is_none_or(|deletion| now < deletion.due.after(DELETION_LEEWAY))
        };
        let gone = self
            .bound
            .iter()
            .find(|(key, uid)| !state.get(key).is_some_and(|object| lives(object, uid)));
        gone.map(|(key, _)| key)
    }

    /// Rejects an expired or revoked credential.
    pub(crate) fn check(&self, state: &State, now: Millis) -> Result<(), Refused> {
        let why = match self.revoked_by(state, now) {
            _ if self.has_expired(now) => "the credential has expired".to_owned(),
            Some(key) => format!("the credential was revoked: {key} was deleted"),
            None => return Ok(()),
        };
        Err(unauthorized(&format!("User {:?}: {why}", self.identity.user)))
    }
}

/// Cache of verified credentials, by token or by user record name. Each entry has the version of the signing keys or
/// record that it was verified against. The `usize` is the total length of the cache keys.
#[derive(Default)]
pub(super) struct CredentialCache(Mutex<(HashMap<Box<str>, Versioned>, usize)>);

type Versioned = (u64, Arc<Credential>);

impl CredentialCache {
    pub(super) fn get(&self, key: &str, version: u64) -> Option<Arc<Credential>> {
        let known = lock(&self.0);
        let (of, found) = known.0.get(key)?;
        (*of == version).then(|| Arc::clone(found))
    }

    pub(super) fn insert(
        &self,
        key: &str,
        version: u64,
        credential: Credential,
    ) -> Arc<Credential> {
        let mut known = lock(&self.0);
        if known.1 > CACHE_BYTES_MAX {
            *known = Default::default();
        }
        let credential = Arc::new(credential);
        known.0.insert(key.into(), (version, Arc::clone(&credential)));
        known.1 += key.len();
        credential
    }
}
