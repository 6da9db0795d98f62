//! Leader loop that signs with the CA's key: certificates for approved CertificateSigningRequests, and tokens for
//! Secrets of type `kubernetes.io/service-account-token`. It also deletes expired requests and user records.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skiff_api::json::annotation;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::{Draft, State, Write};
use skiff_objects::Secret;
use skiff_store::Store;
use skiff_store::watch::{Interest, WatchHub};

use super::signing;
use crate::identity::authn::account::{self, Claims};
use crate::identity::authn::jwt::Jwt;
use crate::identity::authn::users;
use crate::identity::pki::{Authorities, Pki};
use crate::leader::{BATCH, RESYNC};
use crate::util::{now, secret_text, stamper};

const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// Runs the issuer until the future is dropped.
pub(crate) async fn run(store: Store, hub: WatchHub, pki: Arc<Pki>) {
    let mut ca_changes = pki.watch_authorities();
    loop {
        let authorities = Arc::clone(&ca_changes.borrow_and_update());
        tokio::select! {
        _ = follow(&store, &hub, &authorities) => {}
        Ok(()) = ca_changes.changed() => {}
        () = tokio::time::sleep(RESYNC) => {}
        }
    }
}

/// Reconciles all CertificateSigningRequests and token Secrets, then each one that changes, until a watch ends.
async fn follow(store: &Store, hub: &WatchHub, authorities: &Authorities) -> Option<()> {
    let state = store.state();
    let watch = |kind| hub.watch(Interest::Kind(kind), state.revision()).ok();
    let mut requests = watch(Kind::CertificateSigningRequest)?;
    let mut secrets = watch(Kind::Secret)?;
    let mut accounts = watch(Kind::ServiceAccount)?;
    let all =
        state.list(Kind::CertificateSigningRequest, None).chain(state.list(Kind::Secret, None));
    let mut writes = reconcile(all, &state, authorities);
    // Delete outdated user records only if this server has applied the latest CA rotation step. Otherwise it would
    // delete the records of certificates from a CA that it does not know yet.
    if crate::identity::ca_rotation::CaRotation::read(&state)
        .is_none_or(|told| told.step <= authorities.step())
    {
        writes.extend(users::sweep(&state, &authorities.hashes(), now()));
    }
    drop(state);
    loop {
        for some in writes.chunks(BATCH) {
            drop(crate::leader::propose(store, some.to_vec()).await);
        }
        let change = tokio::select! {
        change = requests.next() => change?,
        change = secrets.next() => change?,
        change = accounts.next() => change?,
        };
        let (state, key) = (store.state(), change.key());
        writes = match key.kind {
            Kind::ServiceAccount => {
                reconcile(state.list(Kind::Secret, Some(&key.namespace)), &state, authorities)
            }
            _ => reconcile(state.get(key).into_iter(), &state, authorities),
        };
    }
}

fn reconcile<'a>(
    objects: impl Iterator<Item = &'a Object>,
    state: &State,
    authorities: &Authorities,
) -> Vec<Write> {
    let mut stamper = stamper();
    let writes = objects.filter_map(|object| match object.kind() {
        Kind::Secret => token_secret(object, state, authorities, stamper.at()),
        _ => signing::reconcile(object, authorities.signing(), &mut stamper),
    });
    writes.collect()
}

/// Fills a Secret with a token that is valid as long as the Secret exists. Deletes the Secret if its ServiceAccount was
/// deleted.
fn token_secret(
    secret: &Object,
    state: &State,
    authorities: &Authorities,
    now: Millis,
) -> Option<Write> {
    #[derive(serde::Deserialize)]
    struct Typed<'a> {
        r#type: &'a str,
    }
    let typed: Typed<'_> = serde_json::from_slice(secret.body()).ok()?;
    if typed.r#type != "kubernetes.io/service-account-token" {
        return None;
    }
    let (mut draft, namespace) = (Draft::of(secret), &secret.key().namespace);
    let name = annotation(&draft.value, ACCOUNT_NAME);
    let account = state.get(&Key::new(Kind::ServiceAccount, namespace, name));
    let uid = annotation(&draft.value, ACCOUNT_UID);
    if !uid.is_empty() && account.is_none_or(|account| account.meta().uid.as_str() != uid) {
        return Some(Write::remove(secret));
    }
    // Skip objects that are being deleted: a new token would be revoked at once and reissued in an endless loop.
    let is_live = |object: &Object| object.meta().deletion.is_none();
    let account = account.filter(|account| is_live(secret) && is_live(account))?;
    let is_valid = |token: &String| {
        let verified = Jwt::parse(token).and_then(|jwt| account::verify(&jwt, authorities).ok());
        verified.is_some_and(|credential| credential.check(state, now).is_ok())
    };
    let kept = secret_text(&draft.value, "token").filter(is_valid);
    let claims =
        Claims { account, bound: Some(secret), audiences: &[account::ISSUER], until: None };
    let token = kept.or_else(|| claims.sign(authorities.signing(), state, now))?;
    let ours =
        [("token", token), ("ca.crt", authorities.bundle()), ("namespace", namespace.to_string())];
    let ours = ours.map(|(key, text)| (key, json!(STANDARD.encode(text))));
    let data = Secret::of(&draft.value)
        .data()
        .entries()
        .map(|(key, value)| (key, value.clone()))
        .chain(ours)
        .collect();
    draft.annotate(ACCOUNT_UID, Some(account.meta().uid.as_str()));
    draft.with("data", data).write()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_token_is_made_for_what_is_being_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let authorities = Pki::open(dir.path(), &Default::default()).unwrap().authorities();
        for deleted in ["", "Secret", "ServiceAccount"] {
            let [secret, account] = [Kind::Secret, Kind::ServiceAccount].map(|kind| {
                let since = (kind.info().name == deleted).then_some("2020-01-01T00:00:00Z");
                let value = json!({"type": "kubernetes.io/service-account-token", "metadata": {"name": "a",
                    "namespace": "d", "uid": "u", "annotations": {ACCOUNT_NAME: "a"}, "deletionTimestamp": since}});
                Object::new(kind, value, None).unwrap()
            });
            let state = State::restore(Default::default(), [secret.clone(), account]);
            let write = token_secret(&secret, &state, &authorities, now());
            assert_eq!(write.is_some(), deleted.is_empty(), "{deleted}");
        }
    }
}
