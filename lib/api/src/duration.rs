//! Durations: `500ms`, `30s`, `5m`, `1h30m`, `7d`, `1d12h`. A number without a unit means seconds. Skiff's annotations,
//! settings and flags all have the grammar of [`read`]. Only Kubernetes' own fields have that of [`parse_go`].

use std::time::Duration;

/// The longest accepted duration.
const MAX: Duration = Duration::from_secs(24 * 3600);

/// Parses a duration of any length. A negative one is invalid.
#[must_use]
pub fn read(text: &str) -> Option<Duration> {
    let seconds = text.parse::<u32>().ok().map(|seconds| Duration::from_secs(seconds.into()));
    seconds.or_else(|| parse_with_days(text).filter(|_| !text.starts_with('-')))
}

/// Like [`read`], from a millisecond to a day.
///
/// # Errors
/// A message that describes the valid values.
pub fn parse(text: &str) -> Result<Duration, String> {
    read(text)
        .filter(|found| (Duration::from_millis(1)..=MAX).contains(found))
        .ok_or_else(|| "must be a duration like 500ms, 30s, 5m or 1h30m, at most 24h".to_owned())
}

/// Like [`parse_go`], with `d` for days, as in `7d` or `1d12h`.
#[must_use]
pub fn parse_with_days(text: &str) -> Option<Duration> {
    let in_hours = text.split_inclusive(char::is_alphabetic).map(|part| {
        let days = part.strip_suffix('d').and_then(|days| days.parse::<u32>().ok());
        days.map_or_else(|| part.to_owned(), |days| format!("{}h", u64::from(days) * 24))
    });
    parse_go(&in_hours.collect::<String>())
}

/// Parses the syntax of Go's `time.ParseDuration`, such as `1h30m` or `1.5s`. A negative duration counts as zero.
#[must_use]
pub fn parse_go(text: &str) -> Option<Duration> {
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    let is_digit = |c: char| c.is_ascii_digit() || c == '.';
    let mut nanos = 0.0;
    loop {
        let (number, tail) = rest.split_at_checked(rest.find(|c| !is_digit(c))?)?;
        let (unit, tail) = tail.split_at_checked(tail.find(is_digit).unwrap_or(tail.len()))?;
        let unit = match unit {
            "h" => 3600e9,
            "m" => 60e9,
            "s" => 1e9,
            "ms" => 1e6,
            "us" | "µs" | "μs" => 1e3,
            "ns" => 1.0,
            _ => return None,
        };
        nanos += (number.parse::<f64>().ok()? * unit).round();
        rest = tail;
        if rest.is_empty() {
            break;
        }
    }
    let seconds = if text.starts_with('-') { 0.0 } else { nanos / 1e9 };
    // Go durations are limited to `i64::MAX` nanoseconds.
    (nanos <= i64::MAX as f64).then(|| Duration::from_secs_f64(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_or_refused() {
        let cases = [
            ("500ms", Some(500)),
            ("30s", Some(30_000)),
            ("30", Some(30_000)),
            ("5m", Some(300_000)),
            ("24h", Some(86_400_000)),
            ("1h30m0s", Some(5_400_000)),
            ("1.5s", Some(1500)),
            ("1d", Some(86_400_000)),
            ("1d1s", None),
            ("1ns", None),
            ("25h", None),
            ("0s", None),
            ("5 m", None),
            ("-1s", None),
            ("", None),
            ("99999999999999999h", None),
        ];
        for (text, expected) in cases {
            let found = parse(text).ok();
            assert_eq!(found, expected.map(Duration::from_millis), "{text:?}");
        }
    }
}
