//! The string formats of OpenAPI schemas that Kubernetes validates.

use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;

use super::names;
use super::uri::Uri;

const SECOND: i64 = 1_000_000_000;

/// Whether a string has a format. Unknown formats always match.
pub(crate) fn matches(format: &str, text: &str) -> bool {
    match format {
        "date-time" | "datetime" => date_time(text).is_some(),
        "date" => date(text).is_some(),
        "duration" => duration(text).is_some(),
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => text.parse::<ipnet::IpNet>().is_ok(),
        "mac" => [(':', 2), ('-', 2), ('.', 4)].into_iter().any(|(separator, width)| {
            text.split(separator).all(|group| is_hex(group, width))
                && [12, 16, 40].contains(&(text.split(separator).count() * width))
        }),
        "uuid" | "uuid3" | "uuid4" | "uuid5" => is_uuid(text, format.trim_start_matches("uuid")),
        "byte" => STANDARD.decode(text).is_ok(),
        "uri" => Uri::parse(text).is_some(),
        "email" => is_email(text),
        "hostname" => is_hostname(text),
        "k8s-short-name" => names::dns_label(text).is_empty(),
        "k8s-long-name" => names::dns_subdomain(text).is_empty(),
        "bsonobjectid" => is_hex(text, 24),
        "hexcolor" => {
            [3, 6].into_iter().any(|width| is_hex(text.strip_prefix('#').unwrap_or(text), width))
        }
        "rgbcolor" => {
            let inner =
                text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')')).unwrap_or("");
            inner.split(',').map(|part| part.trim().parse::<u8>().is_ok()).eq([true; 3])
        }
        "ssn" => {
            text.split(['-', ' ']).map(str::len).eq([3, 2, 4]) && checksum(text, |_, _| 0).is_some()
        }
        "isbn" => matches("isbn10", text) || matches("isbn13", text),
        "isbn10" => {
            let (digits, ten) = text
                .strip_suffix('X')
                .map_or((text.to_owned(), 0), |start| (format!("{start}0"), 10));
            matches!(checksum(&digits, |place, digit| (place + 1) * digit), Some((10, sum)) if (sum + ten) % 11 == 0)
        }
        "isbn13" => {
            matches!(checksum(text, |place, digit| (1 + place % 2 * 2) * digit), Some((13, sum)) if sum % 10 == 0)
        }
        "creditcard" => {
            let luhn = |place, digit| {
                if place % 2 == 0 { digit } else { digit * 2 % 10 + digit / 5 }
            };
            matches!(checksum(text, luhn), Some((13..=16, sum)) if sum % 10 == 0)
        }
        _ => true,
    }
}

/// The number of digits, and the sum of `term` for each digit and its place from the right.
fn checksum(text: &str, term: fn(u64, u64) -> u64) -> Option<(u64, u64)> {
    let mut digits = text.chars().rev().filter(|letter| !matches!(letter, ' ' | '-'));
    digits.try_fold((0, 0), |(place, sum), digit| {
        Some((place + 1, sum + term(place, digit.to_digit(10)?.into())))
    })
}

fn is_hex(text: &str, width: usize) -> bool {
    text.len() == width && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The dashes are optional.
fn is_uuid(text: &str, version: &str) -> bool {
    let last = [8, 4, 4, 4].into_iter().enumerate().try_fold(text, |rest, (index, width)| {
        let (group, rest) = rest.split_at_checked(width)?;
        let fits = match (index, version) {
            (2, _) => group.starts_with(version),
            (3, "4" | "5") => group.starts_with(['8', '9', 'a', 'b', 'A', 'B']),
            _ => true,
        };
        (fits && is_hex(group, width)).then(|| rest.strip_prefix('-').unwrap_or(rest))
    });
    last.is_some_and(|last| is_hex(last, 12))
}

/// `a@b` or `Name <a@b>`.
fn is_email(text: &str) -> bool {
    let named = text.trim().strip_suffix('>').and_then(|start| start.rsplit_once('<'));
    let is_special = |letter: char| letter.is_control() || " ()<>[]:;@\\,\"".contains(letter);
    let is_atoms =
        |part: &str| part.split('.').all(|atom| !atom.is_empty() && !atom.contains(is_special));
    let is_quoted = |part: &str| part.len() > 2 && part.starts_with('"') && part.ends_with('"');
    let parts = named.map_or(text.trim(), |(_, address)| address).rsplit_once('@');
    parts.is_some_and(|(user, domain)| (is_atoms(user) || is_quoted(user)) && is_atoms(domain))
}

fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.chars().all(|letter| letter.is_alphanumeric() || letter == '-')
    };
    let top = text.rsplit_once('.').map(|(_, top)| top);
    text.len() <= 255
        && text.split('.').all(is_label)
        && top.is_none_or(|top| top.len() > 1 && top.chars().all(char::is_alphabetic))
}

