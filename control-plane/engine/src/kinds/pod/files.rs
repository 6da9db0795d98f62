//! Validates the volume sources whose files the node writes: `configMap`, `secret`, `downwardAPI` and `projected`.

use std::collections::BTreeSet;

use super::downward_api;
use super::volume::relative_path;
use crate::object::field::{At, Errors};

/// Validates a `configMap` or `secret` source. `reference` is the field that names the object.
pub(super) fn keyed(at: &At<'_, '_>, reference: &str, errors: &mut Errors) {
    errors.non_empty(&at.field(reference));
    mode(&at.field("defaultMode"), errors);
    for item in at.field("items").each() {
        errors.non_empty(&item.field("key"));
        file(&item, errors);
    }
}

/// Validates a `downwardAPI` source.
pub(super) fn fields(at: &At<'_, '_>, errors: &mut Errors) {
    mode(&at.field("defaultMode"), errors);
    for item in at.field("items").each() {
        file(&item, errors);
        let (field, resource) = (item.field("fieldRef"), item.field("resourceFieldRef"));
        match (field.exists(), resource.exists()) {
            (false, false) => {
                errors.required(&item, "one of fieldRef and resourceFieldRef is required")
            }
            (true, true) => {
                let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                errors.invalid(&item, detail);
            }
            (true, false) => downward_api::field(&field, &downward_api::VOLUME_PATHS, errors),
            (false, true) => {
                errors.non_empty(&resource.field("containerName"));
                downward_api::resource(&resource, errors);
            }
        }
    }
}

/// Validates a `projected` source.
pub(super) fn projected(at: &At<'_, '_>, errors: &mut Errors) {
    mode(&at.field("defaultMode"), errors);
    let mut paths = BTreeSet::new();
    for source in at.field("sources").each() {
        if source.len() > 1 {
            errors.forbidden(&source, "may not specify more than 1 volume type per source");
        }
        for (kind, _) in source.entries() {
            let projection = source.field(kind);
            match kind {
                "configMap" | "secret" => keyed(&projection, "name", errors),
                "downwardAPI" => fields(&projection, errors),
                "serviceAccountToken" => token(&projection, errors),
                _ => {}
            }
            for item in projection.field("items").each() {
                let path = item.field("path");
                if !paths.insert(path.text()) {
                    errors.invalid(&path, "conflicting duplicate paths");
                }
            }
        }
    }
}

fn token(at: &At<'_, '_>, errors: &mut Errors) {
    file(at, errors);
    let lifetime = at.field("expirationSeconds");
    if lifetime.int().is_some_and(|seconds| seconds < 600) {
        errors.invalid(&lifetime, "may not specify a duration less than 10 minutes");
    } else if lifetime.int() > Some(1 << 32) {
        errors.invalid(&lifetime, "may not specify a duration larger than 2^32 seconds");
    }
}

fn file(item: &At<'_, '_>, errors: &mut Errors) {
    let path = item.field("path");
    errors.non_empty(&path);
    relative_path(&path, errors);
    // Names such as `..data` are reserved for replacing a volume's files atomically.
    if path.text().starts_with("..") && !path.text().starts_with("../") {
        errors.invalid(&path, "must not start with '..'");
    }
    mode(&item.field("mode"), errors);
}

fn mode(at: &At<'_, '_>, errors: &mut Errors) {
    if at.int().is_some_and(|mode| !(0..=0o777).contains(&mode)) {
        errors.invalid(at, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}
