//! The schema of a custom resource in two forms: the original JSON for defaulting and validation, and a [`Schema`] for
//! merging.

use std::collections::HashMap;

use regex::{Regex, RegexBuilder};
use serde_json::Value;

use crate::schema::{Schema, Type, of_openapi};

/// The size limit of a compiled pattern, in bytes. `[\p{L}\p{N}]{0,256}` must fit.
const PATTERN_BYTES_MAX: usize = 32 << 20;

/// The schema of one version of a custom kind.
#[derive(Debug)]
pub struct Structure {
    /// The version's `openAPIV3Schema`.
    pub schema: Value,
    types: Schema,
    patterns: HashMap<String, Regex>,
}

impl Structure {
    /// Parses an `openAPIV3Schema` and compiles its patterns.
    #[must_use]
    pub fn new(schema: Value) -> Self {
        let mut patterns = HashMap::new();
        collect(&schema, &mut patterns);
        Self { types: of_openapi(&schema), patterns, schema }
    }

    /// The root type of the schema.
    #[must_use]
    pub fn types(&self) -> Type<'_> {
        self.types.at(crate::schema::Id(0))
    }

    /// Whether `text` matches a regular expression from the schema. An invalid expression matches everything, but
    /// admission rejects any CustomResourceDefinition that contains one.
    #[must_use]
    pub fn matches(&self, pattern: &str, text: &str) -> bool {
        let pattern = self.patterns.get(pattern);
        pattern.is_none_or(|pattern| pattern.is_match(text))
    }
}

/// Compiles a `pattern` of a schema.
///
/// # Errors
/// If it is not a valid regular expression, or is too large.
pub fn pattern(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&pattern_from_go(text)).size_limit(PATTERN_BYTES_MAX).build()
}

/// Translates a pattern from Go's `regexp` syntax to that of the `regex` crate. Go differs in four ways: `\Q…\E`
/// quotes; classes such as `\w` are ASCII only; brackets and set operators inside a class are literal; and a brace that
/// does not start a repetition is literal.
#[must_use]
pub fn pattern_from_go(pattern: &str) -> String {
    let (mut out, mut rest, mut in_class) = (String::new(), pattern, false);
    while let Some(first) = rest.chars().next() {
        if let Some(after) = rest.strip_prefix(r"\Q") {
            let quoted;
            (quoted, rest) = after.split_once(r"\E").unwrap_or((after, ""));
            out.push_str(&regex::escape(quoted));
            continue;
        }
        let up_to = |end: &str| rest.find(end).map(|index| index + end.len());
        let len = match first {
            '\\' if rest.get(1..3).is_some_and(|next| ["p{", "P{", "x{"].contains(&next)) => {
                up_to("}")
            }
            '\\' => Some(rest.chars().take(2).map(char::len_utf8).sum()),
            '[' if in_class && rest.starts_with("[:") => up_to(":]"),
            '[' if !in_class => {
                ["[]", "[^]"].into_iter().find(|start| rest.starts_with(start)).map(str::len)
            }
            _ => None,
        };
        let token;
        (token, rest) = rest.split_at(len.unwrap_or(first.len_utf8()));
        out.push_str(match token {
            r"\d" => "[[:digit:]]",
            r"\D" => "[[:^digit:]]",
            r"\w" => "[[:word:]]",
            r"\W" => "[[:^word:]]",
            r"\s" => "[[:space:]]",
            r"\S" => "[[:^space:]]",
            r"\<" => "<",
            r"\>" => ">",
            "[" if in_class => r"\[",
            "-" if in_class && out.ends_with('-') && !out.ends_with(r"\-") => r"\-",
            // A dash that starts a range, as in `[--/]`.
            "-" if in_class && out.ends_with('[') => r"\-",
            "&" => r"\&",
            "~" => r"\~",
            "{" if !rest.starts_with(|next: char| next.is_ascii_digit()) => r"\{",
            other => other,
        });
        in_class = (in_class || first == '[') && token != "]";
    }
    out
}

fn collect(schema: &Value, patterns: &mut HashMap<String, Regex>) {
    match schema {
        Value::Object(fields) => {
            if let Some(text) = fields.get("pattern").and_then(Value::as_str)
                && !patterns.contains_key(text)
                && let Ok(read) = pattern(text)
            {
                patterns.insert(text.to_owned(), read);
            }
            fields.values().for_each(|inner| collect(inner, patterns));
        }
        Value::Array(items) => items.iter().for_each(|inner| collect(inner, patterns)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        let cases = [
            (r"^[\w-.]{1,253}$", "a-b.c", "ä"),
            (r"^\d+$", "12", "١"),
            (r"^[[a]+$", "[a", "]"),
            (r"^[^][]+$", "a", "["),
            (r"^[a&&b]$", "&", "c"),
            (r"^\Qa.\E$", "a.", "ab"),
            (r"^[+--]$", ",", "a"),
            (r"^{{\s*\<x\>}}$", "{{ <x>}}", "x"),
            (r"^[\p{L}[:digit:]]{1,256}$", "ä1", "-"),
        ];
        for (text, good, bad) in cases {
            let read = pattern(text).unwrap();
            assert!(read.is_match(good) && !read.is_match(bad), "{text}");
        }
    }
}
