//! Lists and maps of strings. An item that is no string is skipped.

use serde_json::Value;

use crate::{TextList, TextMap, field, field_mut, items, remove};

impl TextList {
    /// The items.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &str> + Clone {
        items(&self.0).iter().filter_map(Value::as_str)
    }

    /// Whether `text` is an item.
    #[must_use]
    pub fn contains(&self, text: &str) -> bool {
        self.iter().any(|item| item == text)
    }

    /// Appends an item.
    pub fn push(&mut self, text: &str) {
        crate::push(&mut self.0, text.into());
    }

    /// The number of items.
    #[must_use]
    pub fn len(&self) -> usize {
        items(&self.0).len()
    }

    /// Whether the list is empty or missing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl TextMap {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        field(&self.0, key).as_str()
    }

    /// The value of a key, or `""`.
    #[must_use]
    pub fn text(&self, key: &str) -> &str {
        self.get(key).unwrap_or_default()
    }

    /// Whether a key is set.
    #[must_use]
    pub fn has(&self, key: &str) -> bool {
        !field(&self.0, key).is_null()
    }

    /// The keys with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        let entries = self.0.as_object().into_iter().flatten();
        entries.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
    }

    /// The keys with their JSON. A quantity in a manifest may be a number.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &Value)> + Clone {
        self.0.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
    }

    /// The number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.as_object().map_or(0, serde_json::Map::len)
    }

    /// Whether the map is empty or missing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Sets a key.
    pub fn insert(&mut self, key: &str, value: impl Into<String>) {
        *field_mut(&mut self.0, key) = Value::String(value.into());
    }

    /// Removes a key.
    pub fn remove(&mut self, key: &str) {
        remove(&mut self.0, key);
    }
}
