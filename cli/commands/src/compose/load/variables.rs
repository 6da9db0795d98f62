//! Variable interpolation in Compose files (`$NAME`, `${NAME:-default}` and so on). Never reads the process environment.

use std::collections::BTreeMap;

use serde_json::Value;

use super::parts::{self, MARKING};
use crate::compose::diagnostic::{Diagnostics, KeyPath};

/// The variables available for interpolation, by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// A function that returns a variable's value.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Maximum size of an interpolated value. Variables that repeat each other would otherwise grow exponentially.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// Maximum nesting of defaults, as in `${A:-${B:-…}}`. Prevents a stack overflow.
const DEPTH_MAX: usize = 32;

/// Interpolates variables in all strings of a value, but not in keys.
pub(super) fn interpolate_all(
    value: &mut Value,
    spot: &KeyPath,
    variables: Lookup<'_>,
    remarks: &Diagnostics,
) {
    match value {
        Value::String(text) => match interpolate(text, variables) {
            Ok(filled) => {
                for name in &filled.unset {
                    let unset = format!("the variable {name} is not set");
                    if decides_access(spot, &filled.text) {
                        remarks.error(
                            spot,
                            format!("{unset}; set it, or write ${{{name}:-}} if it may be empty"),
                        );
                    } else {
                        remarks.warn(spot, format!("{unset}; using an empty string"));
                    }
                }
                let is_marked = variables(MARKING).is_some() && !parts::may_have_marks(spot);
                let plain = is_marked.then(|| parts::split(&filled.text)).flatten();
                *text = plain.map_or(filled.text, |(plain, _)| plain);
            }
            Err(why) => remarks.error(spot, why),
        },
        Value::Array(items) => {
            for item in items {
                interpolate_all(item, spot, variables, remarks);
            }
        }
        Value::Object(map) => {
            for (key, value) in map {
                interpolate_all(value, &spot.at(key), variables, remarks);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Whether a value that lacks a variable would give a site another name, namespace or password, or open a port on all addresses.
fn decides_access(spot: &KeyPath, text: &str) -> bool {
    match spot.keys()[..] {
        ["x-skiff", "namespace"]
        | ["services", _, "x-skiff", "host" | "redirect-from" | "allow" | "auth"]
        | ["services", _, "ports", "host_ip"] => true,
        ["services", _, "ports"] => text.strip_prefix(':').is_some_and(|ports| ports.contains(':')),
        _ => false,
    }
}

/// The result of interpolating a string.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Interpolated {
    /// The interpolated string.
    pub text: String,
    /// Variables that are not set and have no default.
    pub unset: Vec<String>,
}

/// Interpolates the variables in a string.
///
/// # Errors
/// A message if the syntax after a `$` is invalid or a required variable is not set.
pub(super) fn interpolate(text: &str, variables: Lookup<'_>) -> Result<Interpolated, String> {
    let mut filled = Interpolated::default();
    interpolate_into(text, variables, DEPTH_MAX, &mut filled)?;
    Ok(filled)
}

fn interpolate_into(
    text: &str,
    variables: Lookup<'_>,
    depth: usize,
    out: &mut Interpolated,
) -> Result<(), String> {
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        out.text.push_str(before);
        if let Some(after) = after.strip_prefix('$') {
            out.text.push('$');
            rest = after;
        } else if let Some(inner) = after.strip_prefix('{') {
            let (inner, after) = split_at_brace(inner)
                .ok_or_else(|| format!("{text:?}: missing }} after a variable"))?;
            let depth = depth.checked_sub(1).ok_or_else(|| {
                format!("variable defaults are nested more than {DEPTH_MAX} deep")
            })?;
            interpolate_braced(inner, variables, depth, out)?;
            rest = after;
        } else {
            let (name, after) = split_name(after);
            match name {
                "" => out.text.push('$'),
                name => push(name, variables, out),
            }
            rest = after;
        }
        if out.text.len() > VALUE_BYTES_MAX {
            return Err("the value exceeds 1 MiB".to_owned());
        }
    }
    out.text.push_str(rest);
    Ok(())
}

fn push(name: &str, variables: Lookup<'_>, out: &mut Interpolated) {
    let value = variables(name);
    if value.is_none() {
        out.unset.push(name.to_owned());
    }
    out.text.push_str(&parts::enclose(name, value.unwrap_or_default(), variables));
}

/// Interpolates the inside of `${…}`: a name, optionally followed by an operator such as `:-default`.
fn interpolate_braced(
    inner: &str,
    variables: Lookup<'_>,
    depth: usize,
    out: &mut Interpolated,
) -> Result<(), String> {
    let (name, rule) = split_name(inner);
    let wrong = || format!("\"${{{inner}}}\" is not a valid variable reference");
    if name.is_empty() {
        return Err(wrong());
    }
    if rule.is_empty() {
        push(name, variables, out);
        return Ok(());
    }
    // With a colon in the operator, as in `${NAME:-default}`, an empty variable counts as unset.
    let (counts_empty, rule) = match rule.strip_prefix(':') {
        Some(rule) => (false, rule),
        None => (true, rule),
    };
    let value = variables(name);
    let value = value.filter(|value| counts_empty || !value.is_empty());
    let mut signs = rule.chars();
    let (sign, word) = (signs.next(), signs.as_str());
    match (sign, value) {
        (Some('-' | '?'), Some(_)) => push(name, variables, out),
        (Some('-'), None) => {
            let start = out.text.len();
            interpolate_into(word, variables, depth, out)?;
            let default = out.text.split_off(start);
            out.text.push_str(&parts::enclose(name, default, variables));
        }
        (Some('+'), Some(_)) => interpolate_into(word, variables, depth, out)?,
        (Some('+'), None) => {}
        (Some('?'), None) if word.is_empty() => {
            return Err(format!("the variable {name} must be set"));
        }
        (Some('?'), None) => return Err(format!("the variable {name} must be set: {word}")),
        _ => return Err(wrong()),
    }
    Ok(())
}

fn split_name(text: &str) -> (&str, &str) {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let end = text.find(|c| !is_part(c)).unwrap_or(text.len());
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(end)
}

/// Splits `text` at the `}` that closes the current variable, skipping nested braces. If they are unbalanced, the
/// last one closes it.
fn split_at_brace(text: &str) -> Option<(&str, &str)> {
    let mut open = 0_usize;
    for (at, c) in text.char_indices() {
        match c {
            '{' => open += 1,
            '}' if open == 0 => return Some((text.get(..at)?, text.get(at + 1..)?)),
            '}' => open -= 1,
            _ => {}
        }
    }
    text.rsplit_once('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(name: &str) -> Option<String> {
        let set = BTreeMap::from([("TAG", "1.2"), ("EMPTY", "")]);
        set.get(name).map(|value| (*value).to_owned())
    }

    #[test]
    fn variables_are_interpolated() {
        let cases = [
            ("web:$TAG-a", "web:1.2-a"),
            ("web:${TAG}a", "web:1.2a"),
            ("cost: 5$$", "cost: 5$"),
            ("${NONE}-", "-, unset: NONE"),
            ("${NONE:-a}${NONE-b}${TAG:-c}", "ab1.2"),
            ("${EMPTY:-a}|${EMPTY-b}", "a|"),
            ("${NONE:-${TAG:-x}}!", "1.2!"),
            ("${TAG:+a}${NONE:+b}${EMPTY:+c}${EMPTY+d}", "ad"),
            ("${TAG:?}", "1.2"),
            ("${NONE:?say who}", "the variable NONE must be set: say who"),
            ("${EMPTY?}", ""),
            ("${EMPTY:?}", "the variable EMPTY must be set"),
            ("5$", "5$"),
            ("${TAG", "\"${TAG\": missing } after a variable"),
            ("${TAG!a}", "\"${TAG!a}\" is not a valid variable reference"),
            ("${}", "\"${}\" is not a valid variable reference"),
        ];
        for (text, expected) in cases {
            let found = match interpolate(text, &variables) {
                Ok(filled) if filled.unset.is_empty() => filled.text,
                Ok(filled) => format!("{}, unset: {}", filled.text, filled.unset.join(" ")),
                Err(why) => why,
            };
            assert_eq!(found, expected, "{text}");
        }
        let deep = format!("{}x{}", "${N:-".repeat(9999), "}".repeat(9999));
        assert!(interpolate(&deep, &variables).is_err());
    }
}
