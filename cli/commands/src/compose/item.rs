//! Typed access to the values of a Compose file. Reading a field consumes it, and [`Fields::finish`] warns about the
//! remaining fields, so no setting is dropped silently.

use serde_json::{Map, Value};

use super::diagnostic::{Diagnostics, KeyPath};
use super::{keys, text};

/// A value and its key path in the Compose file.
#[derive(Clone, Debug)]
pub(super) struct Item<'r> {
    /// The key path of the value.
    pub spot: KeyPath,
    /// The value.
    pub value: Value,
    remarks: &'r Diagnostics,
}

impl<'r> Item<'r> {
    /// The top-level value of a file.
    pub(super) fn root(value: Value, remarks: &'r Diagnostics) -> Self {
        let spot = KeyPath::default();
        Self { spot, value, remarks }
    }

    /// A null value that stands for a mapping in messages.
    pub(super) fn at(fields: &Fields<'r>) -> Self {
        Self { spot: fields.spot.clone(), value: Value::Null, remarks: fields.remarks }
    }

    /// Adds a warning: the manifests will behave differently from this value.
    pub(super) fn warn(&self, text: impl Into<String>) {
        self.remarks.warn(&self.spot, text);
    }

    /// Adds an error: the file cannot be converted.
    pub(super) fn error(&self, text: impl Into<String>) {
        self.remarks.error(&self.spot, text);
    }

    /// The fields of a mapping.
    pub(super) fn fields(self) -> Fields<'r> {
        let map = match self.value {
            Value::Object(map) => map,
            Value::Null => Map::new(),
            Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
                self.error("must be a mapping");
                Map::new()
            }
        };
        Fields { spot: self.spot, map, remarks: self.remarks }
    }

    /// The items of a list. As in Compose, any other value is treated as a list of one.
    pub(super) fn items(self) -> Vec<Self> {
        let Value::Array(values) = self.value else {
            return vec![self];
        };
        let item = |value| Self { spot: self.spot.clone(), value, remarks: self.remarks };
        values.into_iter().map(item).collect()
    }

    /// The value as a string. Numbers and booleans are converted to strings.
    pub(super) fn text(&self) -> Option<String> {
        match &self.value {
            Value::String(text) => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            Value::Bool(flag) => Some(flag.to_string()),
            Value::Null => None,
            Value::Array(_) | Value::Object(_) => {
                self.error("must be a string");
                None
            }
        }
    }

    /// The value as a list of strings.
    pub(super) fn texts(self) -> Vec<String> {
        self.items().iter().filter_map(Self::text).collect()
    }

    /// Parses the value with `read`. On failure, adds an error in which `what` describes the expected value.
    pub(super) fn read<T>(&self, what: &str, read: impl Fn(&str) -> Option<T>) -> Option<T> {
        let text = self.text()?;
        let read = read(text.trim());
        if read.is_none() {
            self.error(format!("{text:?} is not {what}"));
        }
        read
    }

    /// The value as a boolean; `false` if it is invalid.
    pub(super) fn is_on(&self) -> bool {
        let read = |text: &str| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "y" | "1" => Some(true),
            "false" | "no" | "off" | "n" | "0" => Some(false),
            _ => None,
        };
        self.read("true or false", read) == Some(true)
    }

    /// The value as an integer.
    pub(super) fn int(&self) -> Option<i64> {
        self.read("an integer", |text| text.parse().ok())
    }

    /// The value as a duration, rounded up to whole seconds.
    pub(super) fn seconds(&self) -> Option<i32> {
        self.read("a duration such as 30s or 1m30s", text::seconds)
    }

    /// The value as an amount of memory. `None` also for 0 and -1, which mean no limit.
    pub(super) fn bytes(&self) -> Option<i64> {
        let read = |text: &str| {
            if text == "-1" { Some(0) } else { text::bytes(text) }
        };
        self.read("an amount of memory such as 512m or 1gb", read).filter(|bytes| *bytes > 0)
    }

    /// The value as a command: either a list of words, or a string that is split as a shell would.
    pub(super) fn command(self) -> Vec<String> {
        if self.value.is_array() {
            return self.texts();
        }
        let text = self.text().unwrap_or_default();
        let Some((words, operator)) = text::split(&text) else {
            self.error(format!("{text:?} is not a valid command: a quote is not closed"));
            return Vec::new();
        };
        if let Some(operator) = operator {
            self.warn(format!("as in Docker Compose, the command ends before {operator}; use `sh -c` to run a script"));
        }
        words
    }

    /// The value as a file mode. A string is octal.
    pub(super) fn mode(&self) -> Option<u32> {
        let radix = if self.value.is_number() { 10 } else { 8 };
        let read = |text: &str| u32::from_str_radix(text.trim_start_matches("0o"), radix).ok();
        self.read("a file mode such as 0440", read)
    }
}

