//! Secrets: validation of keys, total size, and the keys that each type requires.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skiff_objects::Secret;

use super::column::{AGE, Column, NAME};
use super::data::{BYTES_MAX, decoded_len, validate_immutable};
use super::{PLAIN, Rules};
use crate::object::edit::{entry, fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;

pub(super) static RULES: Rules = Rules {
    default,
    keep,
    validate,
    validate_update,
    columns: &[
        NAME,
        Column::text_at("Type", "/type"),
        Column::text("Data", |secret, _| Secret::of(secret).data().len().into()),
        AGE,
    ],
    selectable: &["type"],
    ..PLAIN
};

/// Defaults the type and merges `stringData` into `data`. `stringData` is never stored.
fn default(value: &mut Value) {
    let fields = map(value);
    fill(fields, "type", "Opaque");
    let Some(Value::Object(plain)) = fields.remove("stringData") else {
        return;
    };
    if plain.is_empty() {
        return;
    }
    let data = entry(value, "data");
    for (key, text) in plain {
        if let Some(text) = text.as_str() {
            data.insert(key, STANDARD.encode(text).into());
        }
    }
}

/// Keeps the stored type if an update omits it.
fn keep(before: &Value, value: &mut Value) {
    if let Some(kept) = before.get("type") {
        fill(map(value), "type", kept.clone());
    }
}

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let data = object.field("data");
    let mut bytes = 0;
    for (key, value) in data.entries() {
        errors.problems(&data.key(key), key, &names::config_key(key));
        bytes += decoded_len(value.as_str().unwrap_or(""));
    }
    if bytes > BYTES_MAX {
        errors.too_long(&data, BYTES_MAX);
    }
    validate_type(object, &data, errors);
    crate::policy::backup::validate_password(object, errors);
}

fn validate_type(object: &At<'_, '_>, data: &At<'_, '_>, errors: &mut Errors) {
    let mut require = |keys: &[&str]| {
        for key in keys.iter().filter(|key| !data.field(key).exists()) {
            errors.required(&data.key(key), "");
        }
    };
    match object.field("type").text() {
        "kubernetes.io/tls" => require(&["tls.crt", "tls.key"]),
        "kubernetes.io/ssh-auth" => errors.non_empty(&data.key("ssh-privatekey")),
        "kubernetes.io/dockerconfigjson" => docker_config(data, ".dockerconfigjson", errors),
        "kubernetes.io/dockercfg" => docker_config(data, ".dockercfg", errors),
        "kubernetes.io/basic-auth"
            if !data.field("username").exists() && !data.field("password").exists() =>
        {
            require(&["username", "password"]);
        }
        "kubernetes.io/service-account-token" => {
            const NAME: &str = "kubernetes.io/service-account.name";
            errors.non_empty(&object.field("metadata").field("annotations").key(NAME));
        }
        _ => {}
    }
}

fn docker_config(data: &At<'_, '_>, key: &str, errors: &mut Errors) {
    let at = data.key(key);
    if !at.exists() {
        errors.required(&at, "");
        return;
    }
    let config = STANDARD.decode(at.text()).ok();
    let parsed = config.as_deref().map(serde_json::from_slice::<serde::de::IgnoredAny>);
    if let Some(Err(err)) = parsed {
        errors.invalid_as(&at, "<secret contents redacted>", &err.to_string());
    } else if config.is_some_and(|bytes| !bytes.trim_ascii().starts_with(b"{")) {
        errors.invalid_as(&at, "<secret contents redacted>", "must be a JSON object");
    }
}

fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    errors.immutable(old, new, &["type"]);
    validate_immutable(old, new, &["data"], errors);
}
