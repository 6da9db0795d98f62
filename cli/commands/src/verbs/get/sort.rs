//! `--sort-by`: sorts objects by a field. Quantities and numbers sort by value. Strings sort naturally, so `web-2`
//! comes before `web-10`.

use std::cmp::Ordering;

use serde_json::Value;
use skiff_api::quantity;

use crate::output::error::CliError;
use skiff_api::jsonpath::{Path, shown};

/// Sorts items by a field of each item's object. Items without the field come first.
///
/// # Errors
/// [`CliError::Usage`] if the path is invalid or no object has the field.
pub(super) fn by<T>(
    path: &str,
    items: &mut [T],
    object: impl Fn(&T) -> Option<&Value>,
) -> Result<(), CliError> {
    let field = Path::parse_relaxed(path)?;
    let key = |item: &T| {
        let found = object(item).map(|object| field.find(object)).unwrap_or_default();
        found.first().map(|value| shown(value))
    };
    if !items.is_empty() && items.iter().all(|item| key(item).is_none()) {
        let why = format!("couldn't find any field with path {path:?} in the list of objects");
        return Err(CliError::Usage(why));
    }
    items.sort_by_cached_key(|item| key(item).map(Key));
    Ok(())
}

#[derive(PartialEq, Eq)]
struct Key(String);

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        let amount = |key: &Self| quantity::millicores(&key.0).ok();
        match (amount(self), amount(other)) {
            (Some(a), Some(b)) => a.cmp(&b).then_with(|| self.0.cmp(&other.0)),
            // All quantities sort before all strings, which keeps the order transitive.
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => natural(&self.0, &other.0),
        }
    }
}

/// Compares strings in natural order: runs of digits by value, everything else by character.
fn natural(a: &str, b: &str) -> Ordering {
    let (mut a_rest, mut b_rest) = (a, b);
    while !a_rest.is_empty() && !b_rest.is_empty() {
        let ((a_piece, a_next), (b_piece, b_next)) = (piece(a_rest), piece(b_rest));
        let is_number = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
        let order = if is_number(a_piece) && is_number(b_piece) {
            let (a, b) = (a_piece.trim_start_matches('0'), b_piece.trim_start_matches('0'));
            a.len().cmp(&b.len()).then_with(|| a.cmp(b))
        } else {
            a_piece.cmp(b_piece)
        };
        if order != Ordering::Equal {
            return order;
        }
        (a_rest, b_rest) = (a_next, b_next);
    }
    a_rest.len().cmp(&b_rest.len()).then_with(|| a.cmp(b))
}

/// Splits off the leading run of digits or of non-digits.
fn piece(text: &str) -> (&str, &str) {
    let is_number = text.starts_with(|c: char| c.is_ascii_digit());
    let end = text.find(|c: char| c.is_ascii_digit() != is_number);
    text.split_at(end.unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn whole(object: &Value) -> Option<&Value> {
        Some(object)
    }

    #[test]
    fn objects_are_sorted_by_a_field() {
        let cases = [
            (json!(["web-10", "web-2", "db", "web"]), r#"["db","web","web-2","web-10"]"#),
            (json!([10, 9, null]), "[null,9,10]"),
            (json!(["1Gi", "512Mi", "2", "100m"]), r#"["100m","2","512Mi","1Gi"]"#),
            (
                json!(["2026-01-02T00:00:00Z", "2026-01-01T09:00:00Z"]),
                r#"["2026-01-01T09:00:00Z","2026-01-02T00:00:00Z"]"#,
            ),
            (json!(["a01", "a1", "a001b"]), r#"["a01","a1","a001b"]"#),
        ];
        for (values, expected) in cases {
            let mut objects: Vec<Value> = values
                .as_array()
                .unwrap()
                .iter()
                .map(|value| if value.is_null() { json!({}) } else { json!({"a": {"b": value}}) })
                .collect();
            by(".a.b", &mut objects, whole).unwrap();
            let sorted: Vec<&Value> = objects.iter().map(|object| &object["a"]["b"]).collect();
            assert_eq!(json!(sorted).to_string(), expected);
        }
        let error = by("{.no}", &mut [json!({})], whole).unwrap_err();
        let expected = "couldn't find any field with path \"{.no}\" in the list of objects";
        assert_eq!(error.to_string(), expected);
    }
}
