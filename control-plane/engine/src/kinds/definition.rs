//! CustomResourceDefinitions: defaults, validation and status. A kind is served as soon as its definition is stored.

mod conversion;
mod keywords;
mod schema;

use serde_json::{Value, json};
use skiff_api::definition::Definition;
use skiff_api::json::{at, items, text, texts};
use skiff_api::jsonpath::Path;
use skiff_api::{Kind, Object};

use super::column::{Column, NAME};
use super::custom::rules;
use super::{PLAIN, Rules};
use crate::object::edit::{child, entry, fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;
use crate::state::State;

/// Finalizer that keeps a definition until all its custom resources are deleted.
pub(crate) const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";

const APPROVED: &str = "api-approved.kubernetes.io";

pub(super) static RULES: Rules = Rules {
    default,
    first_status: |definition| Some(first_status(definition)),
    keep: |before, definition| {
        if has_cleanup_finalizer(before) && !at(before, "/metadata/deletionTimestamp").is_null() {
            add_cleanup_finalizer(definition);
        }
    },
    validate,
    validate_update,
    validate_among,
    validate_status,
    warn: |definition, found| {
        let spec = definition.field("spec");
        for version in spec.field("versions").each() {
            for column in version.field("additionalPrinterColumns").each() {
                if let Err(why) = Path::parse_untrusted(column.field("jsonPath").text()) {
                    found.add(&column, &format!("the column will be empty: {why}"));
                }
            }
            keywords::warn(&version.field("schema").field("openAPIV3Schema"), found);
        }
    },
    counts_generations: true,
    columns: &[
        NAME,
        Column { of: "date", ..Column::text_at("Created At", "/metadata/creationTimestamp") },
    ],
    ..PLAIN
};

fn default(definition: &mut Value) {
    keywords::prune_all(definition);
    let kind = text(definition, "/spec/names/kind").to_owned();
    conversion::default(definition);
    let spec = entry(definition, "spec");
    let names = child(spec, "names");
    fill(names, "singular", kind.to_ascii_lowercase());
    fill(names, "listKind", format!("{kind}List"));
    if !at(definition, "/status/conditions").is_null() {
        let (names, stored) = accepted(definition);
        let status = entry(definition, "status");
        status.insert("acceptedNames".into(), names);
        status.insert("storedVersions".into(), stored);
    }
}

fn has_cleanup_finalizer(definition: &Value) -> bool {
    texts(definition, "/metadata/finalizers").any(|finalizer| finalizer == CLEANUP)
}

/// Adds the [`CLEANUP`] finalizer if it is missing.
fn add_cleanup_finalizer(definition: &mut Value) {
    if has_cleanup_finalizer(definition) {
        return;
    }
    let mut finalizers = items(definition, "/metadata/finalizers").to_vec();
    finalizers.push(CLEANUP.into());
    entry(definition, "metadata").insert("finalizers".into(), finalizers.into());
}

/// Computes `status.acceptedNames` and `status.storedVersions`.
fn accepted(definition: &Value) -> (Value, Value) {
    let before = items(definition, "/status/storedVersions");
    let was_stored = |name: &Value| before.contains(name);
    let stored = items(definition, "/spec/versions")
        .iter()
        .filter(|version| at(version, "/storage") == true || was_stored(at(version, "/name")))
        .map(|version| at(version, "/name").clone());
    (at(definition, "/spec/names").clone(), stored.collect())
}

fn first_status(definition: &Value) -> Value {
    let condition = |of: &str, reason: &str, message: &str| {
        json!({"type": of, "status": "True", "reason": reason, "message": message,
            "lastTransitionTime": at(definition, "/metadata/creationTimestamp")})
    };
    let mut fresh = definition.clone();
    map(&mut fresh).remove("status");
    let (names, stored) = accepted(&fresh);
    json!({
        "acceptedNames": names,
        "storedVersions": stored,
        "conditions": [
            condition("NamesAccepted", "NoConflicts", "no conflicts found"),
            condition("Established", "InitialNamesAccepted", "the initial names have been accepted"),
        ],
    })
}

fn validate(definition: &At<'_, '_>, errors: &mut Errors) {
    let spec = definition.field("spec");
    let (group, words) = (spec.field("group"), spec.field("names"));
    let meta = definition.field("metadata");
    let name = meta.field("name");
    if name.text() != format!("{}.{}", words.field("plural").text(), group.text()) {
        errors.invalid(&name, "must be spec.names.plural+\".\"+spec.group");
    }
    check_group(definition, &group, errors);
    for field in ["plural", "singular", "kind", "listKind"] {
        let word = words.field(field);
        if word.text().is_empty() {
            errors.required(&word, "");
            continue;
        }
        // Only `kind` and `listKind` may contain upper-case letters.
        let plain = match field {
            "kind" | "listKind" => word.text().to_ascii_lowercase(),
            _ => word.text().to_owned(),
        };
        errors.problems(&word, word.text(), &names::dns_1035_label(&plain));
    }
    for short in words.field("shortNames").each() {
        errors.check(&short, names::dns_1035_label);
    }
    for category in words.field("categories").each() {
        errors.check(&category, names::dns_1035_label);
    }
    if words.field("listKind").text() == words.field("kind").text() {
        errors.invalid(&words.field("listKind"), "kind and listKind may not be the same");
    }
    rules::check_definition(definition, errors);
    let scope = spec.field("scope");
    match scope.text() {
        "" => errors.required(&scope, ""),
        "Cluster" | "Namespaced" => {}
        _ => errors.not_supported(&scope, &["Cluster", "Namespaced"]),
    }
    if spec.field("preserveUnknownFields").is_true() {
        let why = "must be false: to keep unknown fields, use x-kubernetes-preserve-unknown-fields in the schema";
        errors.invalid(&spec.field("preserveUnknownFields"), why);
    }
    versions(&spec, errors);
}

fn check_group(definition: &At<'_, '_>, group: &At<'_, '_>, errors: &mut Errors) {
    let text = group.text();
    if text.is_empty() {
        return errors.required(group, "");
    }
    errors.problems(group, text, &names::dns_subdomain(text));
    if !text.contains('.') {
        errors.invalid(group, "should be a domain with at least one dot");
    }
    let is_protected = [".k8s.io", ".kubernetes.io"].iter().any(|end| text.ends_with(end));
    let meta = definition.field("metadata");
    let annotations = meta.field("annotations");
    let approved = annotations.key(APPROVED);
    if is_protected && approved.text().is_empty() {
        let why = "protected groups must have approval annotation \"api-approved.kubernetes.io\", see \
                   https://github.com/kubernetes/enhancements/pull/1111";
        errors.required(&approved, why);
    } else if is_protected
        && !approved.text().starts_with("unapproved")
        && !approved.text().contains("://")
    {
        errors.invalid(&approved, "must be a URL, or a reason that starts with \"unapproved\"");
    }
}

fn versions(spec: &At<'_, '_>, errors: &mut Errors) {
    let all = spec.field("versions");
    if all.len() == 0 {
        return errors.required(&all, "");
    }
    let mut seen = Vec::new();
    for version in all.each() {
        let name = version.field("name");
        errors.check(&name, names::dns_1035_label);
        if seen.contains(&name.text()) {
            errors.invalid(&all, "must contain unique version names");
        }
        seen.push(name.text());
        let schema = version.field("schema");
        let (schema, parts) = (schema.field("openAPIV3Schema"), version.field("subresources"));
        schema::validate(&schema, parts.field("status").exists(), errors);
        version
            .field("additionalPrinterColumns")
            .each()
            .for_each(|printed| column(&printed, errors));
        scale(&parts.field("scale"), errors);
        selectable(&version.field("selectableFields"), &schema, errors);
        let warning = version.field("deprecationWarning");
        if warning.exists() && !version.field("deprecated").is_true() {
            errors.invalid(&warning, "can only be set for deprecated versions");
        }
    }
    let is_storage = |version: &At<'_, '_>| version.field("storage").is_true();
    if all.each().filter(is_storage).count() != 1 {
        errors.invalid(&all, "must have exactly one version marked as storage version");
    }
}

fn scale(paths: &At<'_, '_>, errors: &mut Errors) {
    /// Maximum number of segments in a replica count's JSON path. Each segment adds a nesting level to the object when
    /// it is scaled.
    const DEPTH_MAX: usize = 32;
    for (name, part) in [("specReplicasPath", "spec"), ("statusReplicasPath", "status")] {
        let path = paths.field(name);
        let fits = path.text().starts_with(&format!(".{part}."))
            && path.text().split('.').count() <= DEPTH_MAX;
        if paths.exists() && !fits {
            errors.invalid(&path, &format!("should be a json path under .{part}"));
        }
    }
    let selector = paths.field("labelSelectorPath");
    if !selector.text().is_empty()
        && !selector.text().starts_with(".spec.")
        && !selector.text().starts_with(".status.")
    {
        errors.invalid(&selector, "should be a json path under either .spec or .status");
    }
}

fn column(column: &At<'_, '_>, errors: &mut Errors) {
    errors.non_empty(&column.field("name"));
    errors.one_of(&column.field("type"), &["boolean", "date", "integer", "number", "string"]);
    let formats = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
    errors.one_of_if_set(&column.field("format"), &formats);
    let path = column.field("jsonPath");
    if !path.text().starts_with('.') {
        errors.invalid(&path, "must be a simple json path starting with .");
    }
}

fn selectable(fields: &At<'_, '_>, schema: &At<'_, '_>, errors: &mut Errors) {
    /// As in Kubernetes.
    const FIELDS_MAX: usize = 8;
    if fields.len() > FIELDS_MAX {
        errors.too_many(fields, FIELDS_MAX);
    }
    let mut seen = std::collections::BTreeSet::new();
    for field in fields.each() {
        let path = field.field("jsonPath");
        errors.unique(&path, &mut seen);
        let found = schema.value().and_then(|schema| rules::resolve_path(schema, path.text()));
        let why = match found.map(|(_, schema)| text(schema, "/type")) {
            _ if path.text().contains('[') => "is an invalid path: array notation is not allowed",
            _ if path.text().starts_with(".metadata.") => "must not point to fields in metadata",
            None => "is an invalid path: does not refer to a valid field",
            Some("string" | "boolean" | "integer") => continue,
            Some(_) => "must point to a field of type string, boolean or integer",
        };
        errors.invalid(&path, why);
    }
}

/// Requires every version in which objects may be stored to be in `spec.versions` of `new`.
fn stored_versions(status: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    for stored in status.field("storedVersions").each() {
        if !new
            .field("spec")
            .field("versions")
            .each()
            .any(|version| version.field("name").text() == stored.text())
        {
            let why = "must appear in spec.versions: rewrite the objects, then remove it from status.storedVersions";
            errors.invalid(&stored, why);
        }
    }
}

fn validate_status(definition: &At<'_, '_>, errors: &mut Errors) {
    let status = definition.field("status");
    stored_versions(&status, definition, errors);
    let stored = status.field("storedVersions");
    for version in definition.field("spec").field("versions").each() {
        let name = version.field("name").text();
        if version.field("storage").is_true()
            && !stored.each().any(|stored_version| stored_version.text() == name)
        {
            errors.invalid(&stored, &format!("must have the storage version {name}"));
        }
    }
}

fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    stored_versions(&old.field("status"), new, errors);
    let (old, new) = (old.field("spec"), new.field("spec"));
    errors.immutable(&old, &new, &["group", "scope"]);
    errors.immutable(&old.field("names"), &new.field("names"), &["plural", "kind"]);
}

/// Rejects invalid conversion settings, and a new definition whose kind or plural is already used in its group.
fn validate_among(state: &State, old: Option<&Object>, new: &At<'_, '_>, errors: &mut Errors) {
    let spec = new.field("spec");
    let (group, names) = (spec.field("group"), spec.field("names"));
    let (kind, plural) = (names.field("kind"), names.field("plural"));
    conversion::validate(old, &spec, errors);
    if old.is_some() {
        return;
    }
    let own = new.field("metadata").field("name").text();
    let others = state.list(Kind::CustomResourceDefinition, None);
    let others = others
        .filter(|other| &*other.key().name != own)
        .filter_map(|other| other.definition().map(|other: &Definition| other.kind));
    for other in Kind::all().chain(others).map(Kind::info) {
        if other.group != group.text() {
            continue;
        }
        if other.name == kind.text() {
            errors.invalid(&kind, &format!("{:?} is already in use", kind.text()));
        }
        if other.plural == plural.text() {
            errors.invalid(&plural, &format!("{:?} is already in use", plural.text()));
        }
    }
}

#[cfg(test)]
mod tests;
