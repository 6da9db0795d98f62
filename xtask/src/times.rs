//! Reads the time of each test from nextest's JUnit report.

use std::path::Path;

use crate::shell::say;

/// How many tests are listed.
const SLOWEST: usize = 10;

/// One test's duration.
#[derive(Debug, PartialEq)]
struct Timed<'a> {
    seconds: f64,
    binary: &'a str,
    name: &'a str,
}

/// Prints the slowest tests of a run. A run that did not start has no report.
pub(crate) fn print_slowest(report: &Path) {
    let Ok(xml) = std::fs::read_to_string(report) else {
        return;
    };
    say(&format!("The slowest tests; {} has all:", report.display()));
    for test in slowest_first(&xml).iter().take(SLOWEST) {
        let line = format!("{:6.0} s  {} {}", test.seconds, test.binary, test.name);
        say(&line);
    }
}

fn slowest_first(xml: &str) -> Vec<Timed<'_>> {
    // A test's output cannot contain this text, because `<` is escaped there.
    let mut tests: Vec<_> = xml.split("<testcase").skip(1).filter_map(parse).collect();
    tests.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    tests
}

fn parse(element: &str) -> Option<Timed<'_>> {
    let (tag, _) = element.split_once('>')?;
    let attribute = |name: &str| tag.split_once(&format!(" {name}=\""))?.1.split('"').next();
    Some(Timed {
        seconds: attribute("time")?.parse().ok()?,
        binary: attribute("classname")?,
        name: attribute("name")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_sorted_by_their_time() {
        let xml = r#"<testsuite name="all" time="99">
            <testcase name="a::quick" classname="one" timestamp="2026-01-01T00:00:00Z" time="9.5"/>
            <testcase classname="two" name="b::slow" time="10.25"><failure>time="70"</failure></testcase>
            <testcase name="cut off"#;
        let found = slowest_first(xml);
        let found: Vec<_> =
            found.iter().map(|test| (test.seconds, test.binary, test.name)).collect();
        assert_eq!(found, [(10.25, "two", "b::slow"), (9.5, "one", "a::quick")]);
    }
}
