//! Remembers which parts of the full run have passed on which commit, in `target/full-run.txt`. A result counts only if
//! the commit alone decided what was tested.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;

use crate::shell::{self, Done, TaskError, command, read};

/// The results, oldest first. Each line is `COMMIT PART SECONDS`, or `COMMIT PART failed`.
pub(crate) struct Record(String);

/// One run of a part.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub(crate) commit: &'a str,
    /// How long it took; `None` if it did not pass.
    pub(crate) seconds: Option<u64>,
}

impl Record {
    pub(crate) fn read() -> Self {
        Self(fs::read_to_string(path()).unwrap_or_default())
    }

    /// The last run of a part on this commit, or else on any.
    pub(crate) fn last(&self, part: &str, commit: &str) -> Option<Entry<'_>> {
        let entries = self.0.lines().filter_map(|line| {
            let (commit, rest) = line.split_once(' ')?;
            let result = rest.strip_prefix(part)?.strip_prefix(' ')?;
            let seconds = result.parse().ok();
            Some(Entry { commit, seconds })
        });
        entries.max_by_key(|entry| entry.commit == commit)
    }

    /// Whether the last run of a part on this commit has passed.
    pub(crate) fn has_passed(&self, part: &str, commit: &str) -> bool {
        let last = self.last(part, commit);
        last.is_some_and(|entry| entry.commit == commit && entry.seconds.is_some())
    }
}

/// Adds a run of a part.
pub(crate) fn add(part: &str, entry: &Entry<'_>) -> Done {
    let path = path();
    let result =
        entry.seconds.map(|seconds| seconds.to_string()).unwrap_or_else(|| "failed".to_owned());
    let line = format!("{} {part} {result}\n", entry.commit);
    let file = File::options().create(true).append(true).open(&path);
    file.and_then(|mut file| file.write_all(line.as_bytes())).map_err(TaskError::file(&path))
}

/// The commit that a run would test now.
///
/// # Errors
/// Why the result of a run would not be that of a commit.
pub(crate) fn commit() -> Done<String> {
    let mut names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    if let Some(name) = names.find(|name| changes_tests(name)) {
        return Err(TaskError::Usage(format!("${name} is set")));
    }
    if !read(&mut command("git", ["status", "--porcelain"]))?.is_empty() {
        return Err(TaskError::Usage("there are uncommitted changes".to_owned()));
    }
    read(&mut command("git", ["rev-parse", "HEAD"]))
}

fn changes_tests(variable: &str) -> bool {
    variable == "SNAPSHOTS" || (variable.starts_with("SKIFF_") && variable != shell::SLOWDOWN)
}

fn path() -> PathBuf {
    shell::target_dir().join("full-run.txt")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_run_on_a_commit_decides() {
        let text = "a gate 90\na why 5\na why failed\na other-hosts failed\na other-hosts 7\n\
                    b gate failed\nb edge 3\na cut";
        let record = Record(text.to_owned());
        let cases = [
            ("a later commit changes nothing", "gate", true),
            ("a failure after a success", "why", false),
            ("a success after a failure", "other-hosts", true),
            ("the start of another name", "other", false),
            ("another commit", "edge", false),
            ("an incomplete line", "cut", false),
        ];
        for (name, part, expected) in cases {
            assert_eq!(record.has_passed(part, "a"), expected, "{name}");
        }
        assert_eq!(record.last("edge", "a").unwrap().commit, "b");
    }
}
