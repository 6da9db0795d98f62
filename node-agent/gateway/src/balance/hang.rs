//! Tells a request that hung from a long poll, when its client has left before the response began.

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};

use super::Tick;

/// A client that leaves sooner has changed its mind, in milliseconds.
const PATIENCE_MIN_MS: Tick = 1_500;

const EVENTS: &str = "text/event-stream";
const GRPC: &str = "application/grpc";

/// How an endpoint has answered so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Answers {
    /// When its last response began.
    pub last: Tick,
    /// The longest time that it has taken for one, in milliseconds.
    pub slowest_ms: Tick,
}

/// Whether a request that waited in vain from `began` until `now` hung: its endpoint has answered nobody meanwhile,
/// and has never been that slow.
#[must_use]
pub fn has_hung(answers: Answers, began: Tick, now: Tick) -> bool {
    let waited_ms = now.saturating_sub(began);
    waited_ms >= PATIENCE_MIN_MS && waited_ms > answers.slowest_ms && answers.last <= began
}

/// Whether a request asks for a stream, whose response may begin only with its first message.
#[must_use]
pub fn asks_for_stream(headers: &HeaderMap) -> bool {
    starts(headers.get(ACCEPT), EVENTS) || starts(headers.get(CONTENT_TYPE), GRPC)
}

/// Whether a response is a stream, whose end cannot be foreseen.
#[must_use]
pub fn is_stream(headers: &HeaderMap) -> bool {
    let content_type = headers.get(CONTENT_TYPE);
    starts(content_type, EVENTS) || starts(content_type, GRPC)
}

fn starts(value: Option<&HeaderValue>, prefix: &str) -> bool {
    value.is_some_and(|value| value.as_bytes().starts_with(prefix.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unusual_silence_is_a_hang() {
        // The request begins at 10 s. Columns: the last answer, the slowest one, and the time when the client leaves.
        let cases = [
            ("a locked database", 9_000, 200, 12_000, true),
            ("no answer ever", 0, 0, 40_000, true),
            ("an impatient client", 9_000, 200, 10_300, false),
            ("others are answered", 11_000, 200, 40_000, false),
            ("a long poll", 9_000, 25_000, 30_000, false),
            ("longer than any poll", 9_000, 25_000, 50_000, true),
        ];
        for (name, last, slowest_ms, now, expected) in cases {
            let answers = Answers { last, slowest_ms };
            assert_eq!(has_hung(answers, 10_000, now), expected, "{name}");
        }
    }
}
