//! `as=Table` responses: the columns that `kubectl get` prints. The engine's `kinds` module defines the columns of each
//! kind.

use serde_json::json;
use skiff_api::{Millis, Object, Resource};
use skiff_engine::kinds::{cells, headings};

use super::encode::serialize;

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
