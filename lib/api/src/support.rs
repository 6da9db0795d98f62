//! Skiff's level of support for each field of a pod spec. One table drives the server's warnings, the agent's
//! rejections and `docs/pods.md`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use serde_json::Value;

/// The support table. Its header describes the format.
const TABLE: &str = include_str!("support/pod.txt");

/// A field that is set in a pod spec but that Skiff does not support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmet {
    /// The field path, such as `spec.containers[0].stdinOnce`.
    pub path: String,
    /// What Skiff does instead.
    pub says: &'static str,
    /// Whether nodes refuse to run the pod because of this field. If false, the field is ignored.
    pub is_refused: bool,
}

/// Formats the field as a warning.
impl fmt::Display for Unmet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, says, .. } = self;
        let end = if self.is_refused { ", the pod will not start" } else { "" };
        write!(f, "{path}: {says}{end}")
    }
}

/// The unsupported fields that are set in a pod spec. `place` is the path of the spec within its object.
#[must_use]
pub fn unmet(spec: &Value, place: &str) -> Vec<Unmet> {
    /// The rows for ignored or refused fields, which are the only ones that need a warning.
    static ROWS: LazyLock<Rows> = LazyLock::new(|| {
        let mut rows = rows();
        rows.retain(|_, row| {
            matches!(row.verdict, SupportLevel::Ignored(_) | SupportLevel::Refused(_))
        });
        rows
    });
    let mut found = Vec::new();
    for (steps, row) in ROWS.iter() {
        let (SupportLevel::Ignored(harmless) | SupportLevel::Refused(harmless)) = &row.verdict
        else {
            continue;
        };
        let mut note = |at: &SpecPath<'_>, value: &Value| {
            if is_set(value, harmless) {
                found.push(Unmet {
                    path: at.to_string(),
                    says: row.says,
                    is_refused: matches!(row.verdict, SupportLevel::Refused(_)),
                });
            }
        };
        visit(&SpecPath::Root(place), spec, steps, &mut note);
    }
    found
}

/// The level of support for a field.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SupportLevel {
    Honoured,
    Limited,
    /// The field has no effect. Holds the values that are equivalent to leaving it unset.
    Ignored(Vec<&'static str>),
    /// The pod does not start. Holds the values that are equivalent to leaving the field unset.
    Refused(Vec<&'static str>),
    /// The field's subfields have the same support levels as the subfields of the field at the given path.
    As(&'static str),
}

/// The table's entry for one field.
#[derive(Clone, Debug)]
struct Row {
    verdict: SupportLevel,
    says: &'static str,
}

/// A line of the table, which covers one field or several sibling fields.
struct Line {
    /// The path of the field, or of the parent if `fields` is not empty.
    path: &'static str,
    fields: Vec<&'static str>,
    row: Row,
}

/// The rows, keyed by path segments. A map key is written in brackets.
type Rows = BTreeMap<Vec<&'static str>, Row>;

fn line(text: &'static str) -> Option<Line> {
    let mut columns = text.splitn(3, " | ");
    let (place, verdict, says) = (columns.next()?, columns.next()?, columns.next()?);
    let (path, fields) = match place.split_once(" {") {
        Some((path, fields)) => (path, fields.strip_suffix('}')?.split(", ").collect()),
        None => (place, Vec::new()),
    };
    let (verdict, harmless) = verdict.split_once(" unless ").unwrap_or((verdict, ""));
    let harmless = harmless.split(", ").filter(|word| !word.is_empty());
    let verdict = match verdict {
        "honoured" => SupportLevel::Honoured,
        "limited" => SupportLevel::Limited,
        "ignored" => SupportLevel::Ignored(harmless.collect()),
        "refused" => SupportLevel::Refused(harmless.collect()),
        other => SupportLevel::As(other.strip_prefix("as ")?),
    };
    let row = Row { verdict, says };
    Some(Line { path, fields, row })
}

/// Expands the table to one row per field, resolving `as` references. A test checks that every line parses.
fn rows() -> Rows {
    let mut rows = Rows::new();
    let steps = |path: &'static str| path.split('.').collect::<Vec<_>>();
    for Line { path, fields, row } in TABLE.lines().filter_map(line) {
        if fields.is_empty() {
            rows.insert(steps(path), row);
            continue;
        }
        for field in fields {
            rows.insert([steps(path), steps(field)].concat(), row.clone());
        }
    }
    // Resolve `as` references in table order, because a reference may point to rows that an earlier reference added.
    for Line { path, row, .. } in TABLE.lines().filter_map(line) {
        let SupportLevel::As(model) = row.verdict else {
            continue;
        };
        let (here, model) = (steps(path), steps(model));
        let below = rows.iter().filter_map(|(steps, row)| {
            let below = steps.strip_prefix(model.as_slice())?;
            (!below.is_empty()).then(|| ([&here, below].concat(), row.clone()))
        });
        for (steps, row) in below.collect::<Vec<_>>() {
            rows.entry(steps).or_insert(row);
        }
    }
    rows
}

/// A field path, kept as a linked list so that it is formatted only when a warning is needed.
enum SpecPath<'a> {
    Root(&'a str),
    Field(&'a SpecPath<'a>, &'a str),
    Item(&'a SpecPath<'a>, usize),
}

impl fmt::Display for SpecPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root(path) => f.write_str(path),
            Self::Field(above, key) if key.starts_with('[') => write!(f, "{above}{key}"),
            Self::Field(above, name) => write!(f, "{above}.{name}"),
            Self::Item(list, index) => write!(f, "{list}[{index}]"),
        }
    }
}

/// Calls `note` for every value at the path `steps`, descending into each item of any list on the way.
fn visit(
    at: &SpecPath<'_>,
    value: &Value,
    steps: &[&str],
    note: &mut dyn FnMut(&SpecPath<'_>, &Value),
) {
    match (steps, value) {
        ([], _) => note(at, value),
        (_, Value::Array(items)) => {
            for (index, item) in items.iter().enumerate() {
                visit(&SpecPath::Item(at, index), item, steps, note);
            }
        }
        ([name, rest @ ..], Value::Object(fields)) => {
            if let Some(value) = fields.get(name.trim_matches(['[', ']'])) {
                visit(&SpecPath::Field(at, name), value, rest, note);
            }
        }
        (_, Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) => {}
    }
}

/// Whether a field's value is neither empty nor one of the values listed in `harmless`.
fn is_set(value: &Value, harmless: &[&str]) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) if harmless.is_empty() => *flag,
        Value::Bool(flag) => !harmless.contains(&if *flag { "true" } else { "false" }),
        Value::Number(_) => true,
        Value::String(text) => !text.is_empty() && !harmless.contains(&text.as_str()),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}

#[cfg(test)]
mod tests;
