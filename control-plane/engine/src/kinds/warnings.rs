//! Warnings about fields that this version of Skiff accepts but ignores. Such fields are stored, and the response
//! carries a warning for each; they must never be ignored silently.

use serde_json::{Value, json};
use skiff_api::Kind;

use super::rules;
use crate::object::field::At;

/// The standard warning for an ignored field.
pub(super) const IGNORED_HERE: &str = "kept, but this version of Skiff does not act on it";

/// Maximum number of warnings in one response. Each is a header, and clients limit the total header size.
const WARNINGS_MAX: usize = 32;

/// The `Warning` header texts for an object, such as for each field that is accepted but ignored.
#[must_use]
pub fn warnings(kind: Kind, value: &Value) -> Vec<String> {
    let mut found = Warnings::default();
    (rules(kind).warn)(&At::root(value), &mut found);
    super::settings::warn(kind, &At::root(value), &mut found);
    for warning in kind.schema().size_warnings(value) {
        found.push(warning);
    }
    found.0
}

/// The warnings collected for one object.
#[derive(Default)]
pub(crate) struct Warnings(Vec<String>);

impl Warnings {
    /// Warns about each of the named fields that is set.
    pub(super) fn ignored(&mut self, at: &At<'_, '_>, names: &[&str]) {
        for name in names {
            if is_set(&at.field(name)) {
                self.add(&at.field(name), IGNORED_HERE);
            }
        }
    }

    pub(super) fn add(&mut self, at: &At<'_, '_>, what: &str) {
        self.push(format!("{at}: {what}"));
    }

    pub(super) fn push(&mut self, warning: String) {
        if self.0.len() < WARNINGS_MAX {
            self.0.push(warning);
        }
    }
}

/// Whether a field is present and is neither `false` nor an empty list.
fn is_set(at: &At<'_, '_>) -> bool {
    at.value().is_some_and(|value| *value != json!(false) && *value != json!([]))
}
