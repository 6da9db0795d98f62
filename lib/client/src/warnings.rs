//! Parses the `Warning` headers that a server adds to responses, typically for requests that it still accepted.

use std::fmt;
use std::sync::Arc;

use http::HeaderMap;

/// "Miscellaneous persistent warning", the only warning code that Kubernetes uses.
const PERSISTENT: &str = "299";

/// A callback for server warnings. It may receive the same warning more than once.
#[derive(Clone)]
pub struct OnWarning(Arc<dyn Fn(&str) + Send + Sync>);

impl OnWarning {
    /// Wraps a callback, which must not block.
    pub fn new(tell: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(tell))
    }

    /// Calls the callback for each warning in the response headers.
    pub(crate) fn read(&self, headers: &HeaderMap) {
        for value in headers.get_all("warning") {
            let text = String::from_utf8_lossy(value.as_bytes());
            for warning in parse(&text) {
                (self.0)(&warning);
            }
        }
    }
}

impl fmt::Debug for OnWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnWarning(…)")
    }
}

/// Extracts the warning texts from a header value, `299 - "text"[ "date"], …` (RFC 7234, section 5.5). Stops at the
/// first malformed entry.
fn parse(header: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut rest = header.trim_start();
    while let Some((text, after)) = entry(rest) {
        warnings.extend(text);
        // Skip the optional date.
        let after = after.trim_start();
        let after = quoted(after).map_or(after, |(_, after)| after.trim_start());
        let Some(next) = after.strip_prefix(',') else {
            break;
        };
        rest = next.trim_start();
    }
    warnings
}

/// Parses the first entry. Returns its text (only if non-empty and of code 299) and the remaining input.
fn entry(header: &str) -> Option<(Option<String>, &str)> {
    let (code, rest) = header.split_once(' ')?;
    let (_, rest) = rest.split_once(' ')?;
    let (text, rest) = quoted(rest.trim_start())?;
    let is_told = code == PERSISTENT && !text.is_empty();
    Some((is_told.then_some(text), rest))
}

/// Parses a quoted string with `\` escapes and returns it with the remaining input. Control characters become spaces,
/// because they could move a terminal's cursor.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut chars = text.strip_prefix('"')?.chars();
    let mut out = String::new();
    loop {
        let c = match chars.next()? {
            '"' => return Some((out, chars.as_str())),
            '\\' => chars.next()?,
            c => c,
        };
        out.push(if c.is_control() { ' ' } else { c });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read() {
        let cases: [(&str, &[&str]); 9] = [
            (r#"299 - "unknown field \"a\\b\"""#, &[r#"unknown field "a\b""#]),
            (r#"299 - "a, b", 299 agent "c""#, &["a, b", "c"]),
            (r#"299 - "a" "Mon, 02 Jan 2006",299 - "b""#, &["a", "b"]),
            (r#"110 - "stale", 299 - "b""#, &["b"]),
            ("299 - \"ü\u{1b}[2Jx\"", &["ü [2Jx"]),
            (r#"299 - """#, &[]),
            (r#"299 - "open"#, &[]),
            ("299 -", &[]),
            ("", &[]),
        ];
        for (header, expected) in cases {
            assert_eq!(parse(header), expected, "{header}");
        }
    }
}
