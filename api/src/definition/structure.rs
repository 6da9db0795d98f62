//! The schema of a custom resource: as it was written, for defaults and checks, and as types, for all that merges.

use std::collections::HashMap;

use regex::{Regex, RegexBuilder};
use serde_json::Value;

use crate::schema::{Schema, Type, of_openapi};

/// The size of a compiled pattern, in bytes, at most: much more than any that people write.
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// What objects of a version of a custom kind are made of.
#[derive(Debug)]
pub struct Structure {
    /// The version's `openAPIV3Schema`.
    pub schema: Value,
    types: Schema,
    patterns: HashMap<String, Regex>,
}

impl Structure {
    /// Reads an `openAPIV3Schema`.
    #[must_use]
    pub fn new(schema: Value) -> Self {
        let mut patterns = HashMap::new();
        collect(&schema, &mut patterns);
        Self {
            types: of_openapi(&schema),
            patterns,
            schema,
        }
    }

    /// The type of the objects.
    #[must_use]
    pub fn types(&self) -> Type<'_> {
        self.types.at(crate::schema::Id(0))
    }

    /// Whether a text matches a `pattern` of the schema. One that cannot be read was refused with the definition.
    #[must_use]
    pub fn matches(&self, pattern: &str, text: &str) -> bool {
        let pattern = self.patterns.get(pattern);
        pattern.is_none_or(|pattern| pattern.is_match(text))
    }
}

/// Reads a `pattern` of a schema.
///
/// # Errors
/// If it is no regular expression, or too large a one.
pub fn pattern(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text)
        .size_limit(PATTERN_BYTES_MAX)
        .build()
}

fn collect(schema: &Value, patterns: &mut HashMap<String, Regex>) {
    match schema {
        Value::Object(fields) => {
            if let Some(text) = fields.get("pattern").and_then(Value::as_str)
                && !patterns.contains_key(text)
                && let Ok(read) = pattern(text)
            {
                patterns.insert(text.to_owned(), read);
            }
            fields.values().for_each(|inner| collect(inner, patterns));
        }
        Value::Array(items) => items.iter().for_each(|inner| collect(inner, patterns)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
