//! Formats tables like kubectl: each column as wide as its widest cell, with three spaces between columns.

use serde_json::Value;
use skiff_objects::AnyObject as _;

use crate::json;

/// Spaces between two columns.
const GAP: usize = 3;

/// Which columns of a server-side table to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Columns {
    /// Only columns with priority 0.
    Usual,
    /// All columns (`-o wide`).
    Wide,
}

/// A table of headings and rows.
#[derive(Clone, Debug, Default)]
pub struct Table {
    headings: Vec<String>,
    rows: Vec<Vec<String>>,
}

/// Additions to a server-side table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extra<'a> {
    /// Whether to add a NAMESPACE column at the start.
    pub namespace: bool,
    /// Prefix for each name, such as `deployment.apps/`.
    pub prefix: &'a str,
    /// Whether to add a LABELS column at the end.
    pub labels: bool,
}

impl Table {
    /// Creates an empty table with the given headings.
    pub fn new(headings: &[&str]) -> Self {
        Self { headings: headings.iter().map(|text| (*text).to_owned()).collect(), rows: vec![] }
    }

    /// Adds a row.
    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// Whether the table has no rows.
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Converts a `meta.k8s.io/v1` `Table` from the server.
    pub(crate) fn from_server(table: &Value, columns: Columns, extra: &Extra) -> Self {
        let definitions = json::items(table, "/columnDefinitions");
        let shown: Vec<bool> = definitions
            .iter()
            .map(|column| columns == Columns::Wide || json::int(column, "/priority") == 0)
            .collect();
        let pick = |cells: Vec<String>| -> Vec<String> {
            let cells = cells.into_iter().zip(&shown);
            cells.filter_map(|(cell, shown)| shown.then_some(cell)).collect()
        };
        let name_at = definitions.iter().position(|column| json::text(column, "/format") == "name");
        let heading = |column| json::text(column, "/name").to_uppercase();
        let mut headings = pick(definitions.iter().map(heading).collect());
        if extra.namespace {
            headings.insert(0, "NAMESPACE".to_owned());
        }
        if extra.labels {
            headings.push("LABELS".to_owned());
        }
        let read = |row: &Value| {
            let mut cells: Vec<String> = json::items(row, "/cells").iter().map(cell).collect();
            if let Some(name) = cells.get_mut(name_at.unwrap_or(0)) {
                name.insert_str(0, extra.prefix);
            }
            let mut cells = pick(cells);
            if extra.namespace {
                cells.insert(0, json::text(row, "/object/metadata/namespace").to_owned());
            }
            if extra.labels {
                cells.push(labels(json::at(row, "/object")));
            }
            cells
        };
        Self { headings, rows: json::items(table, "/rows").iter().map(read).collect() }
    }

    /// Renders the table; every line ends with a newline.
    pub fn text(&self, with_headings: bool) -> String {
        self.text_at_least(with_headings, &mut Vec::new())
    }

    /// Renders the table with columns at least as wide as `widths`, and updates `widths`. This keeps the rows of a
    /// watch aligned.
    pub(crate) fn text_at_least(&self, with_headings: bool, widths: &mut Vec<usize>) -> String {
        let headings = with_headings.then_some(&self.headings);
        let lines: Vec<&Vec<String>> = headings.into_iter().chain(&self.rows).collect();
        for line in &lines {
            for (index, cell) in line.iter().enumerate() {
                let width = cell.chars().count();
                match widths.get_mut(index) {
                    Some(known) => *known = width.max(*known),
                    None => widths.push(width),
                }
            }
        }
        let mut text = String::new();
        for line in lines {
            let mut padding = 0;
            for (cell, width) in line.iter().zip(widths.iter()) {
                text.extend(std::iter::repeat_n(' ', padding));
                text.push_str(cell);
                padding = width - cell.chars().count() + GAP;
            }
            // Unlike kubectl, do not pad the last column. Scripts do not depend on trailing spaces.
            text.push('\n');
        }
        text
    }
}

/// Formats a cell, keeping only the first line of a string.
fn cell(value: &Value) -> String {
    match value.as_str() {
        Some(text) => text.lines().next().unwrap_or_default().to_owned(),
        None if value.is_null() => "<none>".to_owned(),
        None => value.to_string(),
    }
}

/// Returns `text`, or `fallback` if `text` is empty.
pub(crate) fn non_empty_or<'a>(text: &'a str, fallback: &'a str) -> &'a str {
    if text.is_empty() { fallback } else { text }
}

/// Formats an object's labels as `app=web,tier=front`.
fn labels(object: &Value) -> String {
    let pairs: Vec<String> = object
        .metadata()
        .labels()
        .entries()
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    non_empty_or(&pairs.join(","), "<none>").to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use snapbox::{assert_data_eq, str};

    use super::*;

    fn pods() -> Value {
        json!({
            "columnDefinitions": [
                {"name": "Name", "format": "name", "priority": 0},
                {"name": "Ready", "priority": 0}, {"name": "Restarts", "priority": 0},
                {"name": "Node", "priority": 1},
            ],
            "rows": [
                {"cells": ["front-7x2kq", "1/1", 0, "n1"],
                 "object": {"metadata": {"namespace": "shop", "labels": {"app": "front"}}}},
                {"cells": ["b", "0/1", "12 (3m ago)", null],
                 "object": {"metadata": {"namespace": "default"}}},
            ],
        })
    }

    #[test]
    fn tables_are_printed_as_kubectl_does() {
        let usual = Table::from_server(&pods(), Columns::Usual, &Extra::default());
        assert_data_eq!(
            usual.text(true),
            str![[r#"
NAME          READY   RESTARTS
front-7x2kq   1/1     0
b             0/1     12 (3m ago)

"#]]
        );
        let extra = Extra { namespace: true, prefix: "pod/", labels: true };
        let wide = Table::from_server(&pods(), Columns::Wide, &extra);
        assert_data_eq!(
            wide.text(true),
            str![[r#"
NAMESPACE   NAME              READY   RESTARTS      NODE     LABELS
shop        pod/front-7x2kq   1/1     0             n1       app=front
default     pod/b             0/1     12 (3m ago)   <none>   <none>

"#]]
        );
        assert_data_eq!(
            usual.text(false),
            str![[r#"
front-7x2kq   1/1   0
b             0/1   12 (3m ago)

"#]]
        );
    }

    #[test]
    fn watch_rows_stay_aligned() {
        let usual = Table::from_server(&pods(), Columns::Usual, &Extra::default());
        let mut widths = vec![13, 7, 1];
        assert_data_eq!(
            usual.text_at_least(false, &mut widths),
            str![[r#"
front-7x2kq     1/1       0
b               0/1       12 (3m ago)

"#]]
        );
        assert_eq!(widths, [13, 7, 11]);
    }
}
