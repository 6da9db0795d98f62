//! Requests a pod's ServiceAccount tokens and caches them until they are due for renewal.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use skiff_api::Millis;
use skiff_api::identity::ROOT_CA;
use skiff_util::Chain;

use super::{ActionError, PodServices};
use crate::pod::refs::{Data, RefKind, Refs};
use crate::pod::service_account::{self, TokenSpec};
use crate::pod::transient::FailureKind;
use crate::pod::{DesiredPod, Pods};

/// The cached tokens of the node's pods, by pod uid and token parameters.
#[derive(Default)]
pub struct Tokens(Mutex<BTreeMap<(Arc<str>, TokenSpec), Issued>>);

#[derive(Clone)]
struct Issued {
    text: String,
    at: Millis,
    /// The cluster's CAs when the token was issued. A token becomes invalid when the CA that signed it is retired.
    trust: Option<Data>,
}

impl Tokens {
    /// Drops the tokens of pods that no longer exist.
    pub(crate) fn retain(&self, pods: &Pods) {
        self.lock().retain(|(uid, _), _| pods.contains_key(uid));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(Arc<str>, TokenSpec), Issued>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PodServices {
    /// Adds a pod's tokens to `refs`, renewing those that are due. Keeps the old token if renewal fails.
    pub(super) async fn add_tokens(
        &self,
        pod: &DesiredPod,
        refs: &mut Refs,
    ) -> Result<(), ActionError> {
        for token_spec in service_account::wanted(pod) {
            let trust = refs.get(RefKind::ConfigMap, ROOT_CA).cloned();
            let key = (Arc::clone(&pod.pod.uid), token_spec.clone());
            let at = (self.clock)();
            let known = self.tokens.lock().get(&key).cloned();
            let issued = match known {
                Some(known) if known.trust == trust && !token_spec.is_due(known.at, at) => known,
                known => match self.servers.token(pod, &token_spec).await {
                    Ok(text) => Issued { at: issued_at(&text).unwrap_or(at), text, trust },
                    Err(error) => known.ok_or_else(|| {
                        let message = format!("failed to fetch token: {}", Chain(&error));
                        ActionError::failed(FailureKind::Volume, message)
                    })?,
                },
            };
            refs.tokens.insert(token_spec, issued.text.clone());
            self.tokens.lock().insert(key, issued);
        }
        Ok(())
    }
}

/// When a token was issued, by the server's clock. If that clock was wrong, the token is due for renewal at once.
fn issued_at(token: &str) -> Option<Millis> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    Some(Millis(claims.get("iat")?.as_i64()?.checked_mul(1000)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_dated_by_its_issuer() {
        let claims = URL_SAFE_NO_PAD.encode(r#"{"iat":7200}"#);
        assert_eq!(issued_at(&format!("header.{claims}.signature")), Some(Millis(7_200_000)));
        assert_eq!(issued_at("opaque"), None);
    }
}
