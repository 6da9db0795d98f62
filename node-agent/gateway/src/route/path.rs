//! Removes `.` and `..` segments from a request path before routing (RFC 3986, 5.2.4 and 6.2.2.3). Otherwise
//! `/pub/../admin` would match a rule for `/pub`, while the service would read it as `/admin`.

use std::borrow::Cow;

/// Error for a request path that backend servers would interpret in different ways. Some treat an encoded slash, a
/// backslash or a semicolon as the end of a `..` segment, and others do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ambiguous;

/// Removes dot segments from a path, including percent-encoded ones.
///
/// # Errors
/// [`Ambiguous`] if only some servers would see a dot segment.
pub fn without_dots(path: &str) -> Result<Cow<'_, str>, Ambiguous> {
    // Fast path: almost no path contains these characters.
    if !path.contains("/.") && !path.contains(['%', '\\']) {
        return Ok(Cow::Borrowed(path));
    }
    let segments = path.strip_prefix('/').unwrap_or(path).split('/');
    let mut kept: Vec<&str> = Vec::new();
    let (mut ends_open, mut found) = (false, false);
    for segment in segments {
        ends_open = false;
        match dots(segment)? {
            0 => kept.push(segment),
            count => {
                (ends_open, found) = (true, true);
                if count == 2 {
                    kept.pop();
                }
            }
        }
    }
    if !found {
        return Ok(Cow::Borrowed(path));
    }
    if ends_open {
        kept.push("");
    }
    Ok(Cow::Owned(format!("/{}", kept.join("/"))))
}

/// Returns 1 for a `.` segment, 2 for `..` and 0 for any other.
fn dots(segment: &str) -> Result<usize, Ambiguous> {
    let plain = segment.replace("%2e", ".").replace("%2E", ".");
    match plain.as_str() {
        "." => return Ok(1),
        ".." => return Ok(2),
        _ => {}
    }
    let slashes = ["%2f", "%2F", "%5c", "%5C", "\\"];
    let plain = slashes.iter().fold(plain, |text, slash| text.replace(slash, "/"));
    let plain = plain.replace("%3b", ";").replace("%3B", ";");
    let mut names = plain.split('/').filter_map(|part| part.split(';').next());
    if names.any(|name| name == "." || name == "..") {
        return Err(Ambiguous);
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn dot_segments_are_gone_before_rules_are_looked_at() {
        let cases = [
            ("/", Ok("/")),
            ("/pub/a.b/..c/.well-known", Ok("/pub/a.b/..c/.well-known")),
            ("/pub/../admin", Ok("/admin")),
            ("/pub/%2e%2E/admin", Ok("/admin")),
            ("/pub/.%2e/admin", Ok("/admin")),
            ("/a/b/c/./../../g", Ok("/a/g")),
            ("/a/b/..", Ok("/a/")),
            ("/a/b/.", Ok("/a/b/")),
            ("/../../a", Ok("/a")),
            ("/..", Ok("/")),
            ("/a//../b", Ok("/a/b")),
            ("/a//b", Ok("/a//b")),
            ("/group%2Fproject/100%25", Ok("/group%2Fproject/100%25")),
            ("/pub/..%2fadmin", Err(Ambiguous)),
            ("/pub%2F..%2Fadmin", Err(Ambiguous)),
            ("/pub/..\\admin", Err(Ambiguous)),
            ("/pub/%2e%2e%5cadmin", Err(Ambiguous)),
            ("/pub/..;/admin", Err(Ambiguous)),
            ("/pub/..;a=b/admin", Err(Ambiguous)),
            ("*", Ok("*")),
        ];
        for (path, expected) in cases {
            let found = without_dots(path);
            assert_eq!(found.as_deref().map_err(|err| *err), expected, "{path}");
        }
    }

    /// The path segments as seen by a backend that percent-decodes the path before it resolves dot segments.
    fn as_a_lenient_server_reads_it(path: &str) -> Vec<String> {
        let plain = path.to_ascii_lowercase().replace("%2e", ".");
        let plain = plain.replace("%2f", "/").replace("%5c", "/").replace('\\', "/");
        let mut kept = Vec::new();
        for segment in plain.split('/') {
            match segment.split(';').next().unwrap_or_default() {
                "" | "." => {}
                ".." => {
                    kept.pop();
                }
                name => kept.push(name.to_owned()),
            }
        }
        kept
    }

    proptest! {
        /// An accepted path has no dot segments under any decoding, so a backend sees the same prefix that the routing
        /// rules matched.
        #[test]
        fn no_server_finds_dots_in_what_is_left(path in "(/|%2f|%5C|\\\\|\\.|%2e|%2E|;|a|b){0,12}") {
            let path = format!("/{path}");
            if let Ok(left) = without_dots(&path) {
                let names = left.split(['/', '\\']).map(str::to_ascii_lowercase);
                let names = names.flat_map(|name| {
                    let parts = name.replace("%2f", "/").replace("%5c", "/").replace("%2e", ".");
                    parts.split('/').map(str::to_owned).collect::<Vec<_>>()
                });
                let names = names.map(|name| name.split(';').next().unwrap_or_default().to_owned());
                let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
                prop_assert_eq!(names, as_a_lenient_server_reads_it(&left));
                let again = without_dots(&left);
                prop_assert_eq!(again, Ok(left.clone()), "nothing is left to do");
            }
        }
    }
}
