//! Percent-encodes the bytes of a request line that nginx accepts and hyper refuses, such as a quotation mark in the
//! query. It must never change a body or a tunnel, so it acts only while hyper is certain to be between two requests.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Request, header};
use hyper::body::{Body as _, Incoming};

use super::body::Progress;
use crate::locks::lock;

/// What the next byte from the client belongs to.
#[derive(Default)]
enum Position {
    /// A request's head. Unless requests are pipelined, this is its start.
    Head,
    Path,
    Query,
    /// This body, or the next request if it is complete.
    Body(Arc<Progress>),
    /// A body that nothing reads yet.
    UnreadBody,
    /// Headers, a tunnel or HTTP/2.
    #[default]
    Other,
}

/// Follows the requests of one connection.
#[derive(Default)]
pub(super) struct RequestLine(Mutex<Position>);

impl RequestLine {
    /// Notes that a request comes next.
    pub(super) fn expect(&self) {
        *lock(&self.0) = Position::Head;
    }

    /// Notes a request's head. Call it before hyper reads again.
    pub(super) fn parsed(&self, request: &Request<Incoming>) {
        *lock(&self.0) = if request.headers().contains_key(header::UPGRADE) {
            Position::Other
        } else if request.body().is_end_stream() {
            Position::Head
        } else {
            Position::UnreadBody
        };
    }

    /// Notes the body of the current request.
    pub(super) fn follow(&self, body: Option<Arc<Progress>>) {
        let Some(body) = body else { return };
        let mut position = lock(&self.0);
        if matches!(*position, Position::UnreadBody) {
            *position = Position::Body(body);
        }
    }

    /// The replacement for bytes that were just read, if they need one.
    pub(super) fn escape(&self, read: &[u8]) -> Option<Bytes> {
        let mut position = lock(&self.0);
        let is_query = match &*position {
            Position::Path => false,
            Position::Query => true,
            Position::Head if starts_request(read) => false,
            Position::Body(body) if body.is_complete() && starts_request(read) => false,
            Position::Head | Position::Body(_) | Position::UnreadBody | Position::Other => {
                return None;
            }
        };
        let (line, rest) = split_before(read, b'\n');
        let (path, query) = if is_query { line.split_at(0) } else { split_before(line, b'?') };
        if !rest.is_empty() {
            *position = Position::Other;
        } else if !query.is_empty() {
            *position = Position::Query;
        } else if !is_query {
            *position = Position::Path;
        }
        let is_utf8 = str::from_utf8(line).is_ok();
        let is_refused = |byte: &u8| matches!(byte, b'<' | b'>') || !(is_utf8 || byte.is_ascii());
        let in_path = |byte: &u8| is_refused(byte) || *byte == b'`';
        let in_query = |byte: &u8| is_refused(byte) || *byte == b'"';
        let is_needed = path.iter().any(in_path) || query.iter().any(in_query);
        is_needed.then(|| {
            [encode(path, in_path), encode(query, in_query), rest.to_vec()].concat().into()
        })
    }
}

fn starts_request(bytes: &[u8]) -> bool {
    let (method, rest) = split_before(bytes, b' ');
    !method.is_empty()
        && method.iter().all(u8::is_ascii_uppercase)
        && rest.trim_ascii_start().starts_with(b"/")
}

fn split_before(bytes: &[u8], separator: u8) -> (&[u8], &[u8]) {
    let found = bytes.iter().position(|byte| *byte == separator);
    bytes.split_at(found.unwrap_or(bytes.len()))
}

fn encode(bytes: &[u8], is_refused: impl Fn(&u8) -> bool) -> Vec<u8> {
    let mut encoded = Vec::new();
    for byte in bytes {
        if is_refused(byte) {
            encoded.extend(format!("%{byte:02X}").bytes())
        } else {
            encoded.push(*byte)
        }
    }
    encoded
}
