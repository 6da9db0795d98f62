//! Parses manifest text into documents: splits at `---`, flattens `List` objects and records source locations.

use std::sync::Arc;

use serde_json::Value;

use super::scalars::{self, Version};
use super::slips::{self, Slip};
use super::value::Strict;
use super::{Costly, Document, ManifestError, Place, check_cost, yaml};
use crate::json;

/// Parses the objects of a manifest, in order. A `List` is flattened. `file` names the source in errors.
/// If it ends in `.json`, the text is parsed as JSON.
///
/// # Errors
/// [`ManifestError`] for the first problem, with its location.
///
/// ```
/// let text = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n";
/// let documents = skiff_api::manifest::parse("shop.yaml", text).unwrap();
/// assert_eq!(documents[0].name(), Some("shop"));
/// ```
pub fn parse(file: &str, text: &str) -> Result<Vec<Document>, ManifestError> {
    let file: Arc<str> = file.into();
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut documents = Vec::new();
    for (line, mut value) in values(&file, text, Version::Yaml11)? {
        scalars::whole_floats_to_integers(&mut value);
        flatten(&Place::new(&file, line, None), value, &mut documents)?;
    }
    Ok(documents)
}

/// Parses a text that holds a single value of any type. An empty text gives null. Scalars follow YAML 1.2.
///
/// # Errors
/// [`ManifestError::Syntax`] if the text is not valid YAML or JSON, or has a second document.
pub fn parse_value(file: &str, text: &str) -> Result<Value, ManifestError> {
    let file: Arc<str> = file.into();
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut values = values(&file, text, Version::Yaml12)?.into_iter();
    let first = values.next().map(|(_, value)| value);
    match values.next() {
        None => Ok(first.unwrap_or_default()),
        Some((line, _)) => Err(ManifestError::Syntax {
            place: Place::new(&file, line, None),
            message: "expected a single document, but a second one begins here".to_owned(),
        }),
    }
}

/// Parses the values in a text, each with its starting line.
fn values(
    file: &Arc<str>,
    text: &str,
    version: Version,
) -> Result<Vec<(usize, Value)>, ManifestError> {
    // Documents are split by lines, and a lone carriage return ends one too.
    let has_only_returns = text.contains('\r') && !text.contains('\n');
    let converted = has_only_returns.then(|| text.replace('\r', "\n"));
    let text = converted.as_deref().unwrap_or(text);
    let slip_error = |(line, remedy): Slip| ManifestError::Syntax {
        place: Place::new(file, line, None),
        message: remedy.to_owned(),
    };
    if let Some(slip) = slips::misleading_space(text) {
        return Err(slip_error(slip));
    }
    parse_values(file, text, version).map_err(|error| {
        let (ManifestError::Syntax { place, .. } | ManifestError::NoObject { place, .. }) = &error;
        slips::cause_of_error(text, place.line).map_or(error, slip_error)
    })
}

fn parse_values(
    file: &Arc<str>,
    text: &str,
    version: Version,
) -> Result<Vec<(usize, Value)>, ManifestError> {
    if file.ends_with(".json") {
        return json_values(file, text);
    }
    // Try JSON first even without a `.json` name: the YAML parser rejects JSON that is indented with tabs.
    if text.trim_start().starts_with('{')
        && let Ok(values) = json_values(file, text)
    {
        return Ok(values);
    }
    let mut values = Vec::new();
    for part in split_documents(text) {
        let mut value = yaml_value(file, &part, version)?;
        if version == Version::Yaml11 && scalars::keep_strings(&mut value, None) {
            let written = yaml_value(file, &part, Version::Yaml12).ok();
            scalars::keep_strings(&mut value, written.as_ref());
        }
        if !value.is_null() {
            values.push((part.first_line(), value));
        }
    }
    Ok(values)
}

fn json_values(file: &Arc<str>, text: &str) -> Result<Vec<(usize, Value)>, ManifestError> {
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<Strict>();
    let mut values = Vec::new();
    loop {
        let rest = text.get(stream.byte_offset()..).unwrap_or_default();
        let begin = text.len() - rest.trim_start().len();
        let line = 1 + text.get(..begin).unwrap_or_default().matches('\n').count();
        match stream.next() {
            None => return Ok(values),
            Some(Ok(Strict(value))) => values.push((line, value)),
            Some(Err(error)) => {
                let place = Place::new(file, error.line(), Some(error.column()));
                let suffix = format!(" at line {} column {}", error.line(), error.column());
                let message = error.to_string().replace(&suffix, "");
                return Err(ManifestError::Syntax { place, message });
            }
        }
    }
}

