//! Warnings and errors about a Compose file, each with the key path that it refers to.

use std::cell::RefCell;
use std::fmt;

/// The key path of a value in a Compose file, such as `services.web.ports`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyPath(Vec<String>);

impl KeyPath {
    /// This path extended by `key`.
    pub(super) fn at(&self, key: &str) -> Self {
        let mut keys = self.0.clone();
        keys.push(key.to_owned());
        Self(keys)
    }

    /// Its keys, outermost first.
    pub(super) fn keys(&self) -> Vec<&str> {
        self.0.iter().map(String::as_str).collect()
    }
}

impl fmt::Display for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("."))
    }
}

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    /// The file cannot be converted.
    Error,
    /// The manifests ignore the setting or behave differently.
    Warning,
}

/// One warning or error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Diagnostic {
    /// The key path of the value that the diagnostic refers to.
    pub spot: KeyPath,
    /// Whether this is a warning or an error.
    pub severity: Severity,
    /// The message.
    pub text: String,
}

/// Collects the diagnostics of one conversion, which continues after an error so that all are reported.
#[derive(Debug, Default)]
pub(super) struct Diagnostics(RefCell<Vec<Diagnostic>>);

impl Diagnostics {
    /// Adds an error: the file cannot be converted.
    pub(super) fn error(&self, spot: &KeyPath, text: impl Into<String>) {
        self.add(spot, Severity::Error, text.into());
    }

    /// Adds a warning: the manifests will behave differently from the file.
    pub(super) fn warn(&self, spot: &KeyPath, text: impl Into<String>) {
        self.add(spot, Severity::Warning, text.into());
    }

    fn add(&self, spot: &KeyPath, severity: Severity, text: String) {
        let spot = spot.clone();
        let remark = Diagnostic { spot, severity, text };
        let mut all = self.0.borrow_mut();
        if !all.contains(&remark) {
            all.push(remark);
        }
    }

    /// All diagnostics, in the order in which they were added.
    pub(super) fn into_list(self) -> Vec<Diagnostic> {
        self.0.into_inner()
    }
}

/// Finds a key path in block-style YAML. Returns the 1-based line and the number of keys that matched. Keys inside flow
/// mappings (`{…}`) are not found; the line of the enclosing key is returned instead.
pub(super) fn line_of(text: &str, spot: &KeyPath) -> (usize, usize) {
    let lines: Vec<&str> = text.lines().collect();
    let indent = |line: &str| line.len() - line.trim_start().len();
    let is_blank = |line: &str| line.trim().is_empty() || line.trim_start().starts_with('#');
    let (mut from, mut outer, mut found, mut depth) = (0, None, 1, 0);
    for key in &spot.0 {
        let mut block =
            lines.iter().enumerate().skip(from).filter(|(_, line)| !is_blank(line)).peekable();
        let level = block.peek().map_or(0, |(_, line)| indent(line));
        if outer.is_some_and(|outer| level <= outer) {
            break;
        }
        let inside = block.take_while(|(_, line)| indent(line) >= level);
        let mut level_lines = inside.filter(|(_, line)| indent(line) == level);
        let Some((at, _)) = level_lines.find(|(_, line)| begins_with_key(line.trim_start(), key))
        else {
            break;
        };
        (from, outer, found, depth) = (at + 1, Some(level), at + 1, depth + 1);
    }
    (found, depth)
}

fn begins_with_key(line: &str, key: &str) -> bool {
    let bare = line.trim_start_matches(['"', '\'']);
    let rest = bare.strip_prefix(key);
    let rest = rest.map(|rest| rest.trim_start_matches(['"', '\'']));
    rest.is_some_and(|rest| rest.trim_start().starts_with(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_by_their_line() {
        let text = "\
# web: a comment
services:
  db:
    image: db   # image
    environment:
      web: 1

  web:
    image: web
    ports:
    - 80:80
    'build': {context: .}
volumes:
  web:
";
        let cases = [
            ("services", (2, 1)),
            ("services web", (8, 2)),
            ("services web ports", (10, 3)),
            ("services web build context", (12, 3)),
            ("services db ports", (3, 2)),
            ("volumes web", (14, 2)),
            ("networks", (1, 0)),
        ];
        for (keys, expected) in cases {
            let spot = keys.split(' ').fold(KeyPath::default(), |at, key| at.at(key));
            assert_eq!(line_of(text, &spot), expected, "{spot}");
        }
    }
}
