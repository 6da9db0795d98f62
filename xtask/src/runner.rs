//! Lists and runs tests with nextest, and prints the slowest. After the build it never calls cargo, so that it can run as
//! root for a user who is not.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::build::{self, Scope};
use crate::selection::{self, Selection};
use crate::shell::{self, Done, TaskError};
use crate::{counterparts, sudo, times};

/// The options of `nextest run` without a value that `nextest list` refuses.
const ONLY_FOR_RUN: [&str; 4] = ["--no-capture", "--nocapture", "--fail-fast", "--no-fail-fast"];

/// nextest, with a description of the test binaries.
pub(crate) struct Runner {
    /// The directory of that description, which is removed with this value.
    directory: PathBuf,
}

impl Runner {
    /// Describes the tests of `scope`, which are already built.
    pub(crate) fn new(scope: &Scope) -> Done<Self> {
        let name = format!("target/nextest/build-{}", std::process::id());
        let runner = Self { directory: shell::root().join(name) };
        fs::create_dir_all(&runner.directory).map_err(TaskError::file(&runner.directory))?;
        let mut binaries = nextest("list --list-type binaries-only --message-format json");
        binaries.args(scope.targets());
        let mut packages = shell::cargo("metadata --locked --format-version 1 --filter-platform");
        packages.arg(build::host_triple()?);
        for (name, mut command) in [("binaries", binaries), ("cargo", packages)] {
            let path = runner.directory.join(name);
            fs::write(&path, shell::read(&mut command)?).map_err(TaskError::file(&path))?;
        }
        Ok(runner)
    }

    /// The tests that are selected.
    pub(crate) fn list(&self, selection: &Selection) -> Done<Listing> {
        let mut args = selection.args.clone();
        args.retain(|arg| !ONLY_FOR_RUN.contains(&arg.as_str()));
        let mut list = self.command("list --message-format=human");
        shell::read(list.args(with_filter(&selection.filter, &args))).map(Listing)
    }

    /// Runs the tests of `selection` that are also in `filter`. Of a user's, only those with prerequisites run as root.
    pub(crate) fn run(&self, selection: &Selection, filter: &str) -> Done {
        let report = shell::root().join(format!("target/nextest/{}/times.xml", profile()));
        // An interrupted run must not leave a directory of root's.
        let directory = report.parent().unwrap_or(&report);
        fs::create_dir_all(directory).map_err(TaskError::file(directory))?;
        let run = |filter: &str, as_root: bool| {
            let mut nextest = self.run_command(selection, filter);
            // The path is set in `.config/nextest.toml`. A report of an earlier run must not be taken for this one's.
            fs::remove_file(&report).unwrap_or_default();
            let outcome = if as_root { sudo::run(&nextest) } else { shell::run(&mut nextest) };
            times::print_slowest(&report);
            outcome
        };
        if !sudo::is_used() || selection.scope == Scope::Suites {
            return run(filter, true);
        }
        let privileged = selection::with_prerequisites();
        let as_user = run(&format!("({filter}) and not ({privileged})"), false);
        as_user.and(run(&format!("({filter}) and ({privileged})"), true))
    }

    fn run_command(&self, selection: &Selection, filter: &str) -> Command {
        let mut nextest = self.command("run");
        nextest.args(["--profile", profile()]);
        // One of the two runs may be empty.
        nextest.args(sudo::is_used().then_some("--no-tests=pass"));
        nextest.args(with_filter(filter, &selection.args));
        nextest.env("SKIFF_BIN", build::binary());
        nextest.envs(selection.docker.map(|docker| ("SKIFF_TEST_DOCKER", docker)));
        nextest.envs(selection.is_full.then_some(("SKIFF_TEST_OLD_KUBECTL", "1")));
        nextest
    }

    fn command(&self, args: &str) -> Command {
        let mut nextest = nextest(args);
        for name in ["binaries", "cargo"] {
            nextest.arg(format!("--{name}-metadata"));
            nextest.arg(self.directory.join(name));
        }
        nextest
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.directory).unwrap_or_default();
    }
}

fn nextest(args: &str) -> Command {
    let program = counterparts::nextest_program();
    let mut nextest = shell::cargo_tool(&program, &format!("nextest {args}"));
    nextest.env("CARGO_TERM_COLOR", "never");
    nextest
}

fn profile() -> &'static str {
    if shell::on_ci() { "ci" } else { "default" }
}

/// The output of `nextest list`: each binary's ID, followed by its selected tests, which are indented.
pub(crate) struct Listing(pub(crate) String);

impl Listing {
    pub(crate) fn is_empty(&self) -> bool {
        !self.0.lines().any(|line| line.starts_with(' '))
    }

    /// The tests that belong to this row of `SUITES` or `BINARIES`.
    pub(crate) fn tests_of(&self, row: &str) -> Vec<&str> {
        let mut binary = String::new();
        let mut lines: Vec<&str> = self.0.lines().map(str::trim).collect();
        lines.retain(|line| {
            if let Some(id) = line.strip_suffix(':') {
                // A library's ID is its package's name.
                binary = id.rsplit(':').next().unwrap_or(id).replace('-', "_");
                return false;
            }
            match binary.as_str() {
                "suites" => line.starts_with(&format!("{row}::")),
                selection::REPOSITORY => binary == row && line.starts_with("tests::"),
                _ => binary == row,
            }
        });
        lines
    }
}

/// Adds `filter` to nextest's arguments. nextest runs the union of all `-E` filtersets, so a separate `-E` would select
/// more tests. Instead, each filterset that the user passed is intersected with `filter`.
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
        for (line, expected) in
            [("name", "-E F name"), ("-E binary(b) name", "-E (binary(b)) and (F) name")]
        {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(with_filter("F", &args).join(" "), expected);
        }
    }

    #[test]
    fn a_listing_includes_the_suites_of_its_tests() {
        let listing = "skiff-network::rules:\n    loads\nskiff-repository:\n    dns::unit\n    tests::a\n\
                       skiff-tests::suites:\n    clients::full::old\n    full::go::runs\n    undo_more::x";
        let listing = Listing(listing.to_owned());
        let cases = [
            ("rules skiff_repository clients clients::full full::go", true),
            ("dns undo full::upgrade docker_runtime", false),
        ];
        for (suites, expected) in cases {
            for suite in suites.split(' ') {
                assert_eq!(!listing.tests_of(suite).is_empty(), expected, "{suite}");
            }
        }
    }
}