fn yaml_value(file: &Arc<str>, part: &Part, version: Version) -> Result<Value, ManifestError> {
    check_cost(part.text.as_bytes()).map_err(|costly| {
        let (Costly::Nested { line } | Costly::Directives { line }) = costly;
        let place = Place::new(file, part.skipped + line, None);
        let message = costly.to_string().replace(&format!("line {line}: "), "");
        ManifestError::Syntax { place, message }
    })?;
    yaml::parse(part.text.as_bytes(), version, None).map_err(|error| {
        let mut message = error.to_string();
        let mut place = Place::new(file, part.first_line(), None);
        if let Some(location) = error.location() {
            let suffix = format!(" at line {} column {}", location.line(), location.column());
            message = message.replace(&suffix, "");
            place.line = part.skipped + location.line();
            place.column = Some(location.column());
        }
        message = shift_lines(&message, part.skipped);
        ManifestError::Syntax { place, message }
    })
}

/// Adds `skipped` to the line numbers in a parser message, which makes them relative to the whole file.
fn shift_lines(message: &str, skipped: usize) -> String {
    const WORD: &str = " at line ";
    let mut pieces = message.split(WORD);
    let mut shifted = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let end = piece.find(|c: char| !c.is_ascii_digit()).unwrap_or(piece.len());
        let (number, rest) = piece.split_at(end);
        shifted.push_str(WORD);
        match number.parse::<usize>() {
            Ok(line) => shifted.push_str(&(line + skipped).to_string()),
            Err(_) => shifted.push_str(number),
        }
        shifted.push_str(rest);
    }
    shifted
}

/// One YAML document of a multi-document text.
struct Part {
    text: String,
    /// The number of lines before this document.
    skipped: usize,
}

impl Part {
    /// The line in the whole text at which the document's content begins.
    fn first_line(&self) -> usize {
        let blank = |line: &&str| line.trim().is_empty() || line.trim_start().starts_with('#');
        self.skipped + 1 + self.text.lines().take_while(blank).count()
    }
}

/// Splits a text into YAML documents. A marker at the start of a line always ends a document, even inside a block
/// scalar, so no parser is needed.
fn split_documents(text: &str) -> impl Iterator<Item = Part> {
    let mut lines = text.lines().enumerate().peekable();
    std::iter::from_fn(move || {
        let (skipped, first) = lines.next()?;
        let mut text = match marker(first) {
            // Replace the marker with spaces to keep the column numbers correct.
            Some(rest) => format!("   {rest}\n"),
            None => format!("{first}\n"),
        };
        while let Some((_, line)) = lines.next_if(|(_, line)| marker(line).is_none()) {
            text.push_str(line);
            text.push('\n');
        }
        Some(Part { text, skipped })
    })
}

/// If the line starts with a document marker (`---` or `...`), returns the rest of the line.
fn marker(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("---").or_else(|| line.strip_prefix("..."))?;
    (rest.is_empty() || rest.starts_with([' ', '\t'])).then_some(rest)
}

fn flatten(place: &Place, mut value: Value, out: &mut Vec<Document>) -> Result<(), ManifestError> {
    let no_object = |what| ManifestError::NoObject { place: place.clone(), what };
    if !value.is_object() {
        return Err(no_object("this document is not a mapping"));
    }
    let api_version = json::text(&value, "/apiVersion").to_owned();
    let kind = json::text(&value, "/kind").to_owned();
    let has_key_like = |name: &str| {
        let mut keys = value.as_object().into_iter().flat_map(|map| map.keys());
        keys.any(|key| key != name && key.eq_ignore_ascii_case(name))
    };
    if api_version.is_empty() && has_key_like("apiVersion") {
        return Err(no_object("the key apiVersion is written in the wrong case"));
    }
    if kind.is_empty() && has_key_like("kind") {
        return Err(no_object("the key kind is written in the wrong case"));
    }
    if api_version.is_empty() {
        return Err(no_object("apiVersion is missing"));
    }
    if kind.is_empty() {
        return Err(no_object("kind is missing"));
    }
    if kind.ends_with("List")
        && let Some(Value::Array(items)) = value.get_mut("items")
    {
        return items.drain(..).try_for_each(|item| flatten(place, item, out));
    }
    out.push(Document { place: place.clone(), api_version, kind, value });
    Ok(())
}
