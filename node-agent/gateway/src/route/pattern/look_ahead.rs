//! Splits a look-ahead off a regular expression, because the `regex` crate has none. `/(?!admin)(.*)` becomes `/(.*)`
//! and the condition that `/admin` does not match.
//!
//! That is equivalent only if every match passes the look-ahead exactly once, at the same position. No other look-ahead
//! is split off.

/// An expression without its first look-ahead.
pub(super) struct Split {
    /// The expression up to the look-ahead, followed by the look-ahead's content.
    pub(super) condition: String,
    pub(super) must_match: bool,
    pub(super) rest: String,
}

const QUANTIFIERS: [char; 4] = ['*', '+', '?', '{'];

pub(super) fn split_first(text: &str) -> Option<Split> {
    let (before, must_match, tail) = operators(text).find_map(|(at, _)| {
        let (before, tail) = text.split_at(at);
        let (opening, tail) = tail.split_at_checked(3)?;
        matches!(opening, "(?=" | "(?!").then(|| (before, opening == "(?=", tail))
    })?;
    let (content, after) = split_at_closing(tail)?;
    let opens_group = |(at, c)| c == '(' && !content.split_at(at).1.starts_with("(?:");
    let groups = operators(content).filter(|operator| opens_group(*operator)).count();
    // At most one alternative of `(/|$)` matches at any position.
    let fixed = before.replace("(/|$)", "/").replace("(?:", "(");
    let is_fixed = operators(&fixed).all(|(_, c)| c != '|' && !QUANTIFIERS.contains(&c));
    if !is_fixed || !is_passed_once(after) || (must_match && groups > 0) {
        return None;
    }
    let count = |wanted| operators(before).filter(|(_, c)| *c == wanted).count();
    let closing = ")".repeat(count('(').checked_sub(count(')'))?);
    Some(Split {
        condition: format!("{before}(?:{content}){closing}"),
        must_match,
        // Empty groups keep the numbers of the later ones.
        rest: format!("{before}{}{after}", "()".repeat(groups)),
    })
}

/// Whether the position before `after` is neither repeated, optional nor in one of several alternatives.
fn is_passed_once(after: &str) -> bool {
    let (mut depth, mut group_end) = (0_usize, 0);
    operators(after).all(|(at, c)| {
        match (c, depth) {
            ('(', _) => depth += 1,
            (')', 0) => group_end = at + 1,
            (')', _) => depth -= 1,
            ('|', 0) => return false,
            _ => {}
        }
        group_end != at || !QUANTIFIERS.contains(&c)
    })
}

/// Splits at the parenthesis that closes the group in which `text` begins.
fn split_at_closing(text: &str) -> Option<(&str, &str)> {
    let mut depth = 1;
    let (at, _) = operators(text).find(|(_, c)| {
        depth += i32::from(*c == '(') - i32::from(*c == ')');
        depth == 0
    })?;
    text.get(..at).zip(text.get(at + 1..))
}

/// The characters that are neither escaped nor in a character class, with their offsets.
fn operators(text: &str) -> impl Iterator<Item = (usize, char)> {
    let (mut is_escaped, mut in_class) = (false, false);
    text.char_indices().filter(move |(_, c)| {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '[' => in_class = true,
            ']' => in_class = false,
            _ => return !in_class,
        }
        false
    })
}
