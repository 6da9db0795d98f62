//! Parses the body of an API request as kube-apiserver does. Unlike in a manifest file, a duplicate key is reported
//! instead of rejected, and YAML is version 1.1 whatever a field's type.

use serde::de::DeserializeSeed as _;
use serde_json::Value;

use super::scalars::{self, Version};
use super::value::Reader;
use super::{check_cost, yaml};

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
        Self { value, ..Self::default() }
    }
}

impl RequestBody {
    /// Parses JSON.
    ///
    /// # Errors
    /// The parser's message.
    pub fn from_json(bytes: &[u8]) -> Result<Self, String> {
        let mut parser = serde_json::Deserializer::from_slice(bytes);
        let mut duplicates = Vec::new();
        let value = Reader::json(Some(&mut duplicates)).deserialize(&mut parser);
        let value = value.map_err(|error| error.to_string())?;
        parser.end().map_err(|error| error.to_string())?;
        Ok(Self { value, duplicates, first_duplicate: None })
    }

    /// Parses YAML: an unquoted `on` is true, `0400` is octal, `2.0` is an integer and `<<` merges maps.
    ///
    /// # Errors
    /// The parser's message, or the limit that the text exceeds.
    pub fn from_yaml(bytes: &[u8]) -> Result<Self, String> {
        // Most clients that declare YAML send JSON, which is faster to parse.
        let mut body = Self::from_json(bytes).or_else(|_| {
            check_cost(bytes).map_err(|costly| costly.to_string())?;
            let mut duplicates = Vec::new();
            let value = yaml::parse(bytes, Version::Yaml11, Some(&mut duplicates));
            let first_duplicate = if duplicates.is_empty() {
                None
            } else {
                yaml::first_duplicate(bytes, Version::Yaml11)
            };
            value
                .map(|value| Self { value, duplicates, first_duplicate })
                .map_err(|error| error.to_string())
        })?;
        scalars::whole_floats_to_integers(&mut body.value);
        Ok(body)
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
            ("[No, 'no', \"no\", no way]", json!([false, "no", "no", "no way"])),
            ("yes\n  please", json!("yes please")),
            ("|\n  yes\n", json!("yes\n")),
            ("[!!str yes, !!str &x yes, &z yes]", json!(["yes", "yes", true])),
            ("[0400, '0400', 1_000, _12, 0.5, 2.0]", json!([256, "0400", 1000, "_12", 0.5, 2])),
            ("{<<: {b: 1, c: 1}, c: 2, 80: x}", json!({"b": 1, "c": 2, "80": "x"})),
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
