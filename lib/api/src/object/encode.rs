//! Writes an object's stored JSON. The bytes are those of `serde_json`, which is slower because it escapes each string
//! byte by byte.

use serde_json::{Map, Value};

/// Appends an object's JSON to `out`. Writes the top-level fields one by one, in order to return the offset just after
/// the opening brace of `metadata`.
pub(super) fn write_sorted(
    fields: &Map<String, Value>,
    owners: Option<&str>,
    out: &mut Vec<u8>,
) -> Result<usize, serde_json::Error> {
    let mut splice = out.len();
    for (index, (name, value)) in fields.iter().enumerate() {
        out.push(if index == 0 { b'{' } else { b',' });
        write_text(name, out)?;
        out.push(b':');
        if name == "metadata" {
            splice = out.len() + 1;
        }
        match (name.as_str(), value, owners) {
            ("metadata", Value::Object(meta), Some(owners)) => {
                write_metadata(meta, owners, out)?;
            }
            _ => write_value(value, out)?,
        }
    }
    out.push(b'}');
    Ok(splice)
}

/// Appends the `metadata` map to `out`. The JSON text in `owners` is inserted as `managedFields`, keeping the keys
/// sorted.
fn write_metadata(
    meta: &Map<String, Value>,
    owners: &str,
    out: &mut Vec<u8>,
) -> Result<(), serde_json::Error> {
    const MANAGED: &str = "managedFields";
    let write_owners = |out: &mut Vec<u8>| {
        for part in ["\"managedFields\":", owners, ","] {
            out.extend_from_slice(part.as_bytes());
        }
    };
    out.push(b'{');
    let mut is_written = false;
    for (name, value) in meta.iter().filter(|(name, _)| *name != MANAGED) {
        if !is_written && name.as_str() > MANAGED {
            write_owners(out);
            is_written = true;
        }
        write_text(name, out)?;
        out.push(b':');
        write_value(value, out)?;
        out.push(b',');
    }
    if !is_written {
        write_owners(out);
    }
    // Replace the trailing comma with the closing brace.
    out.pop();
    out.push(b'}');
    Ok(())
}

fn write_value(value: &Value, out: &mut Vec<u8>) -> Result<(), serde_json::Error> {
    match value {
        Value::String(text) => write_text(text, out)?,
        Value::Array(items) => {
            out.push(b'[');
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    out.push(b',');
                }
                write_value(item, out)?;
            }
            out.push(b']');
        }
        Value::Object(fields) => {
            out.push(b'{');
            for (index, (name, field)) in fields.iter().enumerate() {
                if index > 0 {
                    out.push(b',');
                }
                write_text(name, out)?;
                out.push(b':');
                write_value(field, out)?;
            }
            out.push(b'}');
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => serde_json::to_writer(out, value)?,
    }
    Ok(())
}

fn write_text(text: &str, out: &mut Vec<u8>) -> Result<(), serde_json::Error> {
    // Without branches or an early exit, the compiler vectorises this loop.
    let needs_escapes = text
        .bytes()
        .fold(false, |found, byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'));
    if needs_escapes {
        return serde_json::to_writer(out, text);
    }
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_bytes_are_those_of_serde_json() {
        for character in ('\0'..='\u{ff}').chain(['\u{2028}', '\u{1f600}']) {
            let text = format!("{}{character}.", "a".repeat(40));
            let value = json!({&text: [text, "", [], {}, null, true, -1, 0.5], "b": {"c": [1]}});
            let mut out = Vec::new();
            write_value(&value, &mut out).unwrap();
            assert_eq!(out, serde_json::to_vec(&value).unwrap(), "{character:?}");
        }
    }
}
