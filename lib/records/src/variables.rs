//! The variables that a project has in the cluster, and where a release has used variables.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skiff_api::{Key, Kind};

use crate::release;

/// The label of the Secret with a project's variables. Its value is that of the project's label.
pub const LABEL: &str = "compose.skiff.io/values-of";
/// That Secret's annotation with the last [`Change`] of each variable, also of a removed one.
pub const CHANGES: &str = "compose.skiff.io/changes";
/// The annotation of a release's Secret or ConfigMap with the [`Part`]s of each entry that has a variable.
pub const PARTS: &str = "compose.skiff.io/parts";

/// The key of a project's Secret.
#[must_use]
pub fn key(namespace: &str, project: &str) -> Key {
    let record = release::key(Kind::Secret, namespace, project);
    Key::new(Kind::Secret, namespace, &record.name.replacen(release::PREFIX, "variables.", 1))
}

/// When a variable was set or removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Change {
    /// In RFC 3339.
    pub time: String,
    /// The number of the last release that had begun then, or 0.
    pub after_release: u32,
}

/// A part of a text. With the text, its parts give the unexpanded form; alone, they show no value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Part {
    /// So many bytes that were written as they are.
    Literal(usize),
    /// The value of the named variable, or its default, which may have variables too.
    Variable(String, Vec<Part>),
}

/// The value of [`PARTS`].
pub type PartsByEntry = BTreeMap<String, Vec<Part>>;

/// The text with other values for some of its variables, and its new parts. `None` if the parts do not fit the text.
#[must_use]
pub fn expand(
    mut text: &str,
    parts: &[Part],
    values: &BTreeMap<String, String>,
) -> Option<(String, Vec<Part>)> {
    let expanded = expand_start(&mut text, parts, values)?;
    text.is_empty().then_some(expanded)
}

fn expand_start(
    rest: &mut &str,
    parts: &[Part],
    values: &BTreeMap<String, String>,
) -> Option<(String, Vec<Part>)> {
    let (mut text, mut expanded) = (String::new(), Vec::new());
    for part in parts {
        match part {
            Part::Literal(bytes) => {
                let (literal, after) = rest.split_at_checked(*bytes)?;
                text.push_str(literal);
                *rest = after;
                expanded.push(part.clone());
            }
            Part::Variable(name, inner) => {
                let former = expand_start(rest, inner, values)?;
                let given = |value: &String| (value.clone(), vec![Part::Literal(value.len())]);
                let (value, inner) = values.get(name).map_or(former, given);
                text.push_str(&value);
                expanded.push(Part::Variable(name.clone(), inner));
            }
        }
    }
    Some((text, expanded))
}

/// The names of the variables in these parts.
#[must_use]
pub fn names(parts: &[Part]) -> Vec<&str> {
    let mut found = Vec::new();
    for part in parts {
        if let Part::Variable(name, inner) = part {
            found.push(name.as_str());
            found.extend(names(inner));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_variable_is_replaced() {
        let parts: Vec<Part> =
            serde_json::from_str(r#"[["URL", [8, ["WORD", [2]], 3]], 1]"#).unwrap();
        assert_eq!(names(&parts), ["URL", "WORD"]);
        for (text, name, expected) in [
            ("pg://pg:pg@pg/", "WORD", Some("pg://pg:né@pg/")),
            ("pg://pg:pg@pg/", "URL", Some("né/")),
            ("pg://pg:pg@pg/", "OTHER", Some("pg://pg:pg@pg/")),
            ("edited by hand, and longer", "WORD", None),
            ("shorter", "WORD", None),
        ] {
            let values = BTreeMap::from([(name.to_owned(), "né".to_owned())]);
            let expanded = expand(text, &parts, &values);
            assert_eq!(expanded.as_ref().map(|(text, _)| &**text), expected);
            let again = expanded.as_ref().and_then(|(text, parts)| expand(text, parts, &values));
            assert_eq!(again, expanded);
        }
    }
}
