//! `test`: checks this machine, builds once while it installs the suites' prerequisites, and runs every suite that can
//! run here. A run that skipped a suite fails, and its last line says so.

use std::fmt::Write as _;

use crate::build::{self, SUITES_PACKAGE, Scope};
use crate::phases::timed;
use crate::prerequisites::{Prerequisites, Skipped};
use crate::runner::Runner;
use crate::selection::{self, Request, Selection};
use crate::shell::{self, Done, TaskError};
use crate::suites::{BINARIES, SUITES, is_full_only};
use crate::tools::{self, Need};
use crate::{full, sudo};

/// Runs the tests that `args` select.
///
/// # Errors
/// If the build or a test fails, or if a suite cannot run.
pub(crate) fn test(args: &[String]) -> Done {
    match selection::parse(args)? {
        Request::Gate => gate(),
        Request::Parts(names) => full::run(&names),
        Request::Tests(selection) => {
            let expected = Prerequisites::new(|row| selection.may_include(row));
            expected.plan(false).ask_for_password();
            build(&selection.scope)?;
            run(&selection)
        }
    }
}

/// Installs what the named suites need, or else everything for the full run.
pub(crate) fn install(names: &[String]) -> Done {
    let is_known = |name: &&String| SUITES.iter().chain(&BINARIES).any(|(row, _)| row == name);
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        let text = format!("unknown suite `{name}`; xtask/src/suites.rs lists them");
        return Err(TaskError::Usage(text));
    }
    // The row `SUITE::full` has only what it adds to `SUITE`.
    let is_named =
        |row: &str| names.iter().any(|name| name == row || *name == format!("{row}::full"));
    let mut prerequisites = Prerequisites::new(|row| names.is_empty() || is_named(row));
    prerequisites.plan(names.is_empty()).announce();
    if names.is_empty() {
        tools::provide(Need::Nextest)?;
    }
    let skipped = prerequisites.install()?;
    if skipped.is_empty() {
        return Ok(());
    }
    Err(TaskError::Missing(report(&skipped)))
}

fn gate() -> Done {
    let selection = Selection::gate();
    let mut prerequisites = Prerequisites::new(|row| !is_full_only(row));
    prerequisites.plan(true).announce();
    tools::provide(Need::Compiler)?;
    announce(&prerequisites.check_machine()?)?;
    tools::provide(Need::Nextest)?;
    // Both at once: the build needs the processors, and the installation mostly the network.
    let skipped = timed("build", || {
        let building = shell::start(&mut selection.scope.command())?;
        let skipped = timed("install", || prerequisites.install())?;
        announce(&skipped)?;
        building.wait().map(|()| skipped)
    })?;
    let runner = Runner::new(&selection.scope)?;
    run_others(&runner, &selection, &skipped, prerequisites.suites())
}

/// Provides the tools, and builds the tests of `scope`.
pub(crate) fn build(scope: &Scope) -> Done {
    tools::provide_all(&[Need::Compiler, Need::Nextest])?;
    timed("build", || {
        if matches!(scope, Scope::Packages(names) if names.iter().any(|name| name == SUITES_PACKAGE))
        {
            build::skiff()?;
        }
        shell::run(&mut scope.command())
    })
}

/// After [`build`], installs what the selected tests need, and runs them. Only the binaries know which those are.
pub(crate) fn run(selection: &Selection) -> Done {
    let runner = Runner::new(&selection.scope)?;
    let mut prerequisites = match runner.list(selection) {
        Ok(listing) if listing.is_empty() => {
            return Err(TaskError::Usage("no test is selected".to_owned()));
        }
        Ok(listing) => Prerequisites::of(&listing),
        // Some options of `nextest run` are unknown to `nextest list`.
        Err(why) if !selection.args.is_empty() => {
            shell::say(&format!("the selected tests are not known, because {why}"));
            let is_wanted = |row: &str| selection.is_full || !is_full_only(row);
            Prerequisites::new(|row| selection.may_include(row) && is_wanted(row))
        }
        Err(why) => return Err(why),
    };
    if selection.docker == Some("26") {
        prerequisites.add(Need::Docker26);
    }
    prerequisites.plan(false).announce();
    let skipped = timed("install", || prerequisites.install())?;
    announce(&skipped)?;
    run_others(&runner, selection, &skipped, prerequisites.suites())
}

