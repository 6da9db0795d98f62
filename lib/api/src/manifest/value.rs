//! Builds JSON values from a YAML or JSON parser. Applies YAML's merge keys, and finds keys that occur twice.

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess,
    VariantAccess as _, Visitor,
};
use serde_json::{Map, Number, Value};

use crate::schema::ValuePath;

/// YAML's merge key.
const MERGE: &str = "<<";
/// The maximum number of reported duplicates. Each becomes a response header.
const DUPLICATES_MAX: usize = 16;

/// A JSON value without duplicate keys.
pub(super) struct Strict(pub(super) Value);

impl<'de> Deserialize<'de> for Strict {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Reader::json(None).deserialize(deserializer).map(Self)
    }
}

/// Builds the value at one path.
pub(super) struct Reader<'a> {
    path: ValuePath<'a>,
    /// Receives the paths of the keys that occur twice, of which the last counts. If `None`, they are an error.
    duplicates: Option<&'a mut Vec<String>>,
    /// Whether `<<` is YAML's merge key.
    merges: bool,
}

impl<'a> Reader<'a> {
    pub(super) const fn json(duplicates: Option<&'a mut Vec<String>>) -> Self {
        Self { path: ValuePath::Root, duplicates, merges: false }
    }

    pub(super) const fn yaml(duplicates: Option<&'a mut Vec<String>>) -> Self {
        Self { path: ValuePath::Root, duplicates, merges: true }
    }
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
        f.write_str("a value that JSON can represent")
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

    fn visit_i128<E: Error>(self, value: i128) -> Result<Value, E> {
        self.visit_f64(value as f64)
    }

    fn visit_u128<E: Error>(self, value: u128) -> Result<Value, E> {
        self.visit_f64(value as f64)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        let number = Number::from_f64(value).map(Value::Number);
        number.ok_or_else(|| E::custom(format!("{value} is not a JSON number")))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    /// The only tag that [`super::scalars::rewrite`] lets through is that of base64.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        let (_, content) = tagged.variant::<String>()?;
        let text = content.newtype_variant::<String>()?.replace('\n', "");
        let bytes = STANDARD.decode(text);
        let bytes = bytes.map_err(|_| A::Error::custom("the !!binary value is not base64"))?;
        Ok(String::from_utf8_lossy(&bytes).into())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element_seed(Reader {
            path: ValuePath::Item(&self.path, items.len()),
            duplicates: self.duplicates.as_deref_mut(),
            merges: self.merges,
        })? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        // The keys that only a merge has set.
        let mut merged = BTreeSet::new();
        while let Some((key, is_duplicate)) = entries.next_key_seed(NextKey {
            is_taken: &|key| map.contains_key(key) && !merged.contains(key),
            may_repeat: self.duplicates.is_some(),
        })? {
            let path = ValuePath::Field(&self.path, &key);
            if let Some(found) = &mut self.duplicates
                && is_duplicate
                && found.len() < DUPLICATES_MAX
            {
                found.push(path.to_string());
            }
            let value = entries.next_value_seed(Reader {
                path,
                duplicates: self.duplicates.as_deref_mut(),
                merges: self.merges,
            })?;
            if self.merges && key == MERGE {
                merge(&mut map, value, &mut merged)?;
            } else {
                merged.remove(&key);
                map.insert(key, value);
            }
        }
        Ok(Value::Object(map))
    }
}

/// Applies a merge key, whose value is a mapping or a list of mappings. As in kubectl, it overrides the keys above it,
/// and an earlier mapping of a list overrides a later one.
fn merge<E: Error>(
    map: &mut Map<String, Value>,
    value: Value,
    merged: &mut BTreeSet<String>,
) -> Result<(), E> {
    let sources = if let Value::Array(sources) = value { sources } else { vec![value] };
    for source in sources.into_iter().rev() {
        let Value::Object(source) = source else {
            return Err(E::custom("the value of << must be a mapping or a list of mappings"));
        };
        for (key, value) in source {
            if map.insert(key.clone(), value).is_none() {
                merged.insert(key);
            }
        }
    }
    Ok(())
}

/// Reads a key, and whether it is a duplicate. Failing here lets the parser report the key's location.
struct NextKey<'a> {
    is_taken: &'a dyn Fn(&str) -> bool,
    may_repeat: bool,
}

impl<'de> DeserializeSeed<'de> for NextKey<'_> {
    type Value = (String, bool);

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Visitor<'_> for NextKey<'_> {
    type Value = (String, bool);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string as the mapping key")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<Self::Value, E> {
        let is_duplicate = (self.is_taken)(key);
        if is_duplicate && !self.may_repeat {
            return Err(E::custom(format!("duplicate key {key:?} in mapping")));
        }
        Ok((key.to_owned(), is_duplicate))
    }

    fn visit_bool<E: Error>(self, key: bool) -> Result<Self::Value, E> {
        self.visit_str(&key.to_string())
    }

    fn visit_i64<E: Error>(self, key: i64) -> Result<Self::Value, E> {
        self.visit_str(&key.to_string())
    }

    fn visit_u64<E: Error>(self, key: u64) -> Result<Self::Value, E> {
        self.visit_str(&key.to_string())
    }

    fn visit_f64<E: Error>(self, key: f64) -> Result<Self::Value, E> {
        self.visit_str(&key.to_string())
    }
}
