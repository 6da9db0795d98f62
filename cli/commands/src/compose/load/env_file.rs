//! Parses `.env` files, and those of `env_file` and `label_file`, as Docker Compose does.

use super::variables::{Lookup, Variables, interpolate};

/// Maximum total size of a file's values after interpolation, in bytes.
const VALUES_BYTES_MAX: usize = 8 << 20;

/// Adds a file's variables to `read`. A reference is looked up in `outer` first, then in `read`. Returns the variables
/// that were referred to but are not set.
///
/// # Errors
/// A message with the line number and the problem.
pub(super) fn parse(
    text: &str,
    outer: Lookup<'_>,
    read: &mut Variables,
) -> Result<Vec<String>, String> {
    let (mut rest, mut unset, mut bytes) = (text.trim_start(), Vec::new(), 0);
    while !rest.is_empty() {
        let (before, _) = text.split_at(text.len() - rest.len());
        let wrong = |why: String| format!("line {}: {why}", before.matches('\n').count() + 1);
        if rest.starts_with('#') {
            rest = split_line(rest).1.trim_start();
            continue;
        }
        let (name, after) = name(rest).map_err(wrong)?;
        let Some(after) = after.strip_prefix(['=', ':']) else {
            read.extend(outer(name).map(|value| (name.to_owned(), value)));
            rest = after.trim_start();
            continue;
        };
        let (template, after) =
            value(after).ok_or_else(|| wrong("a quote is not closed".into()))?;
        let lookup = |name: &str| outer(name).or_else(|| read.get(name).cloned());
        let filled = interpolate(&template, &lookup).map_err(wrong)?;
        bytes += filled.text.len();
        if bytes > VALUES_BYTES_MAX {
            return Err(wrong("the values exceed 8 MiB".into()));
        }
        unset.extend(filled.unset);
        read.insert(name.to_owned(), filled.text);
        rest = after.trim_start();
    }
    Ok(unset)
}

/// Adds the variables of a file with `format: raw`, whose values are taken literally.
pub(super) fn parse_raw(text: &str, outer: Lookup<'_>, read: &mut Variables) -> Result<(), String> {
    for (at, line) in text.lines().map(str::trim_start).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = match line.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (line, outer(line)),
        };
        if name.is_empty() || name.contains([' ', '\t']) {
            return Err(format!("line {}: {name:?} is not a valid variable name", at + 1));
        }
        read.extend(value.map(|value| (name.to_owned(), value)));
    }
    Ok(())
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Splits off the name at the start of an assignment.
fn name(text: &str) -> Result<(&str, &str), String> {
    let exported = text.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let text = exported.unwrap_or(text);
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    if !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return Err(format!("{name:?} is not a valid variable name"));
    }
    Ok((name, rest))
}

/// Splits off a value, as a template for interpolation. `None` if a quote is not closed.
fn value(text: &str) -> Option<(String, &str)> {
    let text = text.trim_start_matches(|c: char| c.is_whitespace() && c != '\n');
    let mut chars = text.chars();
    let Some(quote @ ('"' | '\'')) = chars.next() else {
        let (line, rest) = split_line(text);
        let bare = line.split_once(" #").map_or(line, |(bare, _)| bare);
        return Some((bare.trim_end().to_owned(), rest));
    };
    let mut value = String::new();
    loop {
        match chars.next()? {
            '"' if quote == '"' => return Some((value, chars.as_str())),
            '\'' if quote == '\'' => return Some((value.replace('$', "$$"), chars.as_str())),
            '\\' => match chars.next()? {
                next if next == quote => value.push(next),
                next if quote == '"' => unescape(next, &mut chars, &mut value),
                next => value.extend(['\\', next]),
            },
            other => value.push(other),
        }
    }
}

/// Appends the meaning of a backslash that is followed by `letter` inside double quotes.
fn unescape(letter: char, rest: &mut std::str::Chars<'_>, value: &mut String) {
    let mut controls = "abfnrtv\\".chars().zip("\x07\x08\x0c\n\r\t\x0b\\".chars());
    let octal = rest.as_str().get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
    match (letter, controls.find(|(known, _)| *known == letter), octal) {
        (_, Some((_, control)), _) => value.push(control),
        ('$', ..) => value.push_str("$$"),
        ('0', _, Some(code)) => {
            value.push(code.into());
            rest.nth(2);
        }
        ('0', _, None) => value.push('\\'),
        _ => value.extend(['\\', letter]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_their_line() {
        let doubling = format!("A=xx\n{}", "A=$A$A\n".repeat(64));
        for (text, expected) in [
            ("\nA='x", "line 2: a quote is not closed"),
            ("A B=x", "line 1: \"A B\" is not a valid variable name"),
            (&doubling, "line 21: the value exceeds 1 MiB"),
        ] {
            assert_eq!(parse(text, &|_| None, &mut Variables::new()).unwrap_err(), expected);
        }
    }
}
