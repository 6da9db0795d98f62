//! `test`: prepares the machine, builds what the tests drive, runs every suite that can run here,
//! and says what was left out and why. On CI nothing is left out.

use std::collections::BTreeMap;
use std::process::Command;
use std::thread::ScopedJoinHandle;

use crate::shell::{self, Done, Failure, cargo, run};
use crate::suites::{CRATE_SUITES, SUITES};
use crate::tools::{self, Need};

/// Runs every test; `args` go to the test runner.
///
/// # Errors
/// A failed test, a failed build, or on CI a suite that can't run.
pub(crate) fn test(args: &[String]) -> Done {
    // The builds have the processors while the installations wait for the network.
    let (skipped, built) = std::thread::scope(|scope| {
        let builds = [|| tools::provide(Need::Skiff), build_tests].map(|build| scope.spawn(build));
        (prepare(), builds.map(ScopedJoinHandle::join))
    });
    for done in built {
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    }
    let skipped = skipped?;
    if !skipped.is_empty() {
        let report = report(&skipped);
        if shell::on_ci() {
            return Err(Failure::Missing(report));
        }
        // Said before the run, since a failing run ends there.
        shell::say(&report);
    }
    for mut runner in runners(&skipped, args) {
        run(runner
            .env("SKIFF_BIN", tools::skiff_binary())
            .env("CARGO_TERM_COLOR", "never"))?;
    }
    Ok(())
}

/// Builds what nextest runs. Without nextest the packages are built one by one, with other features.
fn build_tests() -> Done {
    if !has_nextest() {
        return Ok(());
    }
    run(&mut cargo([
        "test",
        "--quiet",
        "--workspace",
        "--tests",
        "--no-run",
    ]))
}

fn has_nextest() -> bool {
    shell::works(&mut cargo(["nextest", "--version"]))
}

/// Suites that can't run here, each with the first thing that stands in its way.
fn prepare() -> Done<BTreeMap<&'static str, String>> {
    // The binary is being built meanwhile.
    let mut verdicts: BTreeMap<Need, Option<String>> = BTreeMap::from([(Need::Skiff, None)]);
    let mut skipped = BTreeMap::new();
    for suite in SUITES.iter().chain(CRATE_SUITES) {
        for need in suite.needs {
            if !verdicts.contains_key(need) {
                let verdict = match tools::provide(*need) {
                    Ok(()) => None,
                    Err(Failure::Missing(why)) => Some(why),
                    Err(failure) => return Err(failure),
                };
                verdicts.insert(*need, verdict);
            }
            if let Some(Some(why)) = verdicts.get(need) {
                skipped.insert(suite.name, why.clone());
                break;
            }
        }
    }
    Ok(skipped)
}

fn report(skipped: &BTreeMap<&str, String>) -> String {
    let lines = skipped
        .iter()
        .map(|(suite, why)| format!("  {suite}: {why}"));
    format!(
        "{} suite(s) skipped:\n{}",
        skipped.len(),
        lines.collect::<Vec<_>>().join("\n")
    )
}

/// One run of nextest, or where it is not installed the same tests by cargo itself.
fn runners(skipped: &BTreeMap<&str, String>, args: &[String]) -> Vec<Command> {
    if has_nextest() {
        let mut nextest = cargo(["nextest", "run", "--workspace"]);
        if shell::on_ci() {
            nextest.args(["--profile", "ci"]);
        }
        nextest.args(without(skipped, args));
        return vec![nextest];
    }
    let mut units = cargo(["test", "--quiet", "--workspace", "--exclude", "skiff-tests"]);
    if skipped.contains_key("rules") {
        // Cargo leaves out packages, not test binaries.
        units.args(["--exclude", "skiff-network"]);
    }
    units.args(args);
    let mut suites = cargo(["test", "--quiet", "--package", "skiff-tests"]);
    for suite in SUITES
        .iter()
        .filter(|suite| !skipped.contains_key(suite.name))
    {
        suites.args(["--test", suite.name]);
    }
    // One test at a time: those that drive Docker share its cores.
    suites.args(args).args(["--", "--test-threads", "1"]);
    vec![units, suites]
}

/// The words for nextest, which then leaves out the skipped suites. It runs what any of its filtersets matches, so each
/// one has to leave them out.
fn without(skipped: &BTreeMap<&str, String>, args: &[String]) -> Vec<String> {
    let mut args = args.to_vec();
    if skipped.is_empty() {
        return args;
    }
    let is_flag = |word: &str| matches!(word, "-E" | "--filterset");
    if !args.iter().any(|word| is_flag(word)) {
        args.splice(..0, ["-E", "all()"].map(str::to_owned));
    }
    let mut is_filterset = false;
    for word in &mut args {
        if std::mem::replace(&mut is_filterset, is_flag(word)) {
            let binaries = skipped.keys().map(|name| format!("binary({name})"));
            let binaries = binaries.collect::<Vec<_>>().join(" or ");
            *word = format!("({word}) and not ({binaries})");
        }
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_suite_widens_no_choice_of_tests() {
        let skipped = BTreeMap::from([("a", String::new())]);
        for (line, expected) in [
            ("name", "-E (all()) and not (binary(a)) name"),
            (
                "-E binary(b) name",
                "-E (binary(b)) and not (binary(a)) name",
            ),
        ] {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(without(&skipped, &args).join(" "), expected);
            assert_eq!(without(&BTreeMap::new(), &args), args);
        }
    }
}
