//! Makes the YAML 1.2 parser read scalars and tags as kubectl does, which follows YAML 1.1: `0400` is a number and `yes`
//! is true. In a manifest file, a field that must hold a string keeps such a text, where kubectl would fail.

use serde_json::Value;

use crate::json;
use crate::kind::Kind;
use crate::schema::{Node, Type, kubernetes};

/// The rules for unquoted scalars.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    Yaml11,
    Yaml12,
}

/// The tags that select a type other than a string.
const TYPED_TAGS: [&[u8]; 4] = [b"bool", b"int", b"float", b"null"];

/// Rewrites a text so that the parser reads its scalars by the rules of `version`. As in kubectl, an unknown tag makes a
/// scalar a string, and means nothing on a list or a map. `!!binary` becomes a tag that the parser passes on.
pub(super) fn rewrite(text: &[u8], version: Version) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut copied = 0;
    let mut is_string = false;
    for token in super::nesting::tokens(text) {
        let tag = token.text.strip_prefix(b"!").map(|tag| {
            let verbatim = || tag.strip_prefix(b"<tag:yaml.org,2002:")?.strip_suffix(b">");
            tag.strip_prefix(b"!").or_else(verbatim).unwrap_or_default()
        });
        let new = match tag {
            Some(b"binary") => Some("!binary".to_owned()),
            Some(tag) => (!TYPED_TAGS.contains(&tag)).then(|| "!!str".to_owned()),
            None if is_string || version == Version::Yaml12 => None,
            None => str::from_utf8(token.text).ok().and_then(in_yaml_1_2),
        };
        is_string = (tag.is_some() && new.is_some()) || (is_string && token.text.starts_with(b"&"));
        if let Some(new) = new {
            out.extend(text.get(copied..token.start).unwrap_or_default());
            out.extend(new.bytes());
            copied = token.start + token.text.len();
        }
    }
    out.extend(text.get(copied..).unwrap_or_default());
    out
}

/// The YAML 1.2 spelling of a boolean or a number that only YAML 1.1 has.
fn in_yaml_1_2(text: &str) -> Option<String> {
    if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
        return parse_bool(text).map(|value| value.to_string());
    }
    if !text.contains('_') && !text.trim_start_matches(['+', '-']).starts_with('0') {
        return None;
    }
    let plain = text.replace('_', "");
    let digits = plain.strip_prefix(['+', '-']).unwrap_or(&plain);
    let (radix, rest) = match digits.split_at_checked(2) {
        Some(("0x" | "0X", rest)) => (16, rest),
        Some(("0o" | "0O", rest)) => (8, rest),
        Some(("0b" | "0B", rest)) => (2, rest),
        _ if digits.starts_with('0') => (8, digits),
        _ => (10, digits),
    };
    if let Ok(number) = u64::from_str_radix(rest, radix)
        && !rest.starts_with('+')
    {
        let sign = if plain.starts_with('-') { "-" } else { "" };
        return Some(format!("{sign}{number}"));
    }
    // This includes `08`, which cannot be octal.
    let float = plain.parse().ok().filter(|float: &f64| float.is_finite())?;
    Some(format!("{float:?}"))
}

/// Parses the YAML 1.1 booleans that YAML 1.2 dropped.
pub(super) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some(true),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some(false),
        _ => None,
    }
}

/// Where a string belongs but a document has a boolean or a number, takes the string from `written`, which is the same
/// document by the rules of YAML 1.2. Returns whether there is any such field. Of a custom resource, only the metadata has
/// known types.
pub(super) fn keep_strings(document: &mut Value, written: Option<&Value>) -> bool {
    let written_at = |name: &str| written.and_then(|written| written.get(name));
    let kind = json::text(document, "/kind");
    if let Some(kind) = Kind::find(json::text(document, "/apiVersion"), kind)
        && !kind.is_custom()
    {
        return keep_strings_of(kind.schema(), document, written);
    }
    if kind.ends_with("List")
        && let Some(Value::Array(items)) = document.get_mut("items")
    {
        let mut is_found = false;
        for (index, item) in items.iter_mut().enumerate() {
            is_found |= keep_strings(item, written_at("items").and_then(|all| all.get(index)));
        }
        return is_found;
    }
    let metadata = kubernetes("meta.v1.ObjectMeta").zip(document.get_mut("metadata"));
    metadata.is_some_and(|(of, metadata)| keep_strings_of(of, metadata, written_at("metadata")))
}

