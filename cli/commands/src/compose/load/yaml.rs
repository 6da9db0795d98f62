//! Parses the YAML of a Compose file as Docker Compose does: several documents, the tags `!reset` and `!override`, and
//! Go's reading of unquoted numbers and dates.

use std::cell::Cell;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess as _,
    Visitor,
};
use serde_json::{Map, Value, json};
use skiff_api::manifest::{self, Costly, Slip};

/// The most bytes of keys and strings in a file, with its aliases expanded.
const BYTES_MAX: usize = 32 << 20;

/// The most values in a file, with its aliases expanded. Each takes memory, also without any text.
const VALUES_MAX: usize = 1_000_000;

/// While parsing, a tagged value is a mapping with the tag as its only key.
const RESET: &str = "!reset";
const OVERRIDE: &str = "!override";

/// One YAML document.
#[derive(Debug)]
pub(super) struct Document {
    pub value: Value,
    /// The key paths that are tagged, and so inherit nothing from other files or services.
    pub resets: Vec<Vec<String>>,
}

/// Why a text is not read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unreadable {
    #[error("line {line}: {remedy}")]
    Slip { line: usize, remedy: &'static str },
    #[error(transparent)]
    Costly(#[from] Costly),
    #[error(transparent)]
    Syntax(serde_yaml::Error),
}

impl From<Slip> for Unreadable {
    fn from((line, remedy): Slip) -> Self {
        Self::Slip { line, remedy }
    }
}

/// Parses the non-empty documents of a file.
pub(super) fn parse(text: &str) -> Result<Vec<Document>, Unreadable> {
    // The YAML parser rejects JSON that is indented with tabs.
    if let Ok(value @ Value::Object(_)) = serde_json::from_str(text) {
        return Ok(vec![Document { value, resets: Vec::new() }]);
    }
    manifest::check_cost(text.as_bytes())?;
    if let Some(slip) = manifest::misleading_space(text) {
        return Err(slip.into());
    }
    let explain = |error: serde_yaml::Error| {
        let line = error.location().map_or(0, |location| location.line());
        manifest::cause_of_error(text, line).map_or(Unreadable::Syntax(error), Unreadable::from)
    };
    let unique = manifest::with_unique_anchors(text);
    let text = unique.as_deref().unwrap_or(text);
    let reader = Reader { text, bytes: &Cell::new(0), values: &Cell::new(0) };
    let mut documents = Vec::new();
    for document in serde_yaml::Deserializer::from_str(text) {
        let (mut value, mut resets) = (reader.deserialize(document).map_err(explain)?, Vec::new());
        if untag(&mut value, &mut Vec::new(), &mut resets) && !value.is_null() {
            documents.push(Document { value, resets });
        }
    }
    Ok(documents)
}

/// Removes the tags from a value and records their paths. Returns whether the value is kept.
fn untag(value: &mut Value, path: &mut Vec<String>, resets: &mut Vec<Vec<String>>) -> bool {
    if value.get(RESET).is_some() {
        resets.push(path.clone());
        return false;
    }
    if let Some(inner) = value.get_mut(OVERRIDE) {
        resets.push(path.clone());
        *value = inner.take();
    }
    if let Value::Array(items) = value {
        items.retain_mut(|item| untag(item, &mut Vec::new(), &mut Vec::new()));
    } else if let Value::Object(map) = value {
        map.retain(|key, value| {
            path.push(key.clone());
            let is_kept = untag(value, path, resets);
            path.pop();
            is_kept
        });
    }
    true
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    text: &'a str,
    /// What has been read so far.
    bytes: &'a Cell<usize>,
    values: &'a Cell<usize>,
}

impl Reader<'_> {
    fn spend<E: Error>(self, bytes: usize) -> Result<(), E> {
        self.bytes.set(self.bytes.get() + bytes);
        if self.bytes.get() > BYTES_MAX {
            let mib = BYTES_MAX >> 20;
            return Err(E::custom(format!(
                "with its aliases expanded, the file exceeds {mib} MiB"
            )));
        }
        Ok(())
    }

    /// Whether a scalar that is borrowed from the text has neither quotes nor the tag of strings.
    fn is_plain(self, scalar: &str) -> bool {
        let offset = scalar.as_ptr().addr().checked_sub(self.text.as_ptr().addr());
        let before = offset.and_then(|offset| self.text.get(..offset));
        before.is_some_and(|before| !before.ends_with(['"', '\'']) && !before.ends_with("!!str "))
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.values.set(self.values.get() + 1);
        if self.values.get() > VALUES_MAX {
            return Err(D::Error::custom(format!(
                "with its aliases expanded, the file has more than {VALUES_MAX} values"
            )));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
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

    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok(float(value as f64))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok(float(value as f64))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(float(value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        self.spend(value.len())?;
        Ok(value.into())
    }

    fn visit_borrowed_str<E: Error>(self, value: &'de str) -> Result<Value, E> {
        let text = self.visit_str(value)?;
        let typed = self.is_plain(value).then(|| integer(value).or_else(|| date(value)));
        Ok(typed.flatten().unwrap_or(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element_seed(self)? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            self.spend(key.len())?;
            if map.contains_key(&key) {
                return Err(A::Error::custom(format!("duplicate key {key:?} in mapping")));
            }
            map.insert(key, entries.next_value_seed(self)?);
        }
        for source in super::one_or_many(map.remove("<<").as_ref()) {
            let why =
                || A::Error::custom("the value of << must be a mapping or a list of mappings");
            for (key, value) in source.as_object().ok_or_else(why)? {
                map.entry(key).or_insert_with(|| value.clone());
            }
        }
        Ok(map.into())
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        let (tag, value) = tagged.variant::<String>()?;
        let (tag, value) = (format!("!{tag}"), value.newtype_variant_seed(self)?);
        Ok(if tag == RESET || tag == OVERRIDE { json!({tag: value}) } else { value })
    }
}

/// Formats a number as Go does.
fn float(number: f64) -> Value {
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse::<i32>() {
        Ok(exponent @ (..-4 | 6..)) => format!("{digits}e{exponent:+03}").into(),
        Ok(_) | Err(_) => number.to_string().into(),
    }
}

/// Reads the integers of YAML 1.1: those with underscores, and octal ones with a leading zero.
fn integer(text: &str) -> Option<Value> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.starts_with('_') || !digits.chars().all(|c| c.is_ascii_digit() || c == '_') {
        return None;
    }
    let (radix, text) = (if digits.starts_with('0') { 8 } else { 10 }, text.replace('_', ""));
    i64::from_str_radix(&text, radix).ok().map(Value::from).or_else(|| text.parse().ok().map(float))
}

/// Reads a date or a time in UTC, and formats it as Go does.
fn date(text: &str) -> Option<Value> {
    let format = match text.len() {
        10 => "%Y-%m-%d",
        19 => "%Y-%m-%d %H:%M:%S",
        20 => "%Y-%m-%dT%H:%M:%SZ",
        _ => return None,
    };
    let time = jiff::civil::DateTime::strptime(format, text).ok()?;
    Some(format!("{} {} +0000 UTC", time.date(), time.time()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_files_end_at_a_limit() {
        let repeated = |value: &str, times| format!("a: &a {value}\nb: [{}]", "*a,".repeat(times));
        let mebibyte = "x".repeat(1 << 20);
        let list = format!("[{}]", "0,".repeat(20_000));
        parse(&repeated(&mebibyte, 30)).unwrap();
        for (name, text, expected) in [
            ("a long string", repeated(&mebibyte, 32), "exceeds 32 MiB"),
            ("many values", repeated(&list, 50), "more than 1000000 values"),
            ("brackets", "[".repeat(99_999), "more than 128 deep"),
            ("an alias in itself", "a: &a [*a]".to_owned(), "recursion limit"),
        ] {
            let error = parse(&text).unwrap_err().to_string();
            assert!(error.contains(expected), "{name}: {error}");
        }
    }
}
