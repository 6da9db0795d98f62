//! `test --full` and `parts`: runs the parts of the full run, resumes it, and shows its record.

use std::time::{Duration, Instant};

use crate::parts::{self, LIMIT, PARTS, Part, Work};
use crate::phases::timed;
use crate::record::{self, Entry, Record};
use crate::release::{self, Outcome};
use crate::shell::{self, Done, TaskError, say};
use crate::{sudo, test};

/// Runs the named parts, or else those that have not passed on this commit. Continues after a failure.
///
/// # Errors
/// If a name is unknown, or a part fails or skips a suite.
pub(crate) fn run(names: &[String]) -> Done {
    let mut chosen = select(names)?;
    let commit = record::commit();
    match &commit {
        Ok(commit) if names.is_empty() => {
            let record = Record::read();
            chosen.retain(|(name, _)| !record.has_passed(name, commit));
            let passed = PARTS.len() - chosen.len();
            say(&format!("{passed} of {} parts have passed on this commit", PARTS.len()));
        }
        Ok(_) => {}
        Err(why) => say(&format!("WARNING: this run is not recorded, because {why}")),
    }
    if !chosen.is_empty() {
        sudo::ask_early();
    }
    let mut failed = Vec::new();
    let mut unchecked = Vec::new();
    for (name, work) in &chosen {
        match run_part(name, *work, commit.as_deref().ok()) {
            Ok(Outcome::Passed) => {}
            Ok(Outcome::Unchecked(_)) => unchecked.push(*name),
            Err(failure) => {
                say(&format!("part {name}: {failure}"));
                failed.push(*name);
            }
        }
    }
    if commit.is_ok() {
        show(&[])?;
    }
    conclude(chosen.len(), &failed, &unchecked).map(|line| say(&line))
}

/// Prints each part with its last result, or with `--names` a JSON list of the names.
pub(crate) fn show(args: &[String]) -> Done {
    let names: Vec<&str> = PARTS.iter().map(|(name, _)| *name).collect();
    match args {
        [] => {}
        [flag] if flag == "--names" => {
            say(&format!("{names:?}"));
            return Ok(());
        }
        _ => return Err(TaskError::Usage("cargo xtask parts [--names]".to_owned())),
    }
    let record = Record::read();
    let commit = record::commit().unwrap_or_else(|why| {
        say(&format!("No result applies now, because {why}"));
        String::new()
    });
    for name in names {
        let result = describe(record.last(name, &commit), &commit);
        say(&format!("{name:<15} {result}"));
    }
    Ok(())
}

fn describe(last: Option<Entry<'_>>, current: &str) -> String {
    let Some(Entry { commit, seconds }) = last else {
        return "not run".to_owned();
    };
    let result = match seconds {
        Some(seconds) => format!("passed in {} min", seconds.div_ceil(60)),
        None => "FAILED".to_owned(),
    };
    if commit == current {
        return result;
    }
    format!("not run; on {commit:.8}: {result}")
}

fn select(names: &[String]) -> Done<Vec<Part>> {
    if names.is_empty() {
        return Ok(PARTS.to_vec());
    }
    let find = |name: &String| {
        let found = PARTS.iter().copied().find(|(known, _)| known == name);
        let unknown = format!("unknown part `{name}`; `cargo xtask parts` lists them");
        found.ok_or(TaskError::Usage(unknown))
    };
    names.iter().map(find).collect()
}

/// Runs a part, and records its result if `commit` is still what the checkout has.
fn run_part(name: &str, work: Work, commit: Option<&str>) -> Done<Outcome> {
    say(&format!("\n=== part {name}"));
    let is_current = |commit: &&str| record::commit().is_ok_and(|now| now == *commit);
    let at_start = commit.filter(is_current);
    let selection = parts::tests(work);
    if let Some(selection) = &selection {
        test::build(&selection.scope)?;
    }
    let began = Instant::now();
    let outcome = timed(name, || match (selection, work) {
        (Some(selection), _) => test::run(&selection).map(|()| Outcome::Passed),
        (None, Work::Release(steps)) => {
            let steps: Vec<String> = steps.iter().map(|step| (*step).to_owned()).collect();
            release::check(&steps)
        }
        (None, _) => {
            let mut benchmarks = shell::cargo("test --locked --workspace --bin bench");
            shell::run(&mut benchmarks).map(|()| Outcome::Passed)
        }
    });
    warn_if_slow(name, began.elapsed());
    let seconds = match outcome {
        Ok(Outcome::Passed) => Some(began.elapsed().as_secs()),
        Ok(Outcome::Unchecked(_)) => return outcome,
        Err(_) => None,
    };
    match at_start.filter(is_current) {
        Some(commit) => record::add(name, &Entry { commit, seconds })?,
        None if commit.is_some() => say("WARNING: not recorded, because the checkout has changed"),
        None => {}
    }
    outcome
}

fn warn_if_slow(name: &str, took: Duration) {
    if took > shell::scaled(LIMIT) {
        let minutes = LIMIT.as_secs() / 60;
        say(&format!(
            "WARNING: the part {name} took over {minutes} minutes; split it in xtask/src/parts.rs"
        ));
    }
}

/// The last line of a run.
fn conclude(count: usize, failed: &[&str], unchecked: &[&str]) -> Done<String> {
    let passed = count - failed.len() - unchecked.len();
    let mut summary = format!("{passed} of the {count} parts of this run have passed");
    if !unchecked.is_empty() {
        summary = format!("{summary}; NOT CHECKED: {}", unchecked.join(", "));
    }
    if failed.is_empty() {
        return Ok(summary);
    }
    Err(TaskError::Broken(format!(
        "FAILED: {summary}. To repeat: cargo xtask test --full --part {}",
        failed.join(" --part ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_names_what_has_not_passed() {
        let unchecked = conclude(3, &[], &["advisories"]).unwrap();
        assert!(unchecked.starts_with("2 of the 3"), "{unchecked}");
        assert!(unchecked.ends_with("NOT CHECKED: advisories"), "{unchecked}");
        let failed = conclude(3, &["why", "edge"], &[]).unwrap_err().to_string();
        assert!(failed.ends_with("--part why --part edge"), "{failed}");
    }

    #[test]
    fn a_result_of_another_commit_is_marked() {
        let entry = |commit, seconds| Some(Entry { commit, seconds });
        let cases = [
            (None, "not run"),
            (entry("a", Some(61)), "passed in 2 min"),
            (entry("a", None), "FAILED"),
            (entry("0123456789", None), "not run; on 01234567: FAILED"),
        ];
        for (last, expected) in cases {
            assert_eq!(describe(last, "a"), expected);
        }
    }
}
