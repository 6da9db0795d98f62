//! Groups requests by their method and the pattern of their path. A pattern is shown to others than the visitor, so it
//! never has a query, an ID, a token, or a character with a meaning in a message.

use std::fmt;

use http::Method;

/// How many segments of a path count.
const SEGMENTS_MAX: usize = 3;
/// A longer segment may be a token or a title.
const SEGMENT_BYTES_MAX: usize = 20;

/// What a request asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    pub(crate) method: &'a Method,
    pub(crate) path: &'a str,
}

impl<'a> Target<'a> {
    fn method(self) -> &'static str {
        match *self.method {
            Method::GET | Method::HEAD => "GET",
            Method::POST => "POST",
            Method::PUT => "PUT",
            Method::PATCH => "PATCH",
            Method::DELETE => "DELETE",
            _ => "*",
        }
    }

    fn segments(self) -> impl Iterator<Item = &'a str> {
        let is_word = |segment: &str| {
            segment.len() <= SEGMENT_BYTES_MAX
                && segment.bytes().all(|byte| byte.is_ascii_lowercase() || b"-_.".contains(&byte))
        };
        let is_version = |segment: &str| matches!(segment.as_bytes(), [b'v', b'0'..=b'9']);
        let segments = self.path.split('/').filter(|segment| !segment.is_empty());
        segments
            .take(SEGMENTS_MAX)
            .map(move |segment| if is_word(segment) || is_version(segment) { segment } else { "*" })
    }
}

/// The requests with the same method and pattern.
#[derive(Debug)]
pub(super) struct Page {
    method: &'static str,
    segments: Vec<String>,
}

impl Page {
    pub(super) fn of(target: Target<'_>) -> Self {
        Self { method: target.method(), segments: target.segments().map(str::to_owned).collect() }
    }

    pub(super) fn has(&self, target: Target<'_>) -> bool {
        self.method == target.method() && target.segments().eq(&self.segments)
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} /{}", self.method, self.segments.join("/"))
    }
}
