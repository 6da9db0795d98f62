//! `as=Table` responses: the columns that `kubectl get` prints. The engine's `kinds` module defines the columns of each
//! kind.

use serde_json::{Value, json};
use skiff_api::json::name;
use skiff_api::{Millis, Object, Resource};
use skiff_engine::kinds::{age_since, cells, headings};
use skiff_objects::Scale;

use super::encode::serialize;
use crate::http::negotiate::{Include, MetaVersion};

/// Appends the column definitions of a kind.
pub(super) fn write_columns(of: &Resource, out: &mut Vec<u8>) {
    let headings = headings(of).into_iter().map(|heading| {
        json!({
            "name": heading.name,
            "type": heading.of,
            "format": heading.format,
            "description": heading.description,
            "priority": heading.priority,
        })
    });
    serialize(&headings.collect::<Vec<_>>(), out);
}

/// Appends the cells of an object, one for each column.
pub(super) fn write_cells(of: &Resource, object: &Object, now: Millis, out: &mut Vec<u8>) {
    serialize(&cells(of, &of.internal().read(object), now), out);
}

/// The table of a Scale.
pub(super) fn of_scale(scale: &Scale, version: MetaVersion, include: Include) -> Value {
    let columns = [
        ("Name", "string", "name"),
        ("Desired", "integer", ""),
        ("Available", "integer", ""),
        ("Age", "string", ""),
    ];
    let columns = columns.map(|(name, of, format)| {
        json!({"name": name, "type": of, "format": format, "description": "", "priority": 0})
    });
    let object = match include {
        Include::None => Value::Null,
        Include::Metadata => {
            json!({"apiVersion": version.api_version(), "kind": "PartialObjectMetadata",
            "metadata": scale.metadata()})
        }
        Include::Object => scale.clone().into(),
    };
    let cells = json!([
        name(scale),
        scale.spec().replicas(),
        scale.status().replicas(),
        age_since(scale.metadata().creation_timestamp_json(), crate::util::now())
    ]);
    json!({"apiVersion": version.api_version(), "kind": "Table", "columnDefinitions": columns,
        "metadata": {"resourceVersion": scale.metadata().resource_version_json()},
        "rows": [{"cells": cells, "object": object}]})
}
