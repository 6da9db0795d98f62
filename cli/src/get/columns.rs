//! `-o custom-columns=NAME:.metadata.name,…`: a table of fields, worded and formed as kubectl does it.

use serde_json::Value;

use crate::error::CliError;
use crate::table::Table;
use skiff_api::jsonpath::{Path, shown};

/// The columns of a table: headings and where their cells come from.
pub(super) struct CustomColumns(Vec<(String, Path)>);

impl CustomColumns {
    /// Reads `HEADING:PATH,…`.
    ///
    /// # Errors
    /// [`CliError::Usage`] for an entry without a path, or with one that is wrong.
    pub(super) fn parse(text: &str) -> Result<Self, CliError> {
        if text.is_empty() {
            let why = "custom-columns format specified but no custom columns given";
            return Err(CliError::Usage(why.into()));
        }
        let column = |entry: &str| match entry.split_once(':') {
            Some((heading, path)) => Ok((heading.to_owned(), Path::parse_relaxed(path)?)),
            None => Err(CliError::Usage(format!(
                "unexpected custom-columns spec: {entry}, expected <header>:<json-path-expr>"
            ))),
        };
        text.split(',')
            .map(column)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// The table of objects.
    pub(super) fn table(&self, objects: &[Value]) -> Table {
        let headings: Vec<&str> = self.0.iter().map(|(heading, _)| heading.as_str()).collect();
        let mut table = Table::new(&headings);
        for object in objects {
            let cell = |(_, path): &(String, Path)| {
                let found: Vec<String> = path.find(object).into_iter().map(go_text).collect();
                if found.is_empty() {
                    "<none>".to_owned()
                } else {
                    found.join(",")
                }
            };
            table.row(self.0.iter().map(cell).collect());
        }
        table
    }
}

/// A value as Go prints it: `map[a:b]`, `[a b]`.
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