fn keep_strings_of(of: Type<'_>, value: &mut Value, written: Option<&Value>) -> bool {
    let mut is_found = false;
    match value {
        Value::Bool(_) | Value::Number(_) => {
            is_found = matches!(of.node(), Node::Text | Node::Bytes);
            if let Some(text) = written.filter(|written| is_found && written.is_string()) {
                *value = text.clone();
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                let written = written.and_then(|all| all.get(index));
                is_found |= keep_strings_of(of.item(), item, written);
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                let written = written.and_then(|all| all.get(name));
                is_found |= keep_strings_of(of.below(name).1, field, written);
            }
        }
        Value::Null | Value::String(_) => {}
    }
    is_found
}

/// Converts numbers such as `2.0` and `1e3` to integers, as Go does when it re-encodes a document as JSON.
pub(super) fn whole_floats_to_integers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            if let Some(Ok(whole)) = number.as_f64().map(|float| float.to_string().parse::<i64>()) {
                *number = whole.into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(whole_floats_to_integers),
        Value::Object(fields) => fields.values_mut().for_each(whole_floats_to_integers),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::manifest::{RequestBody, parse};

    #[test]
    fn whole_floats_are_integers() {
        let text = r#"{"apiVersion": "v1", "kind": "A", "spec": [2.0, 1e3, 2.5, "2.0"]}"#;
        let documents = parse("a.json", text).unwrap();
        assert_eq!(documents[0].value["spec"], json!([2, 1000, 2.5, "2.0"]));
    }

    /// Each row has YAML, and the JSON that kubectl 1.37 makes of it.
    const AS_KUBECTL: &str = r#"
[yes, No, oFF, y, ~, 'no', no way]            => [true, false, "oFF", true, null, "no", "no way"]
[0400, '0400', 08, 0O17, 0x_1f, -0x1f, -0b11] => [256, "0400", 8, 15, 31, -31, -3]
[1_000.5, 1__0, _1, 1_, 00, 01.5, 1_e3, 09_9] => [1000.5, 10, "_1", 1, 0, 1.5, 1000, 99]
[--01, 0x, 0x-1, 1:30, 123e4567, 2001-12-14]  => ["--01", "0x", "0x-1", "1:30", "123e4567", "2001-12-14"]
[99999999999999999999, -0, 0.5, 0.1.2]        => [1e20, 0, 0.5, "0.1.2"]
{on: 1, n: 2, 0400: 3, 1.10: 4}               => {"true": 1, "false": 2, "256": 3, "1.1": 4}
{a: 1, <<: {a: 2, b: 1}, <<: {b: 2, c: 1}, c: 2} => {"a": 2, "b": 2, "c": 2}
{<<: [{a: 1}, {a: 2}], b: 1}                  => {"a": 1, "b": 1}
[!vault 12, !x {a: yes}, ! 12, !x &a yes, *a] => ["12", {"a": true}, "12", "yes", "yes"]
[!!bool yes, !!int 0400, !!str no, !!foo 12]  => [true, 256, "no", "12"]
[&a !!binary aGk=, *a, !!set {a}]             => ["hi", "hi", {"a": null}]
"#;

    #[test]
    fn custom_resources_and_request_bodies_are_read_as_kubectl_reads_them() {
        for row in AS_KUBECTL.trim().lines() {
            let (yaml, expected) = row.split_once("=>").unwrap();
            let expected: Value = serde_json::from_str(expected).unwrap();
            let text = format!("apiVersion: example.com/v1\nkind: A\nspec: {yaml}");
            let documents = parse("a.yaml", &text).unwrap();
            assert_eq!(documents[0].value["spec"], expected, "{yaml}");
            let body = RequestBody::from_yaml(text.as_bytes()).unwrap();
            assert_eq!(body, documents[0].value.clone().into(), "{yaml}");
        }
    }

    #[test]
    fn a_field_that_must_be_a_string_keeps_its_text() {
        let cases = [
            ("optional: yes", json!({"optional": true})),
            ("defaultMode: 0400", json!({"defaultMode": 256})),
            ("defaultMode: '0400'", json!({"defaultMode": "0400"})),
            ("secretName: 400", json!({"secretName": 400})),
            ("secretName: 0400", json!({"secretName": "0400"})),
            ("secretName: yes, optional: yes", json!({"secretName": "yes", "optional": true})),
        ];
        for (text, expected) in cases {
            let pod = format!(
                "{{apiVersion: v1, kind: Pod, spec: {{volumes: [{{secret: {{{text}}}}}]}}}}"
            );
            let list = format!("apiVersion: v1\nkind: List\nitems:\n- {pod}\n");
            for manifest in [pod, list] {
                let documents = parse("a.yaml", &manifest).unwrap();
                let found = &documents[0].value["spec"]["volumes"][0]["secret"];
                assert_eq!(*found, expected, "{manifest}");
            }
        }
        let custom = "{apiVersion: example.com/v1, kind: A, metadata: {labels: {a: no}}}";
        let documents = parse("a.yaml", custom).unwrap();
        assert_eq!(documents[0].value["metadata"]["labels"]["a"], "no");
    }
}
