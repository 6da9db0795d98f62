//! Parses kubeconfig text as kubectl does: like a manifest, with null and empty fields treated as unset.

use serde::de::{DeserializeOwned, Error as _};
use serde_json::Value;

/// The boolean fields. YAML 1.1 also allows values such as `yes` and `on` for them.
const BOOLEANS: [&str; 2] = ["insecure-skip-tls-verify", "provideClusterInfo"];

/// Reads YAML or JSON.
pub(super) fn parse<T: DeserializeOwned + Default>(text: &str) -> Result<T, serde_yaml::Error> {
    let value = skiff_api::manifest::parse_value("", text);
    let mut value = value.map_err(|why| {
        serde_yaml::Error::custom(format!("line {}", why.to_string().trim_start_matches(':')))
    })?;
    if value.is_null() {
        return Ok(T::default());
    }
    // serde's error would quote the whole file, which may be a key or a token that was named by mistake.
    if !value.is_object() {
        return Err(serde_yaml::Error::custom("expected a YAML mapping"));
    }
    normalize(&mut value);
    // Deserialize from text instead of from the `Value`, so that errors name the field and numbers are accepted as
    // names.
    serde_yaml::from_str(&value.to_string()).map_err(|why| {
        let why = why.to_string();
        let without_position = why.rsplit_once(" at line ").map_or(&*why, |(why, _)| why);
        serde_yaml::Error::custom(without_position)
    })
}

fn normalize(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null() && *field != "");
            for (name, field) in fields {
                let word = if BOOLEANS.contains(&name.as_str()) { field.as_str() } else { None };
                match word.map(str::to_ascii_lowercase).as_deref() {
                    Some("y" | "yes" | "on") => *field = true.into(),
                    Some("n" | "no" | "off") => *field = false.into(),
                    Some(_) | None => normalize(field),
                }
            }
        }
        Value::Array(items) => {
            items.retain(|item| !item.is_null());
            items.iter_mut().for_each(normalize);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    #[test]
    fn a_secret_that_was_named_by_mistake_is_not_quoted() {
        for text in ["-----BEGIN PRIVATE KEY-----\nsecret\n", "token.secret\n"] {
            let error = super::parse::<BTreeMap<String, String>>(text).unwrap_err();
            assert_eq!(error.to_string(), "expected a YAML mapping");
        }
    }
}
