//! `test`: checks this machine, builds once while it installs the suites' prerequisites, and runs every suite that can
//! run here. A run that skipped a suite fails, and its last line says so.

use std::fmt::Write as _;

use crate::phases::timed;
use crate::prerequisites::{Prerequisites, Skipped};
use crate::runner::{Listing, Selection};
use crate::shell::{self, Done, Failure};
use crate::suites::{SUITES, Suite};
use crate::tools::{self, Need};
use crate::{build, release};

/// Flag that adds the slow tests, the multi-host suites on older Docker versions, and the release checks.
const FULL: &str = "--full";
/// The older Docker versions for `--full`. `system` is the machine's own, 20.10 on Debian 12.
const OLDER_DOCKERS: [&str; 2] = ["26", "system"];

/// Runs the tests. Arguments other than `--full` are passed to the test runner.
///
/// # Errors
/// If the build or a test fails, or if a suite cannot run.
pub(crate) fn test(args: &[String]) -> Done {
    let is_full = args.iter().any(|arg| arg == FULL);
    let args: Vec<String> = args.iter().filter(|arg| *arg != FULL).cloned().collect();
    let mut prerequisites = Prerequisites::new(is_full);
    tools::provide(Need::Compiler)?;
    let skipped = if args.is_empty() {
        announce(&prerequisites.check_machine()?)?;
        tools::provide(Need::Nextest)?;
        timed("build", || build_and_install(&mut prerequisites))?
    } else {
        tools::provide(Need::Nextest)?;
        install_selected(&mut prerequisites, &args)?
    };
    let outcome = run_all(is_full, &skipped, &args);
    if !skipped.is_empty() {
        shell::say(&report(&skipped));
    }
    shell::say(&conclude(outcome, skipped.len(), prerequisites.suites())?);
    Ok(())
}

/// Installs everything that the suites of the full run need.
pub(crate) fn install_all() -> Done {
    tools::provide(Need::Nextest)?;
    let skipped = Prerequisites::new(true).install()?;
    if skipped.is_empty() {
        return Ok(());
    }
    Err(Failure::Missing(report(&skipped)))
}

/// Does both at once: the build needs the processors, and the installation mostly the network.
fn build_and_install(prerequisites: &mut Prerequisites) -> Done<Skipped> {
    let building = shell::start(&mut build::tests())?;
    let skipped = timed("install", || prerequisites.install())?;
    announce(&skipped)?;
    building.wait()?;
    Ok(skipped)
}

/// Builds first, because only the test binaries know which tests `args` select, and installs what those need.
fn install_selected(prerequisites: &mut Prerequisites, args: &[String]) -> Done<Skipped> {
    timed("build", || shell::run(&mut build::tests()))?;
    match Listing::of(args) {
        Ok(listing) => prerequisites.retain(|suite| listing.includes(suite)),
        // Some options of `nextest run` are unknown to `nextest list`.
        Err(why) => shell::say(&format!("installing for all suites, because {why}")),
    }
    let skipped = timed("install", || prerequisites.install())?;
    announce(&skipped)?;
    Ok(skipped)
}

/// Says early what will be skipped. On CI, that ends the run.
fn announce(skipped: &Skipped) -> Done {
    if skipped.is_empty() {
        return Ok(());
    }
    if shell::on_ci() {
        return Err(Failure::Missing(report(skipped)));
    }
    shell::say(&report(skipped));
    if !tools::is_root() || tools::provide(Need::Docker).is_err() {
        shell::say(&build::without_docker());
    }
    Ok(())
}

/// Lists the skipped suites, grouped by their cause.
fn report(skipped: &Skipped) -> String {
    let mut causes = Vec::from_iter(skipped.values());
    causes.sort();
    causes.dedup();
    let mut text = format!("WARNING: {} suites cannot run here.", skipped.len());
    for cause in causes {
        let suites = skipped.iter().filter(|(_, why)| *why == cause);
        let suites = Vec::from_iter(suites.map(|(suite, _)| *suite)).join(", ");
        write!(text, "\n- {cause}\n  skipped: {suites}").unwrap_or_default();
    }
    text
}

/// The last line of a run, which is an error unless every suite ran and passed.
fn conclude(outcome: Done, skipped: usize, suites: usize) -> Done<String> {
    let count = format!("{skipped} of {suites} suites were skipped");
    match outcome {
        Ok(()) if skipped == 0 => Ok(format!("PASSED: {count}")),
        Ok(()) => Err(Failure::Missing(format!(
            "INCOMPLETE: the tests that ran passed, but {count}"
        ))),
        Err(failure) => {
            shell::say(&failure.to_string());
            Err(Failure::Broken(format!("FAILED: see above; {count}")))
        }
    }
}

/// Runs all test phases, even after a failure, and returns the first failure.
fn run_all(is_full: bool, skipped: &Skipped, args: &[String]) -> Done {
    let mut excluded: Vec<&str> = skipped.keys().copied().collect();
    excluded.extend((!is_full).then_some("full"));
    let all = Selection {
        suites: Vec::new(),
        excluded,
        docker: None,
    };
    let mut outcome = timed("tests", || all.run(args));
    if is_full && args.is_empty() {
        let benchmarks = || shell::run(&mut shell::cargo("test --workspace --bin bench"));
        outcome = outcome.and(timed("unit tests of the benchmarks", benchmarks));
        let on_nodes = |(name, needs): &Suite| needs.contains(&Need::Nodes).then_some(*name);
        let mut again = Selection {
            suites: SUITES.iter().filter_map(on_nodes).collect(),
            ..all
        };
        // The `full` tests choose their own Docker version or do not depend on one.
        again.excluded.push("full");
        for docker in OLDER_DOCKERS {
            again.docker = Some(docker);
            let phase = format!("tests on Docker {docker}");
            outcome = outcome.and(timed(&phase, || again.run(&[])));
        }
        outcome = outcome.and(release::check(&[]));
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_without_failures_and_skipped_suites_passes() {
        let failed = || Err(Failure::Broken("a test failed".to_owned()));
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
