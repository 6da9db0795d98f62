//! The list of intended differences, `tests/differential/intended.yaml`.

use serde::Deserialize;
use skiff_tests::skiff::root;

const INTRODUCTION: &str = "These differences are intended:\n";

#[derive(Deserialize)]
pub(super) struct Intended(pub(super) Vec<Difference>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Difference {
    /// The description in the manual.
    pub(super) text: String,
    /// Patterns for lines of the report, in which `*` matches any text.
    lines: Vec<String>,
}

impl Intended {
    pub(super) fn read() -> Self {
        let text = std::fs::read_to_string(root().join("tests/differential/intended.yaml"));
        serde_yaml::from_str(&text.expect("read the list")).expect("a list of differences")
    }

    /// The index of the difference that explains a line of the report.
    pub(super) fn explaining(&self, line: &str) -> Option<usize> {
        self.0
            .iter()
            .position(|difference| difference.lines.iter().any(|pattern| matches(pattern, line)))
    }

    pub(super) fn markdown(&self) -> String {
        self.0
            .iter()
            .fold(INTRODUCTION.to_owned(), |page, difference| page + "\n- " + &difference.text)
    }
}

fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else {
        return pattern == line;
    };
    let (middle, end) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    let rest = line.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    rest.and_then(|rest| {
        middle.split('*').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))
    })
    .is_some()
}
