//! Runs a selection of the tests with nextest, and prints the slowest.

use crate::shell::{self, Done, run};
use crate::suites::BINARIES;
use crate::{build, counterparts, times};

/// Which tests to run.
pub(crate) struct Selection {
    /// The suites to run. If empty, all suites and all other tests run.
    pub(crate) suites: Vec<&'static str>,
    /// The suites to skip. `full` matches every module with that name.
    pub(crate) excluded: Vec<&'static str>,
    /// The Docker version of the test hosts; `None` for the default.
    pub(crate) docker: Option<&'static str>,
}

impl Selection {
    /// Runs the tests; `args` go to the runner.
    pub(crate) fn run(&self, args: &[String]) -> Done {
        let profile = if shell::on_ci() { "ci" } else { "default" };
        let mut nextest = counterparts::nextest_command();
        nextest.args(["run", "--tests", "--profile", profile]);
        nextest.args(build::PACKAGES);
        nextest.args(with_filter(&filter(&self.suites, &self.excluded), args));
        nextest.env("CARGO_TERM_COLOR", "never");
        nextest.env("SKIFF_BIN", build::binary());
        nextest.envs(self.docker.map(|docker| ("SKIFF_TEST_DOCKER", docker)));
        if !self.excluded.contains(&"full") {
            nextest.env("SKIFF_TEST_OLD_KUBECTL", "1");
        }
        // The path is set in `.config/nextest.toml`. A report of an earlier run must not be taken for this one's.
        let report = shell::root().join(format!("target/nextest/{profile}/times.xml"));
        std::fs::remove_file(&report).unwrap_or_default();
        let outcome = run(&mut nextest);
        times::print_slowest(&report);
        outcome
    }
}

/// The output of `nextest list`: each binary's ID, followed by its selected tests, which are indented.
pub(crate) struct Listing(String);

impl Listing {
    /// The tests that `args` select.
    pub(crate) fn of(args: &[String]) -> Done<Self> {
        let mut nextest = counterparts::nextest_command();
        nextest.args(["list", "--tests", "--message-format=human"]);
        nextest.args(build::PACKAGES).args(args);
        shell::read(nextest.env("CARGO_TERM_COLOR", "never")).map(Self)
    }

    /// Whether a test belongs to this row of `SUITES` or `BINARIES`.
    pub(crate) fn includes(&self, suite: &str) -> bool {
        let mut binary = String::new();
        self.0.lines().any(|line| {
            if let Some(id) = line.strip_suffix(':') {
                // A library's ID is its package's name.
                binary = id.rsplit(':').next().unwrap_or(id).replace('-', "_");
                return false;
            }
            let in_module = line.trim().starts_with(&format!("{suite}::"));
            binary == suite || (binary == "suites" && in_module)
        })
    }
}

/// Builds a nextest filterset that selects `suites` without `excluded`.
fn filter(suites: &[&str], excluded: &[&str]) -> String {
    let any = |names: &[&str]| {
        let each = names.iter().map(|name| match *name {
            "full" => "test(/(^|::)full::/)".to_owned(),
            name if BINARIES.iter().any(|(binary, _)| *binary == name) => {
                format!("binary(={name})")
            }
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
        for (line, expected) in [
            ("name", "-E F name"),
            ("-E binary(b) name", "-E (binary(b)) and (F) name"),
        ] {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(with_filter("F", &args).join(" "), expected);
        }
    }

    #[test]
    fn a_listing_includes_the_suites_of_its_tests() {
        let listing = "skiff-network::rules:\n    loads\nskiff-repository:\n    dns::unit\n\
                       skiff-tests::suites:\n    clients::full::old\n    full::go::runs\n    undo_more::x";
        let listing = Listing(listing.to_owned());
        let cases = [
            (
                "rules skiff_repository clients clients::full full::go",
                true,
            ),
            ("dns undo full::upgrade docker_runtime", false),
        ];
        for (suites, expected) in cases {
            for suite in suites.split(' ') {
                assert_eq!(listing.includes(suite), expected, "{suite}");
            }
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
