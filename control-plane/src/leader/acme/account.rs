//! The cluster's ACME account. It is created once and stored in a Secret in `kube-system` with the fields `key` (PKCS
//! #8), `account` (its URL) and `terms` (directory and contact).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use instant_acme::{Account, NewAccount};
use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_engine::{Draft, Stamper, State, Write};
use skiff_store::Store;

use super::failure::OrderError;
use super::settings::{NAMESPACE, Settings};
use super::transport::builder;
use crate::util::{secret_bytes, secret_text};

const NAME: &str = "skiff-acme-account";

/// Content of the account Secret.
struct SavedAccount {
    directory: String,
    contact: String,
    url: String,
    key: Vec<u8>,
}

/// Directory URL of the saved account, which identifies the ACME server last ordered from.
pub(super) fn directory(state: &State) -> Option<String> {
    Some(saved(state)?.directory)
}

/// Opens the saved account if it belongs to the configured ACME server; otherwise registers a new one.
pub(super) async fn open(store: &Store, settings: &Settings) -> Result<Account, OrderError> {
    let saved = saved(&store.state()).filter(|saved| saved.directory == settings.directory);
    let Some(SavedAccount { contact, url, key, .. }) = saved else {
        return create(store, settings).await;
    };
    let directory = settings.directory.clone();
    let opened = builder(settings)?.from_parts(url, key.as_slice().into(), directory);
    let account = opened.await?;
    if contact == settings.contact.as_deref().unwrap_or_default() {
        return Ok(account);
    }
    // Prefer updating the account to creating one: an external account binding may be single-use.
    let updated = account.update_contacts(settings.contact.as_deref().as_slice()).await;
    match updated.map_err(OrderError::from) {
        Ok(()) => save(store, settings, account, &key).await,
        Err(OrderError::Rejected(_)) => create(store, settings).await,
        Err(why) => Err(why),
    }
}

/// Registers a new account and saves it.
pub(super) async fn create(store: &Store, settings: &Settings) -> Result<Account, OrderError> {
    let contact = settings.contact.as_deref();
    let wanted = NewAccount {
        contact: contact.as_slice(),
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let binding = settings.external_account(&store.state())?;
    let created = builder(settings)?.create(&wanted, settings.directory.clone(), binding.as_ref());
    let (account, credentials) = created.await?;
    let key = credentials.private_key().secret_pkcs8_der();
    save(store, settings, account, key).await
}

fn secret() -> Key {
    Key::new(Kind::Secret, NAMESPACE, NAME)
}

fn saved(state: &State) -> Option<SavedAccount> {
    let secret = state.get(&secret())?.to_value();
    let text = |name| secret_text(&secret, name);
    let terms = text("terms")?;
    let (directory, contact) = terms.split_once(' ')?;
    Some(SavedAccount {
        directory: directory.to_owned(),
        contact: contact.to_owned(),
        url: text("account")?,
        key: secret_bytes(&secret, "key")?,
    })
}

async fn save(
    store: &Store,
    settings: &Settings,
    account: Account,
    key: &[u8],
) -> Result<Account, OrderError> {
    let contact = settings.contact.as_deref().unwrap_or_default();
    let terms = format!("{} {contact}", settings.directory);
    let data = json!({"terms": STANDARD.encode(terms), "key": STANDARD.encode(key),
        "account": STANDARD.encode(account.id())});
    let is_saved = super::write(store, |state, stamper| Some(put(state, &data, stamper))).await;
    is_saved.then_some(account).ok_or(OrderError::NotStored)
}

fn put(state: &State, data: &Value, stamper: &mut Stamper) -> Write {
    let Some(known) = state.get(&secret()) else {
        let draft = Draft::new(Kind::Secret, NAMESPACE, NAME, stamper);
        let draft = draft.with("type", "Opaque".into());
        return draft.with("data", data.clone()).create();
    };
    let draft = Draft::of(known).with("data", data.clone());
    Write::replace(known, draft.object())
}
