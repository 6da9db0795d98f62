//! Adds the proxy's path to the absolute links in a pod's HTML page. The page is streamed, and no other byte changes.

use axum::body::Body;
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use http::header::{
    ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE,
};
use http::{HeaderMap, HeaderName};

/// The attributes that hold one URL.
const ATTRIBUTES: [&str; 9] =
    ["action", "background", "cite", "data", "formaction", "href", "manifest", "poster", "src"];
/// What starts and ends the parts of a page that contain no tags.
const RAW_TEXT: [(&str, &str); 4] = [
    ("script", "</script"),
    ("style", "</style"),
    ("textarea", "</textarea"),
    ("title", "</title"),
];
/// Bytes of a name or link that are examined. That is more than any proxy path; the rest passes unchanged.
const WORD_MAX: usize = 1024;

fn names_html(headers: &HeaderMap, name: HeaderName) -> bool {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.is_some_and(|value| value.to_ascii_lowercase().starts_with("text/html"))
}

/// Keeps the pod from compressing a page that a browser requests, because [`rewrite`] could not read it.
pub(super) fn request_uncompressed(headers: &mut HeaderMap) {
    if names_html(headers, ACCEPT) {
        headers.remove(ACCEPT_ENCODING);
    }
}

/// Rewrites the response if it is a whole, uncompressed HTML page. `host` is the pod's address and port.
pub(super) fn rewrite(mut response: Response, prefix: &str, host: &str) -> Response {
    let headers = response.headers_mut();
    let is_plain = !headers.contains_key(CONTENT_ENCODING) && !headers.contains_key(CONTENT_RANGE);
    if !is_plain || !names_html(headers, CONTENT_TYPE) {
        return response;
    }
    headers.remove(CONTENT_LENGTH);
    let mut page = Page {
        prefix: format!("{prefix}/"),
        origins: ["http:", "https:", ""].map(|scheme| format!("{scheme}//{host}/")),
        ..Page::default()
    };
    response.map(|body| {
        let pieces = body.into_data_stream().map(Some).chain(stream::iter([None]));
        Body::from_stream(pieces.map(move |piece| {
            match piece.transpose()? {
                Some(piece) => piece.iter().for_each(|byte| page.push(*byte)),
                None => page.flush_link(),
            }
            Ok::<_, axum::Error>(std::mem::take(&mut page.output))
        }))
    })
}

#[derive(Clone, Copy, Default)]
enum Position {
    #[default]
    Text,
    TagName,
    /// In a tag, after white space or a value.
    BetweenAttributes,
    AttributeName,
    BeforeValue,
    /// In an attribute's value, with its opening quote.
    Value(Option<u8>),
    /// In a comment or script that ends with this text.
    Until(&'static str),
}

/// An HTML tokenizer that holds back only the start of the current link.
#[derive(Default)]
struct Page {
    prefix: String,
    origins: [String; 3],
    position: Position,
    /// The position after the current tag.
    content: Position,
    /// The current name, or the last bytes of a comment or script, in lower case.
    word: Vec<u8>,
    link: Option<Vec<u8>>,
    output: Vec<u8>,
}

impl Page {
    fn push(&mut self, byte: u8) {
        self.position = self.advance(byte);
        let is_quote = matches!(self.position, Position::Value(quote) if quote == Some(byte));
        match &mut self.link {
            Some(link) if !is_quote => {
                link.push(byte);
                if link.len() == WORD_MAX {
                    self.flush_link();
                }
            }
            Some(_) | None => self.output.push(byte),
        }
    }

    fn advance(&mut self, byte: u8) -> Position {
        use Position::{
            AttributeName, BeforeValue, BetweenAttributes, TagName, Text, Until, Value,
        };
        let is_space = byte.is_ascii_whitespace();
        match self.position {
            Text => {
                self.word.clear();
                if byte == b'<' { TagName } else { Text }
            }
            Until(end) => {
                self.word.push(byte.to_ascii_lowercase());
                self.word.drain(..self.word.len().saturating_sub(end.len()));
                let is_over = self.word == end.as_bytes();
                if is_over { Text } else { Until(end) }
            }
            TagName if self.word.is_empty() && !byte.is_ascii_alphabetic() && byte != b'!' => Text,
            TagName if self.word == b"!-" && byte == b'-' => Until("-->"),
            TagName if is_space || byte == b'>' => {
                let raw = RAW_TEXT.iter().find(|(name, _)| name.as_bytes() == self.word);
                self.content = raw.map_or(Text, |(_, end)| Until(end));
                if is_space { BetweenAttributes } else { self.content }
            }
            Value(quote) if quote.map_or(is_space || byte == b'>', |quote| quote == byte) => {
                self.flush_link();
                if byte == b'>' { self.content } else { BetweenAttributes }
            }
            Value(_) => self.position,
            BetweenAttributes | AttributeName | BeforeValue if byte == b'>' => self.content,
            BetweenAttributes | AttributeName if byte == b'=' => BeforeValue,
            BetweenAttributes | AttributeName if is_space => BetweenAttributes,
            BetweenAttributes => {
                self.word = vec![byte.to_ascii_lowercase()];
                AttributeName
            }
            TagName | AttributeName => {
                self.word.truncate(WORD_MAX);
                self.word.push(byte.to_ascii_lowercase());
                self.position
            }
            BeforeValue if is_space => BeforeValue,
            BeforeValue => {
                self.link =
                    ATTRIBUTES.iter().any(|name| name.as_bytes() == self.word).then(Vec::new);
                Value(matches!(byte, b'"' | b'\'').then_some(byte))
            }
        }
    }

    fn flush_link(&mut self) {
        let Some(link) = self.link.take() else { return };
        let is_local = !link.starts_with(b"//") && !link.starts_with(self.prefix.as_bytes());
        let path = self.origins.iter().find_map(|origin| link.strip_prefix(origin.as_bytes()));
        let path = path.or_else(|| link.strip_prefix(b"/").filter(|_| is_local));
        if path.is_some() {
            self.output.extend(self.prefix.as_bytes());
        }
        self.output.extend(path.unwrap_or(&link));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn through(media: &str, page: &str) -> bytes::Bytes {
        let bytes: Vec<_> = page.bytes().map(|byte| Ok::<_, axum::Error>(vec![byte])).collect();
        let response = Response::builder()
            .header(CONTENT_TYPE, media)
            .body(Body::from_stream(stream::iter(bytes)));
        let body = rewrite(response.unwrap(), "/PROXY", "10.0.0.1:80").into_body();
        axum::body::to_bytes(body, usize::MAX).await.unwrap()
    }

    #[tokio::test]
    async fn only_links_to_the_pod_get_the_prefix() {
        let long = format!("<a href='/PROXY/{}'>", "a/".repeat(WORD_MAX));
        for expected in [
            r#"<a title="/a>" href="/PROXY/a?b=/c">href="/d"</a>"#,
            "1 < 2 <IMG hidden SRC = '/PROXY/ü'><form action=/PROXY/><a href=/PROXY/a id=/b>",
            "<a href=a><a href=''><a href=//other/a><a href=http://10.0.0.1:8080/>",
            "<script src=/PROXY/a>'<a href=/b>'</SCRIPT><!-- > <a href=/c> --><a href='/PROXY/truncated",
            &long,
        ] {
            for origin in ["", "/PROXY", "http://10.0.0.1:80"] {
                let page = expected.replace("/PROXY", origin);
                assert_eq!(through("text/html; charset=utf-8", &page).await, expected);
                assert_eq!(through("text/plain", &page).await, page);
            }
        }
    }
}
