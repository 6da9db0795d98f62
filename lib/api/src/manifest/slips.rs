//! Names the slips that are hard to see in a text: tabs, no-break spaces and Markdown fences, as copying from a web page
//! leaves them, and keys that YAML reads as booleans.

use super::nesting::tokens;
use super::scalars::parse_bool;

const NO_BREAK_SPACE: char = '\u{a0}';
const FENCE_REMEDY: &str = "remove the Markdown fence";
const SPACE_REMEDY: &str = "replace the no-break space with a space";
const TEMPLATE_REMEDY: &str =
    "this is a template; render it first, for example with `helm template`";
const TAB_REMEDY: &str = "replace the tab with spaces; YAML cannot be indented with tabs";

/// A line, starting at 1, and how to correct it.
pub type Slip = (usize, &'static str);

/// The first no-break space that stands for an indentation, or for the space after a key or a dash. The parser may accept
/// such a text, with a meaning that nobody intends.
#[must_use]
pub fn misleading_space(text: &str) -> Option<Slip> {
    if !text.contains(NO_BREAK_SPACE) {
        return None;
    }
    let mut value_line = 0;
    for token in tokens(text.as_bytes()) {
        let word = str::from_utf8(token.text).ok()?.split(' ').next()?;
        let is_plain = !word.starts_with(['"', '\'', '|', '>']);
        if is_plain
            && token.line != value_line
            && let Some((before, _)) = word.split_once(NO_BREAK_SPACE)
            && (["", "-"].contains(&before) || before.ends_with(':'))
        {
            return Some((token.line, SPACE_REMEDY));
        }
        if word == ":" {
            value_line = token.line;
        }
    }
    None
}

/// The slip that explains a syntax error in the line `failed`.
#[must_use]
pub fn cause_of_error(text: &str, failed: usize) -> Option<Slip> {
    let is_fence = |line: &str| line.starts_with("```") || line.starts_with("~~~");
    if let Some(index) = text.lines().position(is_fence) {
        return Some((index + 1, FENCE_REMEDY));
    }
    let line = text.lines().nth(failed.checked_sub(1)?)?;
    let code = line.split('#').next()?;
    let content = line.trim_start_matches([' ', '-']);
    if content.starts_with("```") {
        Some((failed, FENCE_REMEDY))
    } else if code.contains(": {{") || content.starts_with("{{") {
        Some((failed, TEMPLATE_REMEDY))
    } else if content.starts_with('\t') {
        Some((failed, TAB_REMEDY))
    } else {
        code.contains(NO_BREAK_SPACE).then_some((failed, SPACE_REMEDY))
    }
}

/// Warnings about a manifest that [`super::parse`] accepts: one for each unquoted key, such as `on` or `y`, that becomes
/// `true` or `false`. `file` names the source.
#[must_use]
pub fn warnings(file: &str, text: &str) -> Vec<String> {
    /// More would hide the command's output.
    const WARNINGS_MAX: usize = 16;
    let mut found = Vec::new();
    let mut all = tokens(text.as_bytes()).peekable();
    while let Some(token) = all.next()
        && found.len() < WARNINGS_MAX
    {
        if let Ok(key) = str::from_utf8(token.text)
            && let Some(value) = parse_bool(key)
            && all.peek().is_some_and(|next| next.text == b":")
        {
            let line = token.line;
            found.push(format!(
                "{file}:{line}: YAML reads the key {key} as \"{value}\"; to keep it, write \"{key}\""
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::parse;

    #[test]
    fn invisible_slips_are_named() {
        let rows = [
            ("a:\n\tb: 1", "4: replace the tab"),
            ("a:\n  b: 1\n\tc: 1", "5: replace the tab"),
            ("a: |\n\tb", "4: replace the tab"),
            ("a:\n-\tb: 1", "4: replace the tab"),
            ("a: {{ .Values.a }}", "3: this is a template"),
            ("a: 1\n```", "4: remove the Markdown fence"),
            ("---\nTry this\n```yaml\na: 1", "5: remove the Markdown fence"),
            ("a:\n\u{a0}\u{a0}b: 1", "4: replace the no-break space"),
            ("a:\n  b:\u{a0}1", "4: replace the no-break space"),
            ("a:\n  -\u{a0}b", "4: replace the no-break space"),
            ("a:\n- b:\u{a0}1", "4: replace the no-break space"),
            ("a: |\n  ```\n  \tb:\u{a0}1\n  ```", ""),
            ("a: Note:\u{a0}1\u{a0}km\t# b\nb: '\u{a0}'", ""),
        ];
        for (rest, expected) in rows {
            let text = format!("apiVersion: v1\nkind: A\n{rest}\n");
            let error = parse("a.yaml", &text).err().map(|error| error.to_string());
            match error {
                Some(error) => assert!(
                    !expected.is_empty() && error.starts_with(&format!("a.yaml:{expected}")),
                    "{rest}: {error}"
                ),
                None => assert_eq!(expected, "", "{rest}"),
            }
        }
        let fenced = parse("a.json", "```json\n{}\n```").unwrap_err();
        assert_eq!(fenced.to_string(), "a.json:1: remove the Markdown fence");
    }

    #[test]
    fn a_key_that_becomes_a_boolean_gets_a_warning() {
        assert_eq!(
            warnings("a.yaml", "a: yes\n'n': 1\n---\nb: {x: 1, y: 2}"),
            [r#"a.yaml:4: YAML reads the key y as "true"; to keep it, write "y""#]
        );
    }
}
