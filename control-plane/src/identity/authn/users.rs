//! Records of user certificates. A certificate's organization field names its record, a ConfigMap in `kube-system` that
//! holds the user's groups. The certificate is valid only while the record exists. No I/O.

use std::time::Duration;

use serde_json::json;
use skiff_api::identity::USER_RECORD;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::{Draft, Stamper, State, Write};
use skiff_objects::{ConfigMap, Parse as _};

use super::Credential;
use crate::identity::auth::Identity;
use crate::identity::pki::{ADMIN, Ca};

const NAMESPACE: &str = "kube-system";
const PREFIX: &str = "skiff-user-";
/// Maximum length of a user or group name, in bytes.
const NAME_MAX: usize = 512;

/// The name of the ConfigMap that records a user certificate; `None` if the certificate names no such record.
pub(super) fn record_of(shown: &Identity) -> Option<&str> {
    let name = shown.groups.first()?;
    name.starts_with(PREFIX).then_some(name)
}

/// Key of the record with this name.
pub(super) fn key(name: &str) -> Key {
    Key::new(Kind::ConfigMap, NAMESPACE, name)
}

/// Rejects a user or group name that is malformed or reserved for the cluster.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty()
        || name.len() > NAME_MAX
        || name.trim() != name
        || name.contains(char::is_control)
    {
        return Err(format!(
            "a name must have 1 to {NAME_MAX} bytes, no control characters and no leading or trailing spaces"
        ));
    }
    if name.starts_with("system:") || [ADMIN, &Identity::server().user].contains(&name) {
        return Err(format!("the name {name:?} is reserved for the cluster itself"));
    }
    Ok(())
}

/// Builds the record for a new certificate.
pub(crate) fn record(
    user: &str,
    groups: &[&str],
    life: Duration,
    ca: &Ca,
    stamper: &mut Stamper,
) -> Object {
    let data = json!({
        "user": user,
        "groups": groups.join("\n"),
        "expires": stamper.at().after(life).rfc3339(),
        "certifiedBy": ca.hash(),
    });
    let name = format!("{PREFIX}{}", stamper.uid());
    Draft::new(Kind::ConfigMap, NAMESPACE, &name, stamper)
        .with_meta("labels", json!({USER_RECORD: "true"}))
        .with("data", data)
        .with("immutable", true.into())
        .object()
}

/// Parses a record into a credential.
pub(super) fn read(record: &Object) -> Credential {
    let value = record.parse::<ConfigMap>();
    let groups = value.data().text("groups").lines();
    Credential {
        until: Some(Millis::parse(value.data().text("expires")).unwrap_or_default()),
        bound: vec![(record.key().clone(), record.meta().uid.clone())],
        ..Identity::authenticated(value.data().text("user"), groups).into()
    }
}

/// Returns writes that delete the records of certificates that have expired or were signed by a retired CA.
pub(crate) fn sweep(state: &State, trusted: &[String], now: Millis) -> Vec<Write> {
    let records = state
        .list(Kind::ConfigMap, Some(NAMESPACE))
        .filter(|config_map| config_map.key().name.starts_with(PREFIX));
    let is_over = |record: &&Object| {
        let value = record.parse::<ConfigMap>();
        read(record).has_expired(now)
            || !trusted.iter().any(|hash| hash == value.data().text("certifiedBy"))
    };
    records.filter(is_over).map(Write::remove).collect()
}
