//! What an object asks for and this version does not do. Such fields are kept, and the answer
//! carries a warning for each: never silence.

use serde_json::{Value, json};
use skiff_api::Kind;

use super::rules;
use crate::admit::field::At;

/// What is said of most of them.
pub(super) const IGNORED_HERE: &str = "kept, but this version of Skiff does not act on it";

/// Warnings in one answer; each is a header, and clients bound the size of all headers.
const WARNINGS_MAX: usize = 32;

/// Names every field that is understood but not acted on, as `Warning:` headers say it.
#[must_use]
pub fn warnings(kind: Kind, value: &Value) -> Vec<String> {
    let mut found = Warnings::default();
    (rules(kind).warn)(&At::root(value), &mut found);
    for warning in kind.schema().size_warnings(value) {
        found.say(warning);
    }
    found.0
}

/// The warnings so far.
#[derive(Default)]
pub(crate) struct Warnings(Vec<String>);

impl Warnings {
    /// Names those of some fields that are set.
    pub(super) fn ignored(&mut self, at: &At<'_, '_>, names: &[&str]) {
        for name in names {
            if is_set(&at.field(name)) {
                self.add(&at.field(name), IGNORED_HERE);
            }
        }
    }

    pub(super) fn add(&mut self, at: &At<'_, '_>, what: &str) {
        self.say(format!("{at}: {what}"));
    }

    pub(super) fn say(&mut self, warning: String) {
        if self.0.len() < WARNINGS_MAX {
            self.0.push(warning);
        }
    }
}

/// Whether a field asks for anything.
fn is_set(at: &At<'_, '_>) -> bool {
    at.value()
        .is_some_and(|value| *value != json!(false) && *value != json!([]))
}