/// Parses an RFC 3339 time into UTC. A `jiff::Timestamp` could not hold 9999-12-31, which often stands for "never".
pub(crate) fn date_time(text: &str) -> Option<DateTime> {
    let is_full =
        matches!(text.as_bytes().get(10..17), Some([b'T' | b't', _, _, b':', _, _, b':']));
    let pieces = Pieces::parse(text).ok().filter(|_| is_full && !text.ends_with(']'))?;
    let offset = SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into());
    pieces.date().to_datetime(pieces.time()?).checked_sub(offset).ok()
}

pub(crate) fn date(text: &str) -> Option<DateTime> {
    date_time(&format!("{text}T00:00:00Z"))
}

/// Parses the format `duration` into nanoseconds: Go's syntax, or whole numbers with units such as `3 days`.
pub(crate) fn duration(text: &str) -> Option<i64> {
    const UNITS: [(&[&str], &str, i64); 8] = [
        (&["ns"], "nano", 1),
        (&["us", "µs"], "micro", 1000),
        (&["ms"], "milli", 1_000_000),
        (&["s"], "sec", SECOND),
        (&["m"], "min", 60 * SECOND),
        (&["h", "hr"], "hour", 3600 * SECOND),
        (&["d"], "day", 86_400 * SECOND),
        (&["w", "wk"], "week", 604_800 * SECOND),
    ];
    if let Some(nanos) = go_duration(text) {
        return Some(nanos);
    }
    let (mut total, mut rest) = (None::<i64>, text);
    while !rest.is_empty() {
        take(&mut rest, |letter| !letter.is_ascii_digit());
        let count = take(&mut rest, |letter| letter.is_ascii_digit());
        take(&mut rest, char::is_whitespace);
        let unit = take(&mut rest, char::is_alphabetic).to_ascii_lowercase();
        if let Some((.., nanos)) =
            UNITS.iter().find(|(short, long, _)| short.contains(&&*unit) || unit.starts_with(long))
        {
            total = Some(nanos.checked_mul(count.parse().ok()?)?.checked_add(total.unwrap_or(0))?);
        }
    }
    total
}

/// Parses a duration such as `-1h1.5m` into nanoseconds.
pub(crate) fn go_duration(text: &str) -> Option<i64> {
    let negated = text.strip_prefix('-').filter(|rest| !rest.starts_with(['+', '-']));
    let nanos =
        i64::try_from(skiff_api::duration::parse_go(negated.unwrap_or(text))?.as_nanos()).ok()?;
    Some(if negated.is_some() { -nanos } else { nanos })
}

/// Removes and returns the leading characters that fit.
fn take<'a>(rest: &mut &'a str, fits: fn(char) -> bool) -> &'a str {
    let taken;
    (taken, *rest) = rest.split_at(rest.find(|letter| !fits(letter)).unwrap_or(rest.len()));
    taken
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_format_accepts_and_refuses() {
        let cases = [
            ("date-time", "2026-01-02T03:04:05.6+01:00", "2026-01-02 03:04:05Z"),
            ("date", "2024-02-29", "2026-02-29"),
            ("duration", "1h1.5m", "soon"),
            ("duration", "3 days", "3"),
            ("cidr", "10.0.0.1/8", "10.0.0.1"),
            ("mac", "00:1a:2b:3c:4d:5e", "00:1a:2b:3c:4d"),
            ("uuid", "0123456789abcdef0123456789ABCDEF", "0123"),
            (
                "uuid4",
                "01234567-89ab-4def-8123-456789abcdef",
                "01234567-89ab-3def-8123-456789abcdef",
            ),
            ("uri", "https://[::1]:80/a%20b", "example.com/a"),
            ("uri", "/a", "https://a b/"),
            ("email", "A <a.b@example.com>", "a b@example.com"),
            ("hostname", "a-b.example.com", "a_b.example.com"),
            ("hexcolor", "#0af", "#0afg"),
            ("rgbcolor", "rgb(0, 1,255)", "rgb(0,1,256)"),
            ("ssn", "111-22-3333", "111-22-333a"),
            ("isbn", "0-8044-2957-X", "0-8044-2957-1"),
            ("isbn13", "978-0321751041", "978-0321751042"),
            ("creditcard", "4111 1111 1111 1111", "4111 1111 1111 1112"),
        ];
        for (format, good, bad) in cases {
            assert!(super::matches(format, good), "{good}");
            assert!(!super::matches(format, bad), "{bad}");
        }
    }
}
