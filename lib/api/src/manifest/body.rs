//! Parses the body of an API request as kube-apiserver does. Unlike in a manifest file, a duplicate key is reported
//! instead of rejected, and YAML is version 1.1 whatever a field's type.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

use super::{check_aliases, check_cost, scalars, strict};
use crate::schema::ValuePath;

/// The maximum number of reported duplicates. Each becomes a response header.
const DUPLICATES_MAX: usize = 16;

/// A parsed request body.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RequestBody {
    /// The content. Of keys that occur twice, the last one counts.
    pub value: Value,
    /// The paths of the keys that occur twice.
    pub duplicates: Vec<String>,
    /// In YAML, the line and the name of the first such key.
    pub first_duplicate: Option<(usize, String)>,
}

impl From<Value> for RequestBody {
    fn from(value: Value) -> Self {
        Self {
            value,
            ..Self::default()
        }
    }
}

impl RequestBody {
    /// Parses JSON.
    ///
    /// # Errors
    /// The parser's message.
    pub fn from_json(bytes: &[u8]) -> Result<Self, String> {
        let mut parser = serde_json::Deserializer::from_slice(bytes);
        let body = Self::read(&mut parser, false)?;
        parser.end().map_err(|error| error.to_string())?;
        Ok(body)
    }

    /// Parses YAML: an unquoted `on` is true, `0400` is octal, `2.0` is an integer and `<<` merges maps.
    ///
    /// # Errors
    /// The parser's message, or the limit that the text exceeds.
    pub fn from_yaml(bytes: &[u8]) -> Result<Self, String> {
        // Most clients that declare YAML send JSON, which is faster to parse.
        let mut body = Self::from_json(bytes).or_else(|_| {
            check_cost(bytes).map_err(|costly| costly.to_string())?;
            let unique = str::from_utf8(bytes)
                .ok()
                .and_then(super::with_unique_anchors);
            let text = scalars::to_yaml_1_2(unique.as_ref().map_or(bytes, String::as_bytes));
            check_aliases(&text).map_err(|error| error.to_string())?;
            let mut body = Self::read(serde_yaml::Deserializer::from_slice(&text), true)?;
            if !body.duplicates.is_empty() {
                body.first_duplicate = super::duplicate::first(&text);
            }
            Ok::<_, String>(body)
        })?;
        scalars::whole_floats_to_integers(&mut body.value);
        Ok(body)
    }

    fn read<'de>(parser: impl Deserializer<'de>, merges: bool) -> Result<Self, String> {
        let mut duplicates = Vec::new();
        let reader = Reader {
            path: ValuePath::Root,
            duplicates: &mut duplicates,
            merges,
        };
        let value = reader
            .deserialize(parser)
            .map_err(|error| error.to_string())?;
        Ok(Self {
            value,
            duplicates,
            first_duplicate: None,
        })
    }
}

/// Builds the value at one path.
struct Reader<'a> {
    path: ValuePath<'a>,
    duplicates: &'a mut Vec<String>,
    /// Whether `<<` is YAML's merge key.
    merges: bool,
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a plain value without a tag")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        let number = Number::from_f64(value).map(Value::Number);
        number.ok_or_else(|| E::custom(format!("{value} is not a JSON number")))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element_seed(Reader {
            path: ValuePath::Item(&self.path, items.len()),
            duplicates: self.duplicates,
            merges: self.merges,
        })? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            let entry = map.entry(key);
            let path = ValuePath::Field(&self.path, entry.key());
            let is_duplicate = matches!(entry, serde_json::map::Entry::Occupied(_));
            if is_duplicate && self.duplicates.len() < DUPLICATES_MAX {
                self.duplicates.push(path.to_string());
            }
            let value = entries.next_value_seed(Reader {
                path,
                duplicates: self.duplicates,
                merges: self.merges,
            })?;
            *entry.or_insert(Value::Null) = value;
        }
        if self.merges {
            strict::merge(&mut map).map_err(A::Error::custom)?;
        }
        Ok(Value::Object(map))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_bodies_follow_yaml_1_1() {
        let rows = [
            ("on # comment", json!(true)),
            (
                "[No, 'no', \"no\", no way]",
                json!([false, "no", "no", "no way"]),
            ),
            ("yes\n  please", json!("yes please")),
            ("|\n  yes\n", json!("yes\n")),
            (
                "[!!str yes, !!str &x yes, &z yes]",
                json!(["yes", "yes", true]),
            ),
            (
                "[0400, '0400', 1_000, _12, 0.5, 2.0]",
                json!([256, "0400", 1000, "_12", 0.5, 2]),
            ),
            (
                "{<<: {b: 1, c: 1}, c: 2, 80: x}",
                json!({"b": 1, "c": 2, "80": "x"}),
            ),
        ];
        for (text, expected) in rows {
            let body = RequestBody::from_yaml(format!("a: {text}").as_bytes()).unwrap();
            assert_eq!(body, json!({"a": expected}).into(), "{text}");
        }
    }

    #[test]
    fn duplicate_keys_are_reported_and_the_last_one_counts() {
        let json = RequestBody::from_json(br#"{"a": [{"b": 1, "b": 2}]}"#).unwrap();
        assert_eq!(json.value, json!({"a": [{"b": 2}]}));
        assert_eq!(json.duplicates, ["a[0].b"]);
        let yaml = RequestBody::from_yaml(b"\nb: 0\na:\n- b: 1\n  b: 2\n").unwrap();
        assert_eq!(yaml.value["a"], json.value["a"]);
        assert_eq!(yaml.duplicates, json.duplicates);
        assert_eq!(yaml.first_duplicate, Some((5, "b".to_owned())));
    }
}
