//! PersistentVolumes: defaults, validation and table columns. Sources that Skiff cannot mount cause a warning.

use serde_json::{Value, json};
use skiff_api::json::{annotation, texts};
use skiff_api::volume::replicated::{DRIVER, RECORD, Record, image};
use skiff_api::volume::{self, BACKUP_EVERY, BACKUP_TO, DOCKER};
use skiff_api::{LabelSelector, Object, quantity};
use skiff_objects::{AnyObject as _, PersistentVolume};

use super::column::{AGE, Column, NAME};
use super::warnings::Warnings;
use super::{PLAIN, Rules, pod};
use crate::State;
use crate::object::edit::{entry, fill};
use crate::object::field::{At, Errors};
use crate::object::names;
use crate::policy::replicated;
use crate::policy::volume::{UNSUPPORTED_SOURCES, VOLUME_PROTECTION, protect, unsupported};

pub(super) const POLICIES: [&str; 2] = ["Delete", "Retain"];
const SOURCES: [&str; 4] = ["csi", "hostPath", "local", "nfs"];
/// The access modes with kubectl's abbreviations.
const MODES: [(&str, &str); 4] = [
    ("ReadWriteOnce", "RWO"),
    ("ReadOnlyMany", "ROX"),
    ("ReadWriteMany", "RWX"),
    ("ReadWriteOncePod", "RWOP"),
];

pub(super) const STATUS: Column = Column::text("Status", |object, _| {
    let object = PersistentVolume::of(object);
    match object.metadata().deletion_timestamp_text() {
        "" => object.status().phase().into(),
        _ => "Terminating".into(),
    }
});
pub(super) const CLASS: Column = Column::text_at("StorageClass", "/spec/storageClassName");
pub(super) const ATTRIBUTES_CLASS: Column = Column::text("VolumeAttributesClass", |object, _| {
    object.pointer("/spec/volumeAttributesClassName").cloned().unwrap_or_else(|| "<unset>".into())
});
pub(super) const MODE: Column = Column::text_at("VolumeMode", "/spec/volumeMode").wide();

pub(super) static RULES: Rules = Rules {
    default,
    derive: |old, volume| {
        if old.is_none() {
            protect(volume, VOLUME_PROTECTION);
            replicated::mark_unconfirmed(volume);
        }
    },
    // An older record in a manifest could make a stale copy the primary.
    keep: |old, volume| {
        if let Some(record) = Record::of(old) {
            replicated::store(volume, &record);
        }
    },
    validate_among: validate_record,
    first_status: |_| Some(json!({"phase": "Pending"})),
    validate,
    validate_update,
    warn,
    columns: &[
        NAME,
        Column::text_at("Capacity", "/spec/capacity/storage"),
        Column::text("Access Modes", |pv, _| modes(pv, "/spec/accessModes")),
        Column::text_at("Reclaim Policy", "/spec/persistentVolumeReclaimPolicy"),
        STATUS,
        Column::text("Claim", |pv, _| {
            let claim = volume::claim_ref(pv).map(|key| format!("{}/{}", key.namespace, key.name));
            claim.unwrap_or_default().into()
        }),
        CLASS,
        ATTRIBUTES_CLASS,
        Column::text_at("Reason", "/status/reason"),
        AGE,
        MODE,
    ],
    ..PLAIN
};

/// The cell for a list of access modes.
pub(super) fn modes(object: &Value, list: &str) -> Value {
    let found = MODES.iter().filter(|(mode, _)| texts(object, list).any(|text| text == *mode));
    found.map(|(_, short)| *short).collect::<Vec<_>>().join(",").into()
}

fn default(volume: &mut Value) {
    let spec = entry(volume, "spec");
    fill(spec, "persistentVolumeReclaimPolicy", "Retain");
    fill(spec, "volumeMode", "Filesystem");
    pod::default_volume_source(spec);
}

/// Validates the fields common to claims and volumes: access modes, volume mode and size.
pub(super) fn validate_terms(spec: &At<'_, '_>, size: &At<'_, '_>, errors: &mut Errors) {
    let modes = spec.field("accessModes");
    if modes.len() == 0 {
        errors.required(&modes, "at least 1 access mode is required");
    }
    for mode in modes.each() {
        errors.one_of(&mode, &MODES.map(|(mode, _)| mode));
        if mode.text() == "ReadWriteOncePod" && modes.len() > 1 {
            errors.forbidden(&modes, "may not use ReadWriteOncePod with other access modes");
        }
    }
    errors.one_of_if_set(&spec.field("volumeMode"), &["Filesystem"]);
    errors.check_unless_empty(&spec.field("storageClassName"), names::dns_subdomain);
    if !size.exists() {
        errors.required(size, "");
    } else if !quantity::units(size.text()).is_ok_and(|bytes| bytes > 0) {
        errors.invalid(size, "must be greater than zero");
    }
}

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let spec = object.field("spec");
    validate_terms(&spec, &spec.field("capacity").key("storage"), errors);
    let policy = spec.field("persistentVolumeReclaimPolicy");
    errors.one_of(&policy, &["Delete", "Recycle", "Retain"]);
    let is_managed = object.value().and_then(crate::policy::volume::managed_location).is_some();
    let mut sources =
        SOURCES.into_iter().chain(UNSUPPORTED_SOURCES).filter(|name| spec.field(name).exists());
    match sources.next() {
        None => errors
            .required(&spec, "must specify a supported volume type: csi, hostPath, local or nfs"),
        Some("nfs") => validate_nfs(&spec.field("nfs"), errors),
        Some("csi") => {
            let csi = spec.field("csi");
            match csi.field("driver").text() {
                DOCKER => errors.check(&csi.field("volumeHandle"), names::config_key),
                _ => {
                    pod::validate_volume_source("csi", &csi, errors);
                    errors.non_empty(&csi.field("volumeHandle"));
                }
            }
        }
        Some(source) if UNSUPPORTED_SOURCES.contains(&source) => {
            pod::validate_volume_source(source, &spec.field(source), errors)
        }
        Some("local") if is_managed => {}
        Some(source) => validate_path(&spec.field(source).field("path"), errors),
    }
    for source in sources {
        errors.forbidden(&spec.field(source), "may not specify more than 1 volume type");
    }
    errors.one_of_if_set(&spec.field("hostPath").field("type"), &pod::HOST_PATH_TYPES);
    if spec.field("capacity").len() > 1 {
        errors.invalid(&spec.field("capacity"), "may only contain storage");
    }
    validate_affinity(&spec, errors);
    validate_schedule(
        &object.field("metadata").field("annotations"),
        is_managed || object.value().and_then(image).is_some(),
        errors,
    );
}

