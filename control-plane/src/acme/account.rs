//! The cluster's account with an authority: made once, and kept in a Secret of `kube-system`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_engine::{Draft, Stamper, State, Write};
use skiff_store::Store;

use super::order::Failure;
use super::session::{Session, make_key};
use super::settings::{NAMESPACE, Settings};
use crate::https::Https;

const NAME: &str = "skiff-acme-account";

/// Begins to talk to the authority, with the account that fits the settings; with a new one if there is
/// none.
pub(super) async fn open(store: &Store, settings: &Settings) -> Result<Session, Failure> {
    match known(&store.state(), &terms(settings)) {
        Some((key, account)) => {
            let https = Https::new(settings.roots.clone()).map_err(|_| Failure::Tls)?;
            Session::open(https, &settings.directory, &key, Some(account)).await
        }
        None => open_new(store, settings).await,
    }
}

/// Begins to talk to the authority with a new account.
pub(super) async fn open_new(store: &Store, settings: &Settings) -> Result<Session, Failure> {
    let https = Https::new(settings.roots.clone()).map_err(|_| Failure::Tls)?;
    let (directory, contact) = (&settings.directory, settings.contact.as_deref());
    let terms = terms(settings);
    let key = make_key()?;
    let mut session = Session::open(https, directory, &key, None).await?;
    let account = session.register(contact).await?;
    let data = json!({"terms": STANDARD.encode(&terms), "key": STANDARD.encode(&key),
        "account": STANDARD.encode(&account)});
    if !super::write(store, |state, stamper| Some(keep(state, &data, stamper))).await {
        return Err(Failure::NotStored);
    }
    Ok(session)
}

/// With another authority or another address, it is another account.
fn terms(settings: &Settings) -> String {
    let contact = settings.contact.as_deref().unwrap_or_default();
    format!("{} {contact}", settings.directory)
}

fn secret() -> Key {
    Key::new(Kind::Secret, NAMESPACE, NAME)
}

/// The account's key and address.
fn known(state: &State, terms: &str) -> Option<(Vec<u8>, String)> {
    let secret = state.get(&secret())?.to_value();
    let field = |name: &str| {
        STANDARD
            .decode(secret.get("data")?.get(name)?.as_str()?)
            .ok()
    };
    if field("terms")? != terms.as_bytes() {
        return None;
    }
    Some((field("key")?, String::from_utf8(field("account")?).ok()?))
}

fn keep(state: &State, data: &Value, stamper: &mut Stamper) -> Write {
    let Some(known) = state.get(&secret()) else {
        let draft = Draft::new(Kind::Secret, NAMESPACE, NAME, stamper);
        let draft = draft.with("type", "Opaque".into());
        return draft.with("data", data.clone()).create();
    };
    let draft = Draft::of(known).with("data", data.clone());
    Write::replace(known, draft.object())
}
