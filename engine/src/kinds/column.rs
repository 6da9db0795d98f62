//! The columns that `kubectl get` prints, and what several kinds print in them.

use serde_json::Value;
use skiff_api::{LabelSelector, Millis, json};

use super::age;

/// What the API says of a column.
#[derive(Clone, Copy, Debug)]
pub struct Heading<'a> {
    /// The heading itself.
    pub name: &'a str,
    /// The type of its cells, as OpenAPI names it.
    pub of: &'a str,
    /// The form of that type.
    pub format: &'a str,
    /// What is in it.
    pub description: &'a str,
    /// With more than 0, only `-o wide` shows it.
    pub priority: i32,
}

/// A column, and what an object has there.
pub(crate) struct Column {
    pub(super) name: &'static str,
    pub(super) of: &'static str,
    /// Whether only `-o wide` shows it.
    pub(super) is_wide: bool,
    /// The cell of an object at a time.
    pub(super) cell: fn(&Value, Millis) -> Value,
}

impl Column {
    /// A column of texts.
    pub(super) const fn text(name: &'static str, cell: fn(&Value, Millis) -> Value) -> Self {
        Self {
            name,
            of: "string",
            is_wide: false,
            cell,
        }
    }

    /// A column of numbers.
    pub(super) const fn number(name: &'static str, cell: fn(&Value, Millis) -> Value) -> Self {
        Self {
            of: "integer",
            ..Self::text(name, cell)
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

    /// The same, only for `-o wide`.
    pub(super) const fn wide(self) -> Self {
        Self {
            is_wide: true,
            ..self
        }
    }
}

pub(super) const NAME: Column = Column::text("Name", |object, _| json::name(object).into());

pub(super) const AGE: Column = Column::text("Age", |object, now| {
    age::since(json::at(object, "/metadata/creationTimestamp"), now).into()
});

/// Parts that are named in one cell; of the others only the number is told.
const NAMED_MAX: usize = 3;

/// The text, or what kubectl prints for none.
pub(super) fn or_none(text: &str) -> &str {
    if text.is_empty() { "<none>" } else { text }
}

/// The first few, and how many more there are.
pub(super) fn some_of(mut all: Vec<String>, none: &str) -> String {
    let more = all.len().saturating_sub(NAMED_MAX);
    all.truncate(NAMED_MAX);
    match (all.is_empty(), more) {
        (true, _) => none.to_owned(),
        (false, 0) => all.join(","),
        (false, more) => format!("{} + {more} more...", all.join(",")),
    }
}

/// A selector of labels as kubectl prints it.
pub(super) fn selector(value: &Value) -> String {
    let selector = LabelSelector::from_json(value);
    let text = selector.map_or_else(|_| "<error>".to_owned(), |found| found.to_string());
    or_none(&text).to_owned()
}
