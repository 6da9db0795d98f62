//! Path normalization: `/%C3%BCber` equals `/über` (RFC 3986, 6.2.2). Rules and requests are compared in normalized
//! form, so that a different encoding cannot bypass a rule.
//!
//! `%2F` and `%25` stay encoded. Decoding them would create a new segment or a new escape sequence, and nothing must be
//! decoded twice. Repeated slashes are merged, as most servers do; rule paths never contain them.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Normalizes a path: merges repeated slashes and decodes all percent-escapes except `%2F`, `%25` and invalid UTF-8.
pub(super) fn normalized(path: &str) -> Cow<'_, str> {
    // Fast path: almost no path contains escapes.
    if !path.contains('%') {
        return merge_slashes(Cow::Borrowed(path));
    }
    let mut bytes = Vec::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let [first, behind @ ..] = rest {
        rest = behind;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let code = behind.get(..2).and_then(byte);
        if code.is_some() {
            rest = behind.get(2..).unwrap_or_default();
        }
        match code {
            Some(b'/') => bytes.extend_from_slice(b"%2F"),
            // A `%` that starts no valid escape is a literal percent sign.
            Some(b'%') | None => bytes.extend_from_slice(b"%25"),
            Some(byte) => bytes.push(byte),
        }
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            write!(text, "%{byte:02X}").unwrap_or_default();
        }
    }
    merge_slashes(Cow::Owned(text))
}

fn merge_slashes(path: Cow<'_, str>) -> Cow<'_, str> {
    if !path.contains("//") {
        return path;
    }
    let mut text = path.into_owned();
    let mut before = ' ';
    text.retain(|letter| {
        let is_kept = (letter, before) != ('/', '/');
        before = letter;
        is_kept
    });
    Cow::Owned(text)
}

/// Returns a normalized path as a lenient backend server would read it: `%2F` and backslash become slashes, and a
/// semicolon ends a segment. Returns `None` if the path has none of these.
pub(super) fn lenient(plain: &str) -> Option<String> {
    if !plain.contains("%2F") && !plain.contains(['\\', ';']) {
        return None;
    }
    let slashed = plain.replace("%2F", "/").replace('\\', "/");
    let names: Vec<&str> =
        slashed.split('/').map(|part| part.split(';').next().unwrap_or_default()).collect();
    Some(merge_slashes(Cow::Owned(names.join("/"))).into_owned())
}

/// Parses two hexadecimal digits.
fn byte(digits: &[u8]) -> Option<u8> {
    let mut byte = [0];
    hex::decode_to_slice(digits, &mut byte).ok()?;
    Some(byte[0])
}

/// Percent-encodes a normalized path for use in a URL.
pub(super) fn percent_encode(path: &str) -> String {
    let mut text = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/%".contains(&byte) {
            text.push(char::from(byte));
        } else {
            write!(text, "%{byte:02X}").unwrap_or_default();
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn equivalent_paths_normalize_equally_and_others_do_not() {
        let cases = [
            ("/a/b", "/a/b"),
            ("/über", "/über"),
            ("/%C3%BCber", "/über"),
            ("/%c3%bcber", "/über"),
            ("/%61dmin", "/admin"),
            ("/a%20b", "/a b"),
            ("/%40me", "/@me"),
            ("/a%2fb", "/a%2Fb"),
            ("/%2561dmin", "/%2561dmin"),
            ("/100%", "/100%25"),
            ("/100%25", "/100%25"),
            ("/%zz", "/%25zz"),
            ("/%FFa", "/%FFa"),
            ("/%E2%82/", "/%E2%82/"),
            ("//a///b//", "/a/b/"),
        ];
        for (path, expected) in cases {
            assert_eq!(normalized(path), expected, "{path}");
        }
    }

    proptest! {
        /// A path normalizes to the same result no matter which characters are percent-encoded.
        #[test]
        fn percent_encoding_does_not_change_the_normalized_path(
            path in "/?([a-zü€%;@ ]{1,4}/?){0,6}",
            coded_too in proptest::collection::vec(any::<bool>(), 96),
        ) {
            let mut spelled = String::new();
            for (byte, code) in path.bytes().zip(coded_too) {
                let must = !byte.is_ascii() || byte == b'%';
                if must || (code && byte != b'/') {
                    write!(spelled, "%{byte:02x}").unwrap();
                } else {
                    spelled.push(char::from(byte));
                }
            }
            let expected = path.replace('%', "%25");
            prop_assert_eq!(normalized(&spelled), expected.as_str());
            prop_assert_eq!(normalized(&expected), expected.as_str(), "nothing is left to do");
            let sent = percent_encode(&expected);
            prop_assert_eq!(normalized(&sent), expected.as_str());
            let sent = format!("/{sent}");
            prop_assert!(sent.parse::<http::uri::PathAndQuery>().is_ok(), "{}", sent);
        }
    }
}
