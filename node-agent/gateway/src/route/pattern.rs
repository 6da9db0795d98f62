//! Regular expression paths, compatible with ingress-nginx. Pure. Matching takes linear time in the path length for any
//! expression.

mod look_ahead;

use regex::{Captures, Regex, RegexBuilder};

use super::normalize::normalized;

/// Memory limit for a compiled expression. Realistic expressions need far less.
const BYTES_MAX: usize = 256 * 1024;
/// Maximum length of an expression in bytes. Parsing takes memory before `BYTES_MAX` applies.
const TEXT_MAX: usize = 4096;
/// Maximum number of look-aheads in a path. Each is compiled and matched separately.
const LOOK_AHEADS_MAX: usize = 8;

/// A regular expression, equal to any other with the same source text.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: Box<str>,
    regex: Regex,
    /// The look-aheads, each with whether it must match.
    conditions: Vec<(Regex, bool)>,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Pattern {}

impl Pattern {
    /// Compiles a path. It is anchored at the start of the request path and is case-insensitive.
    ///
    /// # Errors
    /// A message for the user if the expression is invalid or too large.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let anchored = |part: &str| {
            compile(&format!("(?i)^(?:{part})")).map_err(|why| format!("the path {text:?} {why}"))
        };
        let (mut rest, mut conditions) = (text.to_owned(), Vec::new());
        while conditions.len() < LOOK_AHEADS_MAX
            && let Some(split) = look_ahead::split_first(&rest)
        {
            conditions.push((anchored(&split.condition)?, split.must_match));
            rest = split.rest;
        }
        Ok(Self { text: text.into(), regex: anchored(&rest)?, conditions })
    }

    /// Compiles a case-sensitive expression that may match anywhere.
    pub(super) fn unanchored(text: &str) -> Result<Self, String> {
        Self::with_regex(text, text)
    }

    /// Matches the paths that begin with `path`, even in the middle of a segment.
    pub(super) fn string_prefix(path: &str) -> Option<Self> {
        let path = normalized(path);
        Self::with_regex(&path, &format!("^{}", regex::escape(&path))).ok()
    }

    /// Stands in for an unsupported expression: matches every path that begins with its literal start.
    pub(super) fn covering(text: &str) -> Option<Self> {
        let end = text.find(|c| "\\.+*?()|[{^$".contains(c));
        let (start, rest) = text.split_at(end.unwrap_or(text.len()));
        let optional = if rest.starts_with(['*', '?', '{']) { "?" } else { "" };
        Self::with_regex(text, &format!("(?i)^{}{optional}", regex::escape(start))).ok()
    }

    fn with_regex(text: &str, regex: &str) -> Result<Self, String> {
        Ok(Self { text: text.into(), regex: compile(regex)?, conditions: Vec::new() })
    }

    /// The source text of the expression.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Whether the normalized `path` matches.
    pub(super) fn is_match(&self, path: &str) -> bool {
        let holds = |(regex, must_match): &(Regex, bool)| regex.is_match(path) == *must_match;
        self.regex.is_match(path) && self.conditions.iter().all(holds)
    }

    /// The capture groups in a normalized path that matches.
    pub(super) fn captures<'a>(&self, path: &'a str) -> Option<Captures<'a>> {
        self.regex.captures(path)
    }
}

fn compile(text: &str) -> Result<Regex, &'static str> {
    if text.len() > TEXT_MAX {
        return Err("is too large");
    }
    let regex = RegexBuilder::new(text).size_limit(BYTES_MAX).dfa_size_limit(BYTES_MAX).build();
    regex.map_err(|error| {
        if matches!(error, regex::Error::CompiledTooBig(_)) {
            "is too large"
        } else {
            "is not a supported regular expression"
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_aheads_at_a_fixed_position_are_evaluated() {
        // Columns: the expression, a path that matches, its last capture group, and a path that does not match.
        let cases = [
            ("/(?!admin)(.*)", "/a/admin", "a/admin", "/ADMIN/a"),
            ("/((?!api|[)]).*)", "/app", "app", "/)"),
            ("/a(/|$)(?!(b|c)/)(?!d)(.*)", "/a/b", "b", "/a/c/"),
            (r"/v1\.0/(?=.*\.js$)(.+)", "/v1.0/a.js", "a.js", "/v1.0/a.css"),
        ];
        for (text, matching, group, other) in cases {
            let pattern = Pattern::parse(text).unwrap();
            assert!(pattern.is_match(matching) && !pattern.is_match(other), "{text}");
            let groups = pattern.captures(matching).unwrap();
            assert_eq!(&groups[groups.len() - 1], group, "{text}");
        }
        let numbered = Pattern::parse("/(?!(a|b))(.*)").unwrap();
        assert_eq!(&numbered.captures("/c").unwrap()[2], "c");
    }

    #[test]
    fn expensive_patterns_are_refused() {
        let look_aheads =
            ["/.*(?!a)", "/((?!a).)*", "/((?!a)b|c)", "/(a|(?!b))", "/(?!a)?", "/(?=(a))", "/(?!a"];
        for text in
            ["/(a", "/(.)\\1", "/(?<!a)", "/((a{100}){100}){100}"].into_iter().chain(look_aheads)
        {
            assert!(Pattern::parse(text).is_err(), "{text}");
        }
        // This pattern takes exponential time in a backtracking regex engine.
        let slow = Pattern::parse("/(a+)+$").unwrap();
        assert!(!slow.is_match(&format!("/{}b", "a".repeat(5000))));
    }
}
