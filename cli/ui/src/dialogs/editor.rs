//! Converts between an object and the text in the editor. A Secret's values appear as text, under `stringData`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use skiff_api::{Kind, json, manifest};

use super::{Invalid, Outcome};

/// The fields of `metadata` that only the server writes.
const BOOKKEEPING: [&str; 5] =
    ["managedFields", "resourceVersion", "generation", "uid", "creationTimestamp"];

/// The part of an object that a user edits.
pub(super) fn editable(mut object: Value) -> Value {
    if let Some(meta) = json::map_at(&mut object, "metadata") {
        meta.retain(|name, _| !BOOKKEEPING.contains(&name.as_str()));
    }
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    object
}

/// A value as text, unless a text area would change it.
fn decoded(value: &Value) -> Option<String> {
    let text = String::from_utf8(STANDARD.decode(value.as_str()?).ok()?).ok()?;
    let is_safe = |character: char| matches!(character, '\n' | '\t') || !character.is_control();
    text.chars().all(is_safe).then_some(text)
}

pub(super) fn to_text(kind: Kind, mut object: Value) -> String {
    if let Some(fields) = object.as_object_mut()
        && kind == Kind::Secret
        && let Some(Value::Object(mut data)) = fields.remove("data")
    {
        let texts: Map<_, _> = data
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), decoded(value)?.into())))
            .collect();
        data.retain(|name, _| !texts.contains_key(name));
        let parts = [("data", data), ("stringData", texts)].into_iter();
        fields.extend(
            parts.filter(|(_, map)| !map.is_empty()).map(|(name, map)| (name.into(), map.into())),
        );
    }
    manifest::to_yaml(&object)
}

pub(super) fn from_text(kind: Kind, text: &str) -> Outcome<Value> {
    let [document] =
        <[_; 1]>::try_from(manifest::parse("YAML", text)?).map_err(|_| Invalid::NotOneObject)?;
    let mut object = document.value;
    let fields = if kind == Kind::Secret { object.as_object_mut() } else { None };
    let texts = fields.and_then(|fields| fields.remove("stringData")).unwrap_or_default();
    for (name, value) in json::entries(&texts, "") {
        let text = value.as_str().ok_or_else(|| Invalid::NotText(name.into()))?;
        if let Some(data) = json::map_at(&mut object, "data") {
            data.insert(name.into(), STANDARD.encode(text).into());
        }
    }
    Ok(object)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_secret_survives_the_editor_unchanged() {
        let cases: [(&str, &[u8], bool); 8] = [
            ("a word", b"hunter", true),
            ("a number", b"0123", true),
            ("a boolean of YAML 1.1", b"no", true),
            ("empty", b"", true),
            ("lines", b" a\n\tb \n\n", true),
            ("a line separator", "a\u{2028}b\u{a0}".as_bytes(), true),
            ("carriage returns", b"a\r\n", false),
            ("binary", b"\xff\x00", false),
        ];
        for (name, bytes, is_text) in cases {
            let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"k": STANDARD.encode(bytes)}});
            let text = to_text(Kind::Secret, secret.clone());
            assert_eq!(text.contains("stringData"), is_text, "{name}");
            assert_eq!(from_text(Kind::Secret, &text).unwrap(), secret, "{name}: {text}");
        }
    }
}
