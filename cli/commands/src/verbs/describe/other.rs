//! `skiff describe` for configuration, roles and quotas, and for any other kind: its fields under readable labels.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skiff_api::jsonpath::shown;
use skiff_objects::{ConfigMap, ResourceQuota, Role, Secret};

use super::sheet::{Sheet, joined};
use crate::json;

/// Maps whose keys are data, and are printed as they are.
const LITERAL_MAPS: [&str; 9] = [
    "labels",
    "annotations",
    "matchLabels",
    "nodeSelector",
    "parameters",
    "capacity",
    "requests",
    "limits",
    "volumeAttributes",
];
/// The most columns of a list that is shown as a table.
const COLUMNS_MAX: usize = 6;

pub(super) fn describe(object: &Value, sheet: &mut Sheet) {
    sheet.metadata(object);
    fields(object, &["apiVersion", "kind", "metadata"], 0, sheet);
}

pub(super) fn fields(map: &Value, skipped: &[&str], level: usize, sheet: &mut Sheet) {
    let is_scalar = |value: &Value| !value.is_object() && !value.is_array();
    for (name, value) in
        json::entries(map, "").filter(|(name, value)| !skipped.contains(name) && !value.is_null())
    {
        let (label, items) = (title(name), json::items(value, ""));
        let cells = || items.iter().flat_map(|item| json::entries(item, ""));
        let mut columns: Vec<_> =
            cells().map(|(name, _)| name).collect::<BTreeSet<_>>().into_iter().collect();
        columns.sort_by_key(|name| {
            (!["type", "kind", "name"].contains(name), *name != "status", *name == "message")
        });
        if is_scalar(value) {
            sheet.list(level, &label, shown(value).lines().map(str::to_owned).collect());
        } else if value.is_array() && !items.iter().any(Value::is_object) {
            sheet.list(level, &label, items.iter().map(shown).collect());
        } else if value
            .as_object()
            .is_some_and(|map| map.is_empty() || LITERAL_MAPS.contains(&name))
        {
            sheet.list(
                level,
                &label,
                json::entries(value, "")
                    .map(|(key, value)| format!("{key}={}", shown(value)))
                    .collect(),
            );
        } else if value.is_object() {
            sheet.heading(level, &label);
            fields(value, &[], level + 1, sheet);
        } else if columns.len() <= COLUMNS_MAX && cells().all(|(_, value)| is_scalar(value)) {
            let titles: Vec<_> = columns.iter().map(|name| title(name)).collect();
            let rows = items.iter().map(|item| {
                columns.iter().map(|name| item.get(name).map(shown).unwrap_or_default()).collect()
            });
            sheet.heading(level, &label);
            sheet.table(
                level + 1,
                &titles.iter().map(String::as_str).collect::<Vec<_>>(),
                rows.collect(),
            );
        } else {
            for (index, item) in items.iter().enumerate() {
                sheet.heading(level, &format!("{label} [{index}]"));
                fields(item, &[], level + 1, sheet);
            }
        }
    }
}

/// Describes a Secret. Prints only the size of each value, never the value.
pub(super) fn secret(object: &Secret, sheet: &mut Sheet) {
    sheet.metadata(object);
    sheet.field(0, "Type", object.type_());
    sheet.heading(0, "Data");
    for (key, value) in object.data().entries() {
        let length =
            STANDARD.decode(value.as_str().unwrap_or_default()).map_or(0, |data| data.len());
        sheet.field(1, key, &format!("{length} bytes"));
    }
}

pub(super) fn config_map(object: &ConfigMap, sheet: &mut Sheet) {
    sheet.metadata(object);
    sheet.heading(0, "Data");
    for (key, value) in object.data().entries() {
        sheet.list(1, key, shown(value).lines().map(str::to_owned).collect());
    }
    for (key, value) in object.binary_data().entries() {
        sheet.field(
            1,
            key,
            &format!("{} bytes", STANDARD.decode(shown(value)).map_or(0, |data| data.len())),
        );
    }
}

pub(super) fn role(object: &Role, sheet: &mut Sheet) {
    sheet.metadata(object);
    sheet.heading(0, "PolicyRule");
    let rows = object.rules().iter().flat_map(|rule| {
        let resources = rule.resources().iter().chain(rule.non_resource_urls().iter());
        resources.map(|resource| {
            std::iter::once(resource.to_owned())
                .chain(
                    ["/apiGroups", "/resourceNames", "/verbs"]
                        .map(|list| format!("[{}]", joined(rule, list, " "))),
                )
                .collect()
        })
    });
    sheet.table(1, &["Resource", "API Groups", "Resource Names", "Verbs"], rows.collect());
}

pub(super) fn quota(object: &ResourceQuota, sheet: &mut Sheet) {
    sheet.metadata(object);
    fields(object.spec(), &["hard"], 0, sheet);
    let used = |name: &str| object.status().used().text(name).to_owned();
    let rows = object
        .spec()
        .hard()
        .entries()
        .map(|(name, hard)| vec![name.to_owned(), used(name), shown(hard)]);
    sheet.table(0, &["Resource", "Used", "Hard"], rows.collect());
}

/// `scaleTargetRef` as `Scale Target Ref`. A key that is not a plain word stays as it is.
fn title(name: &str) -> String {
    if !name.chars().all(|character| character.is_ascii_alphanumeric()) {
        return name.to_owned();
    }
    let mut title = String::new();
    for character in name.chars() {
        if character.is_ascii_uppercase() && title.ends_with(|last: char| last.is_ascii_lowercase())
        {
            title.push(' ');
        }
        title.push(if title.is_empty() { character.to_ascii_uppercase() } else { character });
    }
    title
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_kind_gets_labels_lists_and_tables() {
        let object = serde_json::json!({"metadata": {"name": "a"}, "spec": {"maxReplicas": 3, "matchLabels": {"myApp": "x"}, "hosts": ["a", "b"]},
            "status": {"conditions": [{"message": "why", "status": "False", "type": "Ready"}]}});
        let mut sheet = Sheet::default();
        describe(&object, &mut sheet);
        let text = sheet.text().split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in [
            "Hosts: a b",
            "Match Labels: myApp=x",
            "Max Replicas: 3",
            "Type Status Message",
            "Ready False why",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }
}
