//! Finds where an interpolated text has its variables. For that, a project is read a second time, and each variable's value
//! is enclosed in marks with its name.

use skiff_records::variables::Part;

use super::variables::Lookup;
use crate::compose::diagnostic::KeyPath;

/// A name that no file and no shell can give a variable. Marks are written if it is set.
pub(crate) const MARKING: &str = "=";

/// Characters for private use: before the name, between the name and the value, and after the value.
const OPEN: char = '\u{e000}';
const VALUE: char = '\u{e001}';
const CLOSE: char = '\u{e002}';

/// Variables that are nested deeper are not recorded. JSON has a limit too.
const DEPTH_MAX: usize = 32;

/// The value of a variable, with marks if they are wanted.
pub(crate) fn enclose(name: &str, value: String, variables: Lookup<'_>) -> String {
    if variables(MARKING).is_some() { format!("{OPEN}{name}{VALUE}{value}{CLOSE}") } else { value }
}

/// Whether a field's text may end up in a Secret or a ConfigMap. In other fields, marks would make it invalid.
pub(super) fn may_have_marks(spot: &KeyPath) -> bool {
    matches!(
        spot.keys()[..],
        ["services", _, "environment" | "command" | "entrypoint", ..]
            | ["services", _, "pre_start", "environment" | "command", ..]
            | ["services", _, "healthcheck", "test"]
            | ["configs" | "secrets", _, "content"]
    )
}

/// The text without marks, and its parts. `None` if a value was split between words.
pub(crate) fn split(mut marked: &str) -> Option<(String, Vec<Part>)> {
    let mut text = String::new();
    let parts = until_close(&mut marked, &mut text, DEPTH_MAX)?;
    marked.is_empty().then_some((text, parts))
}

fn until_close(rest: &mut &str, text: &mut String, depth: usize) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    loop {
        let (literal, after) = rest.split_at(rest.find([OPEN, CLOSE]).unwrap_or(rest.len()));
        text.push_str(literal);
        parts.extend((!literal.is_empty()).then_some(Part::Literal(literal.len())));
        *rest = after;
        let Some(variable) = after.strip_prefix(OPEN) else {
            return Some(parts);
        };
        let (name, value) = variable.split_once(VALUE)?;
        *rest = value;
        let inner = until_close(rest, text, depth.checked_sub(1)?)?;
        *rest = rest.strip_prefix(CLOSE)?;
        parts.push(Part::Variable(name.to_owned(), inner));
    }
}
