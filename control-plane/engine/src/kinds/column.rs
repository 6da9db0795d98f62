//! Table columns for `kubectl get`, and cell formatters shared by several kinds.

use serde_json::Value;
use skiff_api::{LabelSelector, Millis, json};
use skiff_objects::AnyObject as _;

use super::age;

/// A column definition, as sent in a `Table` response.
#[derive(Clone, Copy, Debug)]
pub struct Heading<'a> {
    /// The column name.
    pub name: &'a str,
    /// The OpenAPI type of the cells.
    pub of: &'a str,
    /// The OpenAPI format of the cells.
    pub format: &'a str,
    /// A description of the column.
    pub description: &'a str,
    /// Columns with a priority above 0 are only shown with `-o wide`.
    pub priority: i32,
}

/// A column of a built-in kind.
pub(crate) struct Column {
    pub(super) name: &'static str,
    pub(super) of: &'static str,
    /// Whether the column is only shown with `-o wide`.
    pub(super) is_wide: bool,
    pub(super) source: CellSource,
}

/// Where a column's cells come from.
pub(super) enum CellSource {
    /// The string at this JSON pointer.
    Text(&'static str),
    /// The integer at this JSON pointer.
    Int(&'static str),
    /// A function of the object and the current time.
    Computed(fn(&Value, Millis) -> Value),
}

impl Column {
    const fn new(name: &'static str, of: &'static str, source: CellSource) -> Self {
        Self { name, of, is_wide: false, source }
    }

    /// A string column.
    pub(super) const fn text(name: &'static str, cell: fn(&Value, Millis) -> Value) -> Self {
        Self::new(name, "string", CellSource::Computed(cell))
    }

    /// An integer column.
    pub(super) const fn number(name: &'static str, cell: fn(&Value, Millis) -> Value) -> Self {
        Self::new(name, "integer", CellSource::Computed(cell))
    }

    /// A column that shows the string at a JSON pointer.
    pub(super) const fn text_at(name: &'static str, pointer: &'static str) -> Self {
        Self::new(name, "string", CellSource::Text(pointer))
    }

    /// A column that shows the integer at a JSON pointer.
    pub(super) const fn number_at(name: &'static str, pointer: &'static str) -> Self {
        Self::new(name, "integer", CellSource::Int(pointer))
    }

    pub(super) fn cell(&self, object: &Value, now: Millis) -> Value {
        match self.source {
            CellSource::Text(pointer) => json::text(object, pointer).into(),
            CellSource::Int(pointer) => json::int(object, pointer).into(),
            CellSource::Computed(cell) => cell(object, now),
        }
    }

    pub(super) fn heading(&self) -> Heading<'_> {
        Heading {
            name: self.name,
            of: self.of,
            format: if self.name == "Name" { "name" } else { "" },
            description: "",
            priority: i32::from(self.is_wide),
        }
    }

    /// Shows this column only with `-o wide`.
    pub(super) const fn wide(self) -> Self {
        Self { is_wide: true, ..self }
    }
}

pub(super) const NAME: Column = Column::text("Name", |object, _| json::name(object).into());

pub(super) const AGE: Column = Column::text("Age", |object, now| {
    age::since(object.metadata().creation_timestamp_json(), now).into()
});

pub(super) const CREATED_AT: Column =
    Column::new("Created At", "date", CellSource::Text("/metadata/creationTimestamp"));

/// Maximum number of items listed in one cell. The rest are only counted.
const NAMED_MAX: usize = 3;

/// Returns the text, or `<none>` if it is empty.
pub(super) fn or_none(text: &str) -> &str {
    if text.is_empty() { "<none>" } else { text }
}

/// Joins the first [`NAMED_MAX`] items and appends how many were omitted. For an empty list, returns the placeholder
/// text `none`.
pub(super) fn some_of(mut all: Vec<String>, none: &str) -> String {
    let more = all.len().saturating_sub(NAMED_MAX);
    all.truncate(NAMED_MAX);
    match (all.is_empty(), more) {
        (true, _) => none.to_owned(),
        (false, 0) => all.join(","),
        (false, more) => format!("{} + {more} more...", all.join(",")),
    }
}

/// Formats a label selector as kubectl does.
pub(super) fn selector(value: &Value) -> String {
    let selector = LabelSelector::from_json(value);
    let text = selector.map_or_else(|_| "<error>".to_owned(), |found| found.to_string());
    or_none(&text).to_owned()
}
