//! A builder for JSON objects that omits empty fields.

use serde_json::{Map, Value};

/// A JSON object under construction.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObjectBuilder(Map<String, Value>);

impl ObjectBuilder {
    /// Sets a field, unless the value is empty.
    pub(crate) fn set(&mut self, name: &str, value: impl Into<Value>) -> &mut Self {
        let value = value.into();
        let is_empty = match &value {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(map) => map.is_empty(),
            Value::Bool(_) | Value::Number(_) => false,
        };
        if is_empty {
            return self;
        }
        self.put(name, value)
    }

    /// Sets a field, even if the value is empty.
    pub(crate) fn put(&mut self, name: &str, value: impl Into<Value>) -> &mut Self {
        self.0.insert(name.to_owned(), value.into());
        self
    }

    /// Sets a field of the nested object `outer`, creating that object if necessary.
    pub(crate) fn put_in(&mut self, outer: &str, name: &str, value: impl Into<Value>) {
        let inner = self.0.entry(outer).or_insert_with(|| Map::new().into());
        if let Value::Object(inner) = inner {
            inner.insert(name.to_owned(), value.into());
        }
    }

    /// Sets a field to `true` if `is_on`; otherwise omits it.
    pub(crate) fn switch(&mut self, name: &str, is_on: bool) -> &mut Self {
        self.set(name, is_on.then_some(true))
    }
}

impl From<ObjectBuilder> for Value {
    fn from(build: ObjectBuilder) -> Self {
        Self::Object(build.0)
    }
}
