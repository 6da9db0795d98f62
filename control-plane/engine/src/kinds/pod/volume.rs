//! Validates pod volumes: a unique name, exactly one source, and that source's required fields.

use std::collections::BTreeSet;

use skiff_api::schema;

use crate::kinds::{metadata, volume_claim};
use crate::object::field::{At, Errors};
use crate::object::names;

use super::container::PULL_POLICIES;
use super::{files, resources};

pub(in crate::kinds) const HOST_PATH_TYPES: [&str; 8] = [
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
];

/// All Kubernetes volume sources, including those that Skiff cannot mount.
#[rustfmt::skip]
pub(super) const SOURCES: [&str; 30] = [
    "awsElasticBlockStore", "azureDisk", "azureFile", "cephfs", "cinder", "configMap", "csi",
    "downwardAPI", "emptyDir", "ephemeral", "fc", "flexVolume", "flocker", "gcePersistentDisk",
    "gitRepo", "glusterfs", "hostPath", "image", "iscsi", "nfs", "persistentVolumeClaim",
    "photonPersistentDisk", "portworxVolume", "projected", "quobyte", "rbd", "scaleIO", "secret",
    "storageos", "vsphereVolume",
];

/// Checks the volumes and returns their names.
pub(super) fn validate<'v>(volumes: &At<'_, 'v>, errors: &mut Errors) -> BTreeSet<&'v str> {
    let mut seen = BTreeSet::new();
    for volume in volumes.each() {
        let name = volume.field("name");
        if name.text().is_empty() {
            errors.required(&name, "");
        } else {
            errors.check(&name, names::dns_label);
            errors.unique(&name, &mut seen);
        }
        let mut sources = volume.entries().filter(|(key, _)| SOURCES.contains(key));
        match sources.next() {
            None => errors.required(&volume, "must specify a volume type"),
            Some((kind, _)) => source(kind, &volume.field(kind), errors),
        }
        for (kind, _) in sources {
            errors.forbidden(&volume.field(kind), "may not specify more than 1 volume type");
        }
    }
    seen
}

/// Validates a volume source of the type `kind`.
pub(in crate::kinds) fn source(kind: &str, at: &At<'_, '_>, errors: &mut Errors) {
    match kind {
        "hostPath" => {
            path(&at.field("path"), errors);
            errors.one_of(&at.field("type"), &HOST_PATH_TYPES);
        }
        "configMap" => files::keyed(at, "name", errors),
        "secret" => files::keyed(at, "secretName", errors),
        "emptyDir" if at.field("sizeLimit").exists() => {
            resources::amount("memory", &at.field("sizeLimit"), errors);
        }
        "downwardAPI" => files::fields(at, errors),
        "projected" => files::projected(at, errors),
        "csi" => {
            let (driver, secret) = (at.field("driver"), at.field("nodePublishSecretRef"));
            errors.check_required(&driver, |name| names::dns_subdomain(&name.to_ascii_lowercase()));
            errors.at_most_bytes(&driver, 63);
            if secret.exists() {
                errors.check_required(&secret.field("name"), names::dns_subdomain);
            }
        }
        "image" => {
            let (image, policy) = (at.field("reference"), at.field("pullPolicy"));
            errors.non_empty(&image);
            errors.one_of(&policy, &PULL_POLICIES);
        }
        "nfs" => crate::kinds::volume::validate_nfs(at, errors),
        "ephemeral" => {
            let claim = at.field("volumeClaimTemplate");
            metadata::validate_template(&claim.field("metadata"), errors);
            volume_claim::validate(&claim, errors);
        }
        "iscsi" => {
            required_fields(kind, at, errors);
            let (name, unit) = (at.field("iqn"), at.field("lun"));
            if !matches!(name.text().get(..3), Some("iqn" | "eui" | "naa")) {
                errors.invalid(&name, "must be valid format starting with iqn, eui, or naa");
            }
            if !matches!(unit.int(), None | Some(0..=255)) {
                errors.invalid(&unit, "must be between 0 and 255, inclusive");
            }
        }
        _ => required_fields(kind, at, errors),
    }
}

/// Requires the strings and lists that the schema of a volume source marks as required.
fn required_fields(kind: &str, source: &At<'_, '_>, errors: &mut Errors) {
    let of = schema::kubernetes("core.v1.Volume").map(|volume| volume.below(kind).1);
    for field in of.iter().flat_map(|of| of.fields()).filter(|field| field.is_required) {
        let at = source.field(&field.name);
        if at.text().is_empty() && at.len() == 0 && at.int().is_none() {
            errors.required(&at, "");
        }
    }
}

fn path(at: &At<'_, '_>, errors: &mut Errors) {
    errors.non_empty(at);
    no_backsteps(at, errors);
}

/// Rejects `..` segments, so that the path cannot escape its base directory.
pub(super) fn no_backsteps(at: &At<'_, '_>, errors: &mut Errors) {
    if at.text().split('/').any(|part| part == "..") {
        errors.invalid(at, "must not contain '..'");
    }
}

/// Requires a path that stays within its volume.
pub(super) fn relative_path(at: &At<'_, '_>, errors: &mut Errors) {
    if at.text().starts_with('/') {
        errors.invalid(at, "must be a relative path");
    }
    no_backsteps(at, errors);
}
