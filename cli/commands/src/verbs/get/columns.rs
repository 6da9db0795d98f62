//! `-o custom-columns=NAME:.metadata.name,…`, with the same output and error messages as kubectl.

use serde_json::Value;

use crate::output::error::CliError;
use crate::output::table::Table;
use skiff_api::jsonpath::{Path, shown};

/// The columns of a table, as pairs of heading and JSONPath.
pub(super) struct CustomColumns(Vec<(String, Path)>);

impl CustomColumns {
    /// Parses `HEADING:PATH,…`.
    ///
    /// # Errors
    /// [`CliError::Usage`] if an entry's path is missing or invalid.
    pub(super) fn parse(text: &str) -> Result<Self, CliError> {
        if text.is_empty() {
            let why = "custom-columns format specified but no custom columns given";
            return Err(CliError::usage(why));
        }
        let column = |entry: &str| match entry.split_once(':') {
            Some((heading, path)) => Ok((heading.to_owned(), Path::parse_relaxed(path)?)),
            None => Err(CliError::Usage(format!(
                "unexpected custom-columns spec: {entry}, expected <header>:<json-path-expr>"
            ))),
        };
        text.split(',').map(column).collect::<Result<_, _>>().map(Self)
    }

    /// Builds a table with one row per object.
    pub(super) fn table(&self, objects: &[Value]) -> Table {
        let headings: Vec<&str> = self.0.iter().map(|(heading, _)| heading.as_str()).collect();
        let mut table = Table::new(&headings);
        for object in objects {
            let cell = |(_, path): &(String, Path)| {
                let found: Vec<String> = path.find(object).into_iter().map(go_text).collect();
                if found.is_empty() { "<none>".to_owned() } else { found.join(",") }
            };
            table.row(self.0.iter().map(cell).collect());
        }
        table
    }
}

/// Formats a value as Go does: `map[a:b]`, `[a b]`.
fn go_text(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(go_text).collect();
            format!("[{}]", items.join(" "))
        }
        Value::Object(map) => {
            let entry = |(key, value)| format!("{key}:{}", go_text(value));
            let entries: Vec<String> = map.iter().map(entry).collect();
            format!("map[{}]", entries.join(" "))
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => shown(value),
    }
}
