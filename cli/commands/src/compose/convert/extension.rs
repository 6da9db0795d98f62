//! The keys of `x-skiff`. `docs/x-skiff.schema.json` has the same ones, for editors.

use super::item::Fields;
use super::text;

pub(crate) const FIELD: &str = "x-skiff";

/// The keys at the top of a file.
pub(crate) const OF_PROJECT: [&str; 2] = ["namespace", "daily-points"];
pub(crate) const OF_SERVICE: [&str; 14] = [
    "host",
    "port",
    "https",
    "https-only",
    "redirect-from",
    "allow",
    "auth",
    "max-body",
    "response-timeout",
    "check",
    "schedule",
    "time-zone",
    "run-timeout",
    "disposable",
];
pub(crate) const OF_VOLUME: [&str; 2] = ["copies", "size"];

/// Consumes the `x-skiff` of a mapping, and refuses its unknown keys.
pub(super) fn take<'r>(outer: &mut Fields<'r>, known: &[&str]) -> Fields<'r> {
    let fields = outer.take_fields(FIELD);
    for (key, item) in fields.clone().into_items() {
        if !known.contains(&key.as_str()) {
            item.error(format!("x-skiff has only {} here", known.join(", ")));
        }
    }
    fields
}

/// Consumes the `x-skiff` at the top of a file, whose namespace the commands have read before. Returns whether the
/// project gets daily restore points.
pub(super) fn take_project(file: &mut Fields<'_>) -> bool {
    let mut fields = take(file, &OF_PROJECT);
    if let Some(item) = fields.take("namespace") {
        item.read("a name of lowercase letters, digits and inner dashes", text::namespace);
    }
    fields.take("daily-points").is_none_or(|item| item.is_on())
}
