//! Turns the arguments of `test` into the tests to build and to run. Pure.

use crate::build::Scope;
use crate::shell::{Done, TaskError};
use crate::suites::{BINARIES, SUITES};

/// The filterset of the tests in a module named `full`.
pub(crate) const FULL: &str = "test(/(^|::)full::/)";
/// The filterset of the end-to-end suites.
pub(crate) const END_TO_END: &str = "binary(=suites)";
/// The row of `BINARIES` of which only the module `tests` has prerequisites.
pub(crate) const REPOSITORY: &str = "skiff_repository";

/// What the arguments of `test` ask for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// A test of every feature.
    Gate,
    /// The named parts of the full run, or else those that have not passed.
    Parts(Vec<String>),
    Tests(Selection),
}

/// The tests of one run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Selection {
    pub(crate) scope: Scope,
    /// A nextest filterset.
    pub(crate) filter: String,
    /// Further arguments for nextest.
    pub(crate) args: Vec<String>,
    /// Whether this belongs to the full run, in which the suites also use older versions of kubectl.
    pub(crate) is_full: bool,
    /// The Docker version of the test hosts; `None` for the default.
    pub(crate) docker: Option<&'static str>,
}

impl Selection {
    /// Every test outside the modules named `full`.
    pub(crate) fn gate() -> Self {
        Self {
            scope: Scope::All,
            filter: format!("not {FULL}"),
            args: Vec::new(),
            is_full: false,
            docker: None,
        }
    }

    /// Whether tests of this row of `SUITES` or `BINARIES` can be among these, as far as is known before the build.
    pub(crate) fn may_include(&self, row: &str) -> bool {
        let mut names = names(&self.args).peekable();
        match self.scope {
            Scope::All => true,
            Scope::Suites => names.peek().is_none() || names.any(|name| starts_in(name, row)),
            Scope::Units | Scope::Packages(_) => false,
        }
    }
}

/// Parses the arguments. Those that xtask does not know are for nextest.
///
/// # Errors
/// [`TaskError::Usage`] if they contradict each other.
pub(crate) fn parse(args: &[String]) -> Done<Request> {
    let mut args = args.to_vec();
    let is_full = take_flag(&mut args, "--full");
    let is_unit = take_flag(&mut args, "--unit");
    let parts = take_values(&mut args, "--part")?;
    let mut packages = take_values(&mut args, "-p")?;
    packages.extend(take_values(&mut args, "--package")?);
    let is_everything = args.is_empty() && packages.is_empty() && !is_unit;
    if is_everything && is_full {
        return Ok(Request::Parts(parts));
    }
    if !parts.is_empty() {
        let text = "--part needs --full, and takes no other arguments";
        return Err(TaskError::Usage(text.to_owned()));
    }
    if is_everything {
        return Ok(Request::Gate);
    }
    let scope = if !packages.is_empty() {
        Scope::Packages(packages)
    } else if is_unit {
        Scope::Units
    } else if names_only_suites(&args) {
        Scope::Suites
    } else {
        Scope::All
    };
    let mut excluded = Vec::new();
    if !is_full {
        excluded.push(FULL.to_owned());
    }
    excluded.extend(is_unit.then(with_prerequisites));
    Ok(Request::Tests(Selection {
        scope,
        filter: without("all()", &excluded),
        args,
        is_full,
        docker: None,
    }))
}

/// The filterset of all tests that have prerequisites, and may need root.
pub(crate) fn with_prerequisites() -> String {
    let binaries = BINARIES.map(|(name, _)| of_row(name)).join(" or ");
    format!("{END_TO_END} or {binaries}")
}

/// The filterset of a row of `SUITES` or `BINARIES`.
pub(crate) fn of_row(row: &str) -> String {
    if row == REPOSITORY {
        return format!("(binary(={row}) and test(/^tests::/))");
    }
    if BINARIES.iter().any(|(binary, _)| *binary == row) {
        return format!("binary(={row})");
    }
    format!("({END_TO_END} and test(/^{row}::/))")
}