/// Runs the tests that are not skipped, and prints the verdict.
fn run_others(runner: &Runner, selection: &Selection, skipped: &Skipped, suites: usize) -> Done {
    let excluded: Vec<String> = skipped.keys().map(|row| selection::of_row(row)).collect();
    let filter = selection::without(&selection.filter, &excluded);
    let outcome = timed("tests", || runner.run(selection, &filter));
    if !skipped.is_empty() {
        shell::say(&report(skipped));
    }
    conclude(outcome, skipped.len(), suites).map(|line| shell::say(&line))
}

/// Says early what will be skipped. On CI, that ends the run.
fn announce(skipped: &Skipped) -> Done {
    if skipped.is_empty() {
        return Ok(());
    }
    if shell::on_ci() {
        return Err(TaskError::Missing(report(skipped)));
    }
    shell::say(&report(skipped));
    if !(sudo::is_root() || sudo::is_used()) {
        shell::say(&build::without_docker());
    }
    Ok(())
}

/// Lists the skipped suites, grouped by their cause.
fn report(skipped: &Skipped) -> String {
    let mut causes: Vec<_> = skipped.values().collect();
    causes.sort();
    causes.dedup();
    let mut text = format!("WARNING: {} suites cannot run here.", skipped.len());
    for cause in causes {
        let suites = skipped
            .iter()
            .filter(|(_, why)| *why == cause)
            .map(|(suite, _)| *suite)
            .collect::<Vec<_>>()
            .join(", ");
        write!(text, "\n- {cause}\n  skipped: {suites}").unwrap_or_default();
    }
    text
}

/// The last line of a run, which is an error unless every suite ran and passed.
fn conclude(outcome: Done, skipped: usize, suites: usize) -> Done<String> {
    let count = format!("{skipped} of {suites} suites were skipped");
    match outcome {
        Ok(()) if suites == 0 => Ok("PASSED".to_owned()),
        Ok(()) if skipped == 0 => Ok(format!("PASSED: {count}")),
        Ok(()) => {
            Err(TaskError::Missing(format!("INCOMPLETE: the tests that ran passed, but {count}")))
        }
        Err(failure) => {
            shell::say(&failure.to_string());
            Err(TaskError::Broken(format!("FAILED: see above; {count}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_without_failures_and_skipped_suites_passes() {
        let failed = || Err(TaskError::Broken("a test failed".to_owned()));
        let cases = [
            (Ok(()), 0, Ok("PASSED: 0 of 9")),
            (Ok(()), 2, Err("passed, but 2 of 9")),
            (failed(), 0, Err("FAILED: see above; 0 of 9")),
            (failed(), 2, Err("FAILED: see above; 2 of 9")),
        ];
        for (outcome, skipped, expected) in cases {
            match (conclude(outcome, skipped, 9), expected) {
                (Ok(line), Ok(words)) => assert!(line.contains(words), "{line}"),
                (Err(line), Err(words)) => assert!(line.to_string().contains(words), "{line}"),
                (line, _) => panic!("{line:?} instead of {expected:?}"),
            }
        }
    }

    #[test]
    fn suites_are_grouped_by_their_cause() {
        let causes = [("a", "no root"), ("b", "no Docker"), ("c", "no root")];
        let text = report(&causes.map(|(suite, why)| (suite, why.to_owned())).into());
        assert!(text.contains("3 suites"), "{text}");
        assert!(text.ends_with("- no root\n  skipped: a, c"), "{text}");
    }
}
