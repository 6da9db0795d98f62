//! ConfigMaps: validation of keys, total size and immutability.

use skiff_objects::ConfigMap;

use super::column::{AGE, Column, NAME};
use super::data::{BYTES_MAX, decoded_len, validate_immutable};
use super::{PLAIN, Rules};
use crate::object::field::{At, Errors};
use crate::object::names;
use crate::policy::network::{CONFIG_NAMESPACE, floating};

pub(super) static RULES: Rules = Rules {
    validate,
    validate_update: |old, new, errors| {
        validate_immutable(old, new, &["data", "binaryData"], errors);
    },
    columns: &[
        NAME,
        Column::text("Data", |map, _| {
            let map = ConfigMap::of(map);
            (map.data().len() + map.binary_data().len()).into()
        }),
        AGE,
    ],
    ..PLAIN
};

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let (data, binary) = (object.field("data"), object.field("binaryData"));
    let mut bytes = 0;
    for (key, value) in data.entries() {
        errors.problems(&data.key(key), key, &names::config_key(key));
        if binary.field(key).exists() {
            errors.invalid_as(&data.key(key), key, "duplicate of key present in binaryData");
        }
        bytes += value.as_str().map_or(0, str::len);
    }
    for (key, value) in binary.entries() {
        errors.problems(&binary.key(key), key, &names::config_key(key));
        bytes += decoded_len(value.as_str().unwrap_or(""));
    }
    if bytes > BYTES_MAX {
        errors.too_long(object, BYTES_MAX);
    }
    validate_addresses(object, errors);
    crate::policy::backup::validate_schedule(object, errors);
}

/// Validates the ConfigMaps that hold the address pools and the virtual IP.
fn validate_addresses(object: &At<'_, '_>, errors: &mut Errors) {
    let (metadata, data) = (object.field("metadata"), object.field("data"));
    if metadata.field("namespace").text() != CONFIG_NAMESPACE {
        return;
    }
    let name = metadata.field("name").text();
    for (key, value) in data.entries() {
        if let Some(why) = floating::problem(name, key, value.as_str().unwrap_or("")) {
            errors.invalid(&data.key(key), &why);
        }
    }
}
