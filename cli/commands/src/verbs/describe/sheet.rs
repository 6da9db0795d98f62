//! Builds the output of `skiff describe`: nested names and values, aligned as kubectl does.

use serde_json::Value;
use skiff_api::Millis;
use skiff_api::jsonpath::shown;
use skiff_objects::{Event, Typed as _};

use crate::json;
use crate::output::table::{Table, non_empty_or};
use crate::verbs::events;

/// Spaces of indentation per level.
const LEVEL: usize = 2;

/// Formats the value at `pointer`; empty if there is none.
pub(super) fn shown_at(object: &Value, pointer: &str) -> String {
    object.pointer(pointer).map(shown).unwrap_or_default()
}

/// Formats the items of the list at `pointer` on one line.
pub(super) fn joined(object: &Value, pointer: &str, separator: &str) -> String {
    let items: Vec<String> = json::items(object, pointer).iter().map(shown).collect();
    items.join(separator)
}

/// A list of `Name:  value` lines. The values of adjacent fields on the same level are aligned.
#[derive(Debug, Default)]
pub(super) struct Sheet {
    lines: Vec<Line>,
}

#[derive(Debug)]
enum Line {
    Field { level: usize, name: String, values: Vec<String> },
    Text(String),
}

impl Sheet {
    /// Adds a field. An empty value is shown as `<none>`.
    pub(super) fn field(&mut self, level: usize, name: &str, value: &str) {
        self.list(level, name, vec![non_empty_or(value, "<none>").to_owned()]);
    }

    /// Adds a field with the integer at `pointer`, or 0.
    pub(super) fn number(&mut self, level: usize, name: &str, object: &Value, pointer: &str) {
        self.field(level, name, &json::int(object, pointer).to_string());
    }

    /// Adds a field unless its value is empty.
    pub(super) fn field_opt(&mut self, level: usize, name: &str, value: &str) {
        if !value.is_empty() {
            self.field(level, name, value);
        }
    }

    /// Adds a field with several values, one per line.
    pub(super) fn list(&mut self, level: usize, name: &str, mut values: Vec<String>) {
        if values.is_empty() {
            values.push("<none>".to_owned());
        }
        self.lines.push(Line::Field { level, name: name.to_owned(), values });
    }

    /// Adds a heading; its content follows on the next level.
    pub(super) fn heading(&mut self, level: usize, name: &str) {
        self.line(level, &format!("{name}:"));
    }

    /// Adds an indented line of plain text.
    pub(super) fn line(&mut self, level: usize, text: &str) {
        let pad = " ".repeat(level * LEVEL);
        self.lines.push(Line::Text(format!("{pad}{text}")));
    }

    /// Adds an indented table with underlined headings.
    pub(super) fn table(&mut self, level: usize, headings: &[&str], rows: Vec<Vec<String>>) {
        let mut table = Table::new(headings);
        table.row(headings.iter().map(|text| "-".repeat(text.len())).collect());
        rows.into_iter().for_each(|row| table.row(row));
        for line in table.text(true).lines() {
            self.line(level, line);
        }
    }

    /// Adds a map such as labels or annotations, one entry per line, with `between` separating key and value.
    pub(super) fn map(&mut self, name: &str, object: &Value, pointer: &str, between: &str) {
        let values = json::entries(object, pointer)
            .filter(|(key, _)| *key != skiff_operations::objects::merge::LAST_APPLIED)
            .map(|(key, value)| format!("{key}{between}{}", value.as_str().unwrap_or_default()))
            .collect();
        self.list(0, name, values);
    }

    /// Adds an object's name, namespace, labels and annotations.
    pub(super) fn metadata(&mut self, object: &Value) {
        self.field(0, "Name", json::name(object));
        self.field_opt(0, "Namespace", json::namespace(object));
        self.map("Labels", object, "/metadata/labels", "=");
        self.map("Annotations", object, "/metadata/annotations", ": ");
    }

    /// Adds a table of an object's conditions. Each column is a pair of heading and field name.
    pub(super) fn conditions(&mut self, object: &Value, columns: &[(&str, &str)]) {
        let conditions = json::items(object, "/status/conditions");
        if conditions.is_empty() {
            return;
        }
        self.heading(0, "Conditions");
        let headings: Vec<&str> = columns.iter().map(|(heading, _)| *heading).collect();
        let row = |condition: &Value| {
            let cell = |field: &str| json::text(condition, &format!("/{field}")).to_owned();
            columns.iter().map(|(_, field)| cell(field)).collect()
        };
        self.table(1, &headings, conditions.iter().map(row).collect());
    }

    /// Adds a table of the object's events.
    pub(super) fn events(&mut self, found: &[Value], now: Millis) {
        if found.is_empty() {
            self.field(0, "Events", "");
            return;
        }
        self.heading(0, "Events");
        let row = |event: &Event| {
            let from = event.source().component();
            let from = non_empty_or(from, event.reporting_component());
            vec![
                event.type_().to_owned(),
                event.reason().to_owned(),
                events::seen(event, now),
                from.to_owned(),
                event.message().trim().replace('\n', " "),
            ]
        };
        let headings = ["Type", "Reason", "Age", "From", "Message"];
        self.table(1, &headings, Event::all(found).iter().map(row).collect());
    }

    /// Renders the output. Within consecutive fields, values on the same level are aligned.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        let are_fields = |a: &Line, b: &Line| a.level().is_some() && b.level().is_some();
        for run in self.lines.chunk_by(are_fields) {
            for line in run {
                let peers = run.iter().filter(|other| other.level() == line.level());
                line.write(peers.map(Line::name_width).max().unwrap_or(0), &mut text);
            }
        }
        text
    }
}

impl Line {
    fn level(&self) -> Option<usize> {
        match self {
            Self::Field { level, .. } => Some(*level),
            Self::Text(_) => None,
        }
    }

    fn name_width(&self) -> usize {
        match self {
            Self::Field { name, .. } => name.chars().count(),
            Self::Text(_) => 0,
        }
    }

    fn write(&self, width: usize, out: &mut String) {
        match self {
            Self::Text(text) => {
                out.push_str(text.trim_end());
                out.push('\n');
            }
            Self::Field { level, name, values } => {
                let pad = " ".repeat(level * LEVEL);
                let mut label = format!("{name}:");
                for value in values {
                    // Only the first value has the name in front of it.
                    let name = std::mem::take(&mut label);
                    out.push_str(format!("{pad}{name:<0$}{value}", width + 3).trim_end());
                    out.push('\n');
                }
            }
        }
    }
}
