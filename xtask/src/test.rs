//! `test`: builds once, installs what the suites need, runs every suite that can run here, and says what was skipped
//! and why. On CI nothing may be skipped.

use std::collections::BTreeMap;
use std::process::Command;

use crate::phases::timed;
use crate::shell::{self, Done, Failure, cargo, run};
use crate::suites::{RULES, SUITES, Suite, is_full_only};
use crate::tools::{self, Need};

/// Adds the slow tests, and runs the multi-host suites on older versions of Docker too.
const FULL: &str = "--full";
/// Tells the harness which Docker the test hosts run.
const DOCKER: &str = "SKIFF_TEST_DOCKER";
/// The multi-host suites run on these in the full run. `system` is 20.10 on Debian 12.
const OLDER_DOCKERS: [&str; 2] = ["26", "system"];

/// Suites that cannot run here, each with the first thing that it lacks.
type Skipped = BTreeMap<&'static str, String>;

/// Runs the tests; arguments other than `--full` go to the test runner.
///
/// # Errors
/// A failed test, a failed build, or on CI a suite that cannot run.
pub(crate) fn test(args: &[String]) -> Done {
    let is_full = args.iter().any(|arg| arg == FULL);
    let args: Vec<String> = args.iter().filter(|arg| *arg != FULL).cloned().collect();
    // The build has the processors while the installations wait for the network.
    let (skipped, built) = std::thread::scope(|scope| {
        let building = scope.spawn(|| timed("build", build));
        (timed("install", || install(is_full)), building.join())
    });
    built.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    let skipped = skipped?;
    if !skipped.is_empty() && shell::on_ci() {
        return Err(Failure::Missing(report(&skipped)));
    }
    let outcome = run_all(is_full, &skipped, &args);
    if !skipped.is_empty() {
        shell::say(&report(&skipped));
    }
    outcome
}

/// Installs everything that the full run needs.
pub(crate) fn install_all() -> Done {
    let skipped = install(true)?;
    if skipped.is_empty() {
        return Ok(());
    }
    Err(Failure::Missing(report(&skipped)))
}

/// Builds all tests, and with them the `skiff` binary that the suites and the simulator's tests run.
fn build() -> Done {
    run(cargo(["test", "--quiet", "--no-run"]).args(["--workspace", "--tests"]))
}

fn install(is_full: bool) -> Done<Skipped> {
    let mut verdicts: BTreeMap<Need, Option<String>> = BTreeMap::new();
    let mut skipped = Skipped::new();
    let suites = SUITES.iter().chain([&RULES]);
    for (name, needs) in suites.filter(|(name, _)| is_full || !is_full_only(name)) {
        let older = (is_full && needs.contains(&Need::Nodes)).then_some(&Need::Docker26);
        for need in needs.iter().chain(older) {
            if !verdicts.contains_key(need) {
                let verdict = match tools::provide(*need) {
                    Ok(()) => None,
                    Err(Failure::Missing(why)) => Some(why),
                    Err(failure) => return Err(failure),
                };
                verdicts.insert(*need, verdict);
            }
            if let Some(Some(why)) = verdicts.get(need) {
                skipped.insert(name, why.clone());
                break;
            }
        }
    }
    Ok(skipped)
}

fn report(skipped: &Skipped) -> String {
    let lines = skipped
        .iter()
        .map(|(suite, why)| format!("\n  {suite}: {why}"));
    let lines: String = lines.collect();
    format!("WARNING: {} SUITE(S) NOT RUN:{lines}", skipped.len())
}

/// Goes on after a failure, and returns the first one.
fn run_all(is_full: bool, skipped: &Skipped, args: &[String]) -> Done {
    let mut excluded: Vec<&str> = skipped.keys().copied().collect();
    excluded.extend((!is_full).then_some("full"));
    let mut outcome = timed("tests", || run(&mut runner(&[], &excluded, args)));
    if is_full && args.is_empty() {
        let on_nodes = |(name, needs): &Suite| needs.contains(&Need::Nodes).then_some(*name);
        let suites: Vec<&str> = SUITES.iter().filter_map(on_nodes).collect();
        // Those tests choose their versions themselves, or do not depend on one.
        excluded.push("full");
        for docker in OLDER_DOCKERS {
            let mut runner = runner(&suites, &excluded, &[]);
            let phase = format!("tests with {DOCKER}={docker}");
            outcome = outcome.and(timed(&phase, || run(runner.env(DOCKER, docker))));
        }
    }
    outcome
}

/// nextest, or cargo's own runner where nextest is not installed. Without `suites` it runs all.
fn runner(suites: &[&str], excluded: &[&str], args: &[String]) -> Command {
    let has_nextest = shell::works(&mut cargo(["nextest", "--version"]));
    let mut runner = if has_nextest {
        let mut nextest = cargo(["nextest", "run", "--workspace"]);
        if shell::on_ci() {
            nextest.args(["--profile", "ci"]);
        }
        nextest.args(with_filter(&filter(suites, excluded), args));
        nextest
    } else {
        let mut test = cargo(["test", "--workspace", "--tests", "--no-fail-fast"]);
        if excluded.contains(&RULES.0) {
            // Cargo can exclude packages, but not test binaries.
            test.args(["--exclude", "skiff-network"]);
        }
        // One test at a time: the suites share this machine's Docker.
        test.args(args).args(["--", "--test-threads", "1"]);
        test.args(suites.iter().map(|suite| format!("{suite}::")));
        test.args(excluded.iter().map(|suite| format!("--skip={suite}::")));
        test
    };
    let skiff = shell::target_dir().join("debug/skiff");
    runner
        .env("SKIFF_BIN", skiff)
        .env("CARGO_TERM_COLOR", "never");
    runner
}

/// A filterset of nextest.
fn filter(suites: &[&str], excluded: &[&str]) -> String {
    let any = |names: &[&str]| {
        let each = names.iter().map(|name| match *name {
            "full" => "test(/(^|::)full::/)".to_owned(),
            name if name == RULES.0 => format!("binary(={name})"),
            name => format!("(binary(=suites) and test(/^{name}::/))"),
        });
        each.collect::<Vec<_>>().join(" or ")
    };
    let chosen = match suites {
        [] => "all()".to_owned(),
        _ => any(suites),
    };
    match excluded {
        [] => chosen,
        _ => format!("({chosen}) and not ({})", any(excluded)),
    }
}

/// The arguments for nextest. It runs what any of its filtersets matches, so `filter` has to narrow each of the user's.
fn with_filter(filter: &str, args: &[String]) -> Vec<String> {
    let mut args = args.to_vec();
    let is_flag = |word: &str| matches!(word, "-E" | "--filterset");
    if !args.iter().any(|word| is_flag(word)) {
        args.splice(..0, ["-E", filter].map(str::to_owned));
        return args;
    }
    let mut is_filterset = false;
    for word in &mut args {
        if std::mem::replace(&mut is_filterset, is_flag(word)) {
            *word = format!("({word}) and ({filter})");
        }
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_suite_widens_no_choice_of_tests() {
        for (line, expected) in [
            ("name", "-E F name"),
            ("-E binary(b) name", "-E (binary(b)) and (F) name"),
        ] {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(with_filter("F", &args).join(" "), expected);
        }
    }

    #[test]
    fn a_filter_names_suites_by_their_modules() {
        assert_eq!(filter(&[], &[]), "all()");
        assert_eq!(
            filter(&["dns"], &["rules", "full"]),
            "((binary(=suites) and test(/^dns::/))) and not (binary(=rules) or test(/(^|::)full::/))"
        );
    }
}
