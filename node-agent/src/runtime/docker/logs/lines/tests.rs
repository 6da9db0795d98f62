//! Table-driven tests of assembling log lines from Docker's log records.

use super::*;

/// A Docker JSON log record whose timestamp is derived from the line number.
fn record(stream: &str, line: usize, text: &str) -> Vec<u8> {
    let time = format!("2026-11-23T01:46:{line:02}.5Z");
    let record = serde_json::json!({"log": text, "stream": stream, "time": time});
    record.to_string().into_bytes()
}

/// Builds log records from `LINE:TEXT` words. `1:one` ends its line, `2:tw+` is a partial line, and a leading `!` means
/// stderr.
fn records(words: &str) -> impl Iterator<Item = Vec<u8>> {
    words.split(' ').map(|word| {
        let (stream, word) = match word.strip_prefix('!') {
            Some(word) => ("stderr", word),
            None => ("stdout", word),
        };
        let (line, text) = word.split_once(':').unwrap();
        let text = text.strip_suffix('+').map_or_else(|| format!("{text}\n"), str::to_owned);
        record(stream, line.parse().unwrap(), &text)
    })
}

fn joined(timestamps: bool, since: Option<Millis>, words: &str) -> String {
    let mut lines = Lines::new(timestamps, since);
    records(words).for_each(|record| lines.push(&record));
    let chunks: Vec<_> = lines.completed().chain(lines.rest()).collect();
    let text = chunks.iter().map(|chunk| String::from_utf8_lossy(&chunk.bytes));
    text.collect::<String>().replace("2026-11-23T01:46:", "").replace(".500000000Z", "")
}

#[test]
fn records_become_lines() {
    let since = Millis::parse("2026-11-23T01:46:02Z");
    let cases = [
        ("lines", false, None, "1:one 2:two", "one\ntwo\n"),
        ("with their times", true, None, "1:one 2:two", "01 one\n02 two\n"),
        ("one time for each line", true, None, "1:o+ 1:n+ 1:e 2:two", "01 one\n02 two\n"),
        ("others do not come between", true, None, "1:o+ !2:err 1:ne", "02 err\n01 one\n"),
        ("what has no end", true, None, "1:one 2:tw+", "01 one\n02 tw"),
        ("from a time on", false, since, "1:o+ 1:ne 2:tw+ 2:o 3:three", "two\nthree\n"),
        ("though the clock goes back", false, since, "1:one 2:two 1:three", "two\nthree\n"),
    ];
    for (name, timestamps, since, words, expected) in cases {
        assert_eq!(joined(timestamps, since, words), expected, "{name}");
    }
}

#[test]
fn a_line_without_an_end_is_passed_on_in_parts() {
    let mut lines = Lines::new(true, None);
    let part = "x".repeat(16 * 1024);
    let mut passed = Vec::new();
    for _ in 0..40 {
        lines.push(&record("stdout", 1, &part));
        passed.extend(lines.completed());
    }
    assert_eq!(passed.len(), 2);
    assert!(passed[0].bytes.starts_with(b"2026"));
    assert!(passed[1].bytes.iter().all(|byte| *byte == b'x'), "one time for each line");
}

#[test]
fn a_line_begins_behind_the_end_of_another() {
    let mut begins = LineStarts::default();
    let found: Vec<bool> = records("1:o+ !2:err 1:ne 3:three !4:fo+ !4:ur")
        .map(|record| begins.starts_line(&record))
        .collect();
    assert_eq!(found, [true, true, false, true, true, false]);
    assert!(!begins.starts_line(b"\0\0\0\0"), "torn by a power cut");
}