/// Checks that exactly the replicated volumes have a record, that no client changes it, and that no two share an image.
fn validate_record(state: &State, old: Option<&Object>, at: &At<'_, '_>, errors: &mut Errors) {
    let Some(volume) = at.value() else { return };
    let volume = PersistentVolume::of(volume);
    let is_ours = volume.spec().csi().driver() == DRIVER;
    let record = image(volume).and(Record::of(volume));
    let why = match old {
        Some(old) if Record::of(&old.to_value()) != Record::of(volume) => {
            "only Skiff changes this annotation"
        }
        Some(_) => return,
        None if !is_ours && annotation(volume, RECORD).is_empty() => return,
        None if record.is_none() => {
            "only Skiff provisions replicated volumes; create a claim of the class replicated"
        }
        None if replicated::volumes(state).any(|(_, other, _)| {
            image(&other) == image(volume) && other.metadata().name() != volume.metadata().name()
        }) =>
        {
            "another PersistentVolume has the same volumeHandle"
        }
        None => return,
    };
    errors.forbidden(&at.field("metadata").field("annotations").key(RECORD), why);
}

pub(super) fn validate_nfs(nfs: &At<'_, '_>, errors: &mut Errors) {
    errors.non_empty(&nfs.field("server"));
    validate_path(&nfs.field("path"), errors);
}

fn validate_path(path: &At<'_, '_>, errors: &mut Errors) {
    if !path.text().starts_with('/') || path.text().split('/').any(|part| part == "..") {
        errors.invalid(path, "must be an absolute path without '..'");
    }
}

fn validate_affinity(spec: &At<'_, '_>, errors: &mut Errors) {
    let affinity = spec.field("nodeAffinity");
    let required = affinity.field("required");
    let terms = required.field("nodeSelectorTerms");
    if terms.len() == 0 && (affinity.exists() || spec.field("local").exists()) {
        errors.required(&terms, "must select the nodes that can access the volume");
    }
    for term in terms.each() {
        pod::node_selector_term(&term, errors);
        // Volumes are matched to nodes with label selectors, which cannot compare numbers.
        if let Some(Err(why)) = term.value().map(LabelSelector::from_json) {
            errors.invalid(&term, &why.0);
        }
    }
}

fn validate_schedule(annotations: &At<'_, '_>, is_managed: bool, errors: &mut Errors) {
    let (every, to) = (annotations.key(BACKUP_EVERY), annotations.key(BACKUP_TO));
    if !every.exists() && !to.exists() {
        return;
    }
    if !is_managed {
        errors
            .forbidden(&every, "backups are only supported for local volumes provisioned by Skiff");
    }
    if !every.exists() {
        errors.required(&every, "");
    }
    if !["node/", "s3://"].iter().any(|start| to.text().starts_with(start)) {
        errors.invalid(&to, "must be node/NAME or s3://BUCKET/KEY");
    }
}

fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let is_bound = old.field("status").field("phase").text() == "Bound";
    let (old, new) = (old.field("spec"), new.field("spec"));
    let sources = SOURCES.into_iter().chain(UNSUPPORTED_SOURCES);
    for name in sources.chain(["nodeAffinity"]) {
        if old.field(name).exists() && old.field(name).value() != new.field(name).value() {
            errors.forbidden(&new.field(name), "field is immutable after creation");
        }
    }
    if is_bound && old.field("claimRef").value() != new.field("claimRef").value() {
        errors.forbidden(&new.field("claimRef"), "field is immutable while the volume is bound");
    }
}

fn warn(volume: &At<'_, '_>, found: &mut Warnings) {
    let spec = volume.field("spec");
    if let Some(why) = volume.value().and_then(|volume| unsupported(PersistentVolume::of(volume))) {
        return found.add(&spec, &why);
    }
    let policy = spec.field("persistentVolumeReclaimPolicy");
    if policy.text() == "Recycle" {
        found.add(
            &policy,
            "Recycle acts as Retain: a released volume keeps its data and is not bound again",
        );
    }
    found.ignored(&spec, &["volumeAttributesClassName"]);
    found.ignored(&spec.field("local"), &["fsType"]);
    let csi = spec.field("csi");
    for (name, _) in
        csi.entries().filter(|(name, _)| *name == "fsType" || name.ends_with("SecretRef"))
    {
        found.ignored(&csi, &[name]);
    }
    if !spec.field("nfs").exists() {
        found.ignored(&spec, &["mountOptions"]);
    }
}