/// The filterset of the tests that are in `chosen`, and in none of `excluded`.
pub(crate) fn without(chosen: &str, excluded: &[String]) -> String {
    if excluded.is_empty() {
        return chosen.to_owned();
    }
    format!("({chosen}) and not ({})", excluded.join(" or "))
}

fn take_flag(args: &mut Vec<String>, flag: &str) -> bool {
    let count = args.len();
    args.retain(|arg| arg != flag);
    args.len() < count
}

/// Removes each `FLAG VALUE` and `FLAG=VALUE`, and returns the values.
fn take_values(args: &mut Vec<String>, flag: &str) -> Done<Vec<String>> {
    let mut values = Vec::new();
    let mut words = std::mem::take(args).into_iter();
    while let Some(word) = words.next() {
        if word == flag {
            let missing = || TaskError::Usage(format!("{flag} needs a name"));
            values.push(words.next().ok_or_else(missing)?);
        } else if let Some(value) = word.strip_prefix(&format!("{flag}=")) {
            values.push(value.to_owned());
        } else {
            args.push(word);
        }
    }
    Ok(values)
}

/// The arguments that may be filters by name.
fn names(args: &[String]) -> impl Iterator<Item = &str> {
    args.iter().map(String::as_str).filter(|word| !word.starts_with('-'))
}

fn names_only_suites(args: &[String]) -> bool {
    let is_suite = |name| SUITES.iter().any(|(row, _)| starts_in(name, row));
    let has_skip = args.iter().any(|arg| arg == "--skip");
    !has_skip && names(args).next().is_some() && names(args).all(is_suite)
}

/// Whether a filter by name starts with the module of this suite. That of `full::go` is also `go`.
fn starts_in(name: &str, row: &str) -> bool {
    let module = |path| {
        let inner = str::strip_prefix(path, "full::").unwrap_or(path);
        inner.split("::").next()
    };
    module(name) == module(row)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Option<Request> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(&args).ok()
    }

    fn tests(line: &str) -> Selection {
        match parsed(line) {
            Some(Request::Tests(selection)) => selection,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn a_filter_builds_only_what_it_can_select() {
        let engine = || Scope::Packages(vec!["skiff-engine".to_owned()]);
        let cases = [
            ("lifecycle::", Scope::Suites),
            ("lifecycle::a_pod dns --no-capture", Scope::Suites),
            ("--full go:: full::controllers", Scope::Suites),
            ("lifecycle:: quantity", Scope::All),
            ("--full full::", Scope::All),
            ("-- --skip lifecycle::", Scope::All),
            ("--no-fail-fast", Scope::All),
            ("--unit dns::", Scope::Units),
            ("-p skiff-engine dns::", engine()),
            ("--unit --package=skiff-engine", engine()),
        ];
        for (line, scope) in cases {
            assert_eq!(tests(line).scope, scope, "{line}");
        }
    }

    #[test]
    fn parts_belong_to_the_whole_full_run() {
        let parts = vec!["gate".to_owned(), "why".to_owned()];
        let cases = [
            ("", Some(Request::Gate)),
            ("--full", Some(Request::Parts(Vec::new()))),
            ("--part gate --full --part=why", Some(Request::Parts(parts))),
            ("--part gate", None),
            ("--full --part", None),
            ("--full --part gate dns::", None),
            ("--full --part gate --unit", None),
        ];
        for (line, expected) in cases {
            assert_eq!(parsed(line), expected, "{line}");
        }
    }

    #[test]
    fn only_the_named_suites_are_expected_to_need_root() {
        let cases = [
            ("simulation::", "simulation", true),
            ("simulation::", "lifecycle", false),
            ("--unit", "docker_runtime", false),
            ("a_pod", "lifecycle", true),
        ];
        for (line, row, expected) in cases {
            assert_eq!(tests(line).may_include(row), expected, "{line}: {row}");
        }
    }
}