/// The fields of a mapping that have not been consumed yet.
#[derive(Clone, Debug)]
pub(super) struct Fields<'r> {
    /// The key path of the mapping.
    pub spot: KeyPath,
    map: Map<String, Value>,
    remarks: &'r Diagnostics,
}

impl<'r> Fields<'r> {
    /// Adds a warning: the manifests will behave differently from this mapping.
    pub(super) fn warn(&self, text: impl Into<String>) {
        self.remarks.warn(&self.spot, text);
    }

    /// Adds an error: the file cannot be converted.
    pub(super) fn error(&self, text: impl Into<String>) {
        self.remarks.error(&self.spot, text);
    }

    /// Consumes a field. A null field is treated as absent.
    pub(super) fn take(&mut self, name: &str) -> Option<Item<'r>> {
        let value = self.map.remove(name).filter(|value| !value.is_null())?;
        Some(self.item(name, value))
    }

    /// Returns a field without consuming it.
    pub(super) fn peek(&self, name: &str) -> Option<&Value> {
        self.map.get(name)
    }

    /// Consumes a field as a mapping, which is empty if the field is absent.
    pub(super) fn take_fields(&mut self, name: &str) -> Self {
        let value = self.map.remove(name).unwrap_or_default();
        self.item(name, value).fields()
    }

    /// Consumes a field as a string.
    pub(super) fn take_text(&mut self, name: &str) -> Option<String> {
        self.take(name)?.text()
    }

    /// Consumes a field as a list, which is empty if the field is absent.
    pub(super) fn take_items(&mut self, name: &str) -> Vec<Item<'r>> {
        self.take(name).map(Item::items).unwrap_or_default()
    }

    /// Consumes a field as a list of strings.
    pub(super) fn take_texts(&mut self, name: &str) -> Vec<String> {
        self.take(name).map(Item::texts).unwrap_or_default()
    }

    /// Consumes a field as a boolean; `false` if it is absent.
    pub(super) fn take_switch(&mut self, name: &str) -> bool {
        self.take(name).is_some_and(|item| item.is_on())
    }

    /// Discards fields without a warning.
    pub(super) fn ignore(&mut self, names: &[&str]) {
        for name in names {
            self.map.remove(*name);
        }
    }

    /// All remaining fields with their names, including null ones.
    pub(super) fn into_items(mut self) -> Vec<(String, Item<'r>)> {
        let map = std::mem::take(&mut self.map);
        let item = |(name, value): (String, Value)| (name.clone(), self.item(&name, value));
        map.into_iter().map(item).collect()
    }

    fn item(&self, name: &str, value: Value) -> Item<'r> {
        Item { spot: self.spot.at(name), value, remarks: self.remarks }
    }

    /// Warns that the remaining fields are not supported, and refuses those that Compose lacks too. Skips `x-` extension
    /// fields and values that are null, false or empty.
    pub(super) fn finish(self) {
        for (name, value) in &self.map {
            let is_empty = match value {
                Value::Null | Value::Bool(false) => true,
                Value::Array(items) => items.is_empty(),
                Value::Object(map) => map.is_empty(),
                Value::Bool(true) | Value::Number(_) | Value::String(_) => false,
            };
            if name.starts_with("x-") || is_empty {
                continue;
            }
            let spot = self.spot.at(name);
            if keys::is_unknown(&spot.keys()) {
                self.remarks.error(&spot, "Compose has no such key; correct it, or remove it");
            } else {
                self.remarks.warn(&spot, "not supported; ignored");
            }
        }
    }
}
