//! Remembers how far a log has been printed, so that a new request for it repeats no line and skips none. Pure.
//!
//! Lines are identified by their timestamps. One timestamp is not enough: two lines may share it, and stdout and stderr
//! are stamped separately, so a log is not strictly in order.

use std::collections::VecDeque;

use jiff::Timestamp;

/// Number of timestamps remembered: far more than the lines by which stdout and stderr can be out of order.
const RECENT_MAX: usize = 256;

/// The timestamps of the lines that were printed last.
#[derive(Debug, Default)]
pub(super) struct Position(VecDeque<Timestamp>);

/// Recognizes the lines at the start of a response that were printed before.
#[derive(Debug)]
pub(super) struct Overlap {
    /// The printed lines that have not appeared again yet, sorted.
    expected: Vec<Timestamp>,
    /// No line up to this time is wanted.
    floor: Option<Timestamp>,
}

impl Position {
    pub(super) fn advance(&mut self, stamp: Timestamp) {
        if self.0.len() == RECENT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(stamp);
    }

    /// The time from which to request the log again; `None` if no line has been printed.
    pub(super) fn resume_at(&self) -> Option<Timestamp> {
        self.0.iter().min().copied()
    }

    /// The filter for a response that starts at or before [`Self::resume_at`].
    pub(super) fn overlap(&self) -> Overlap {
        let mut expected = Vec::from(self.0.clone());
        expected.sort();
        let floor = self.resume_at();
        Overlap { expected, floor }
    }
}

impl Overlap {
    /// Whether the next line of the response must be skipped.
    pub(super) fn repeats(&mut self, stamp: Timestamp) -> bool {
        match self.expected.binary_search(&stamp) {
            Ok(index) => {
                self.expected.remove(index);
                true
            }
            Err(_) => !self.expected.is_empty() && Some(stamp) <= self.floor,
        }
    }
}

/// Splits a line into its timestamp and its text. The later parts of a very long line have no timestamp.
pub(super) fn split(line: &[u8]) -> (Option<Timestamp>, &[u8]) {
    let stamped = || {
        let mut parts = line.splitn(2, |byte| *byte == b' ');
        let stamp: Timestamp = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
        Some((Some(stamp), parts.next()?))
    };
    stamped().unwrap_or((None, line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_log_continues_at_the_next_line() {
        let long: Vec<i64> = (1..1000).collect();
        // Columns: case, the times of the log's lines, the first printed line, the first line that is not printed.
        let cases: [(&str, &[i64], usize, usize); 7] = [
            ("nothing printed", &[1, 2], 0, 0),
            ("in order", &[1, 2, 3, 4], 0, 2),
            ("after --tail", &[1, 2, 3, 4], 2, 3),
            ("equal times", &[1, 2, 2, 2, 3], 0, 2),
            ("an earlier time follows", &[1, 4, 3, 5], 0, 2),
            ("the clock was set back", &[5, 6, 1, 2], 0, 2),
            ("more than is remembered", &long, 0, 900),
        ];
        let at = |time: i64| Timestamp::from_second(time).unwrap();
        for (case, log, first, end) in cases {
            let mut position = Position::default();
            for time in &log[first..end] {
                position.advance(at(*time));
            }
            let mut overlap = position.overlap();
            let new = log.iter().copied().filter(|time| !overlap.repeats(at(*time)));
            assert_eq!(new.collect::<Vec<_>>(), log[end..], "{case}");
        }
    }

    #[test]
    fn only_a_leading_timestamp_is_removed() {
        let cases = [
            ("2026-01-02T03:04:05.000000006Z  a b", true, " a b"),
            ("2026-01-02T03:04:05.000000006Z ", true, ""),
            ("a b", false, "a b"),
        ];
        for (line, is_stamped, text) in cases {
            let (stamp, found) = split(line.as_bytes());
            assert_eq!((stamp.is_some(), found), (is_stamped, text.as_bytes()));
        }
    }
}
