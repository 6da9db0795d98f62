//! Decides which of the given binaries each process gets, and checks that they are one version. Does no I/O.

use std::collections::BTreeMap;

use skiff_upgrade::wire::{Process, View};

use super::package::package_names;
use super::plan::{is_skipped, name};
use crate::output::error::CliError;

/// A binary that the user has given.
#[derive(Clone, Debug)]
pub(super) struct Offer<'a> {
    pub file: String,
    pub architecture: &'a str,
    pub build: &'a str,
}

/// The build id for each process that is not skipped, by process id. `nodes` has the architecture of each node, for
/// the processes that cannot be reached. If that is unknown too, a process gets the first binary, and its machine
/// refuses a wrong one before anything restarts.
///
/// # Errors
/// If an architecture has two binaries, or a process has none.
pub(super) fn builds(
    view: &View,
    nodes: &BTreeMap<String, String>,
    offers: &[Offer<'_>],
    skip: &[String],
) -> Result<BTreeMap<String, String>, CliError> {
    let mut by_architecture = BTreeMap::new();
    for offer in offers {
        if let Some(other) = by_architecture.insert(offer.architecture, offer) {
            return Err(CliError::Usage(format!(
                "{} and {} are both for {}; pass one file for each architecture",
                other.file, offer.file, offer.architecture
            )));
        }
    }
    let mut builds = BTreeMap::new();
    for process in view.processes.iter().filter(|process| !is_skipped(process, skip)) {
        let reported = process.report.as_ref().map(|report| &report.architecture);
        let mut known = reported.into_iter().chain(nodes.get(name(process)));
        let offer = match known.find(|architecture| !architecture.is_empty()) {
            None => offers.first(),
            Some(architecture) => {
                let found = by_architecture.get(architecture.as_str());
                Some(*found.ok_or_else(|| missing(process, architecture, offers))?)
            }
        };
        builds.extend(offer.map(|offer| (process.id.clone(), offer.build.to_owned())));
    }
    Ok(builds)
}

fn missing(process: &Process, architecture: &str, offers: &[Offer<'_>]) -> CliError {
    let given = offers
        .iter()
        .map(|offer| format!("{} is for the architecture {}", offer.file, offer.architecture));
    CliError::Usage(format!(
        "nothing was upgraded: {} needs {architecture}, but {}; add {}, or --skip {}",
        process.id,
        given.into_iter().collect::<Vec<_>>().join(" and "),
        package_names("VERSION", architecture),
        name(process)
    ))
}

/// The version of a build, if a process runs it.
pub(super) fn running_version(view: &View, build: &str) -> Option<String> {
    let mut reports = view.processes.iter().filter_map(|process| process.report.as_ref());
    let report = reports.find(|report| report.build == build)?;
    Some(report.version.clone())
}

/// The version that all files have. Each pair is a file and its version.
///
/// # Errors
/// If they differ.
pub(super) fn common_version(versions: &[(String, String)]) -> Result<String, CliError> {
    let Some((first, version)) = versions.first() else {
        return Ok(String::new());
    };
    match versions.iter().find(|(_, other)| other != version) {
        None => Ok(version.clone()),
        Some((file, other)) => Err(CliError::Usage(format!(
            "nothing was upgraded: {first} is version {version}, but {file} is version {other}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use skiff_upgrade::wire::Report;

    use super::*;

    /// Parses processes such as `server/a=amd64 agent/b`. The second is unreachable.
    fn view(text: &str) -> View {
        let process = |word: &str| Process {
            id: word.split('=').next().unwrap_or_default().to_owned(),
            report: word.split_once('=').map(|(_, architecture)| Report {
                architecture: architecture.to_owned(),
                ..Report::default()
            }),
            ..Process::default()
        };
        View { pending: None, processes: text.split(' ').map(process).collect() }
    }

    #[test]
    fn each_process_gets_the_binary_of_its_architecture() {
        let nodes = BTreeMap::from([("arm".to_owned(), "arm64".to_owned())]);
        #[rustfmt::skip]
        let cases = [
            ("both", "server/a=amd64 server/b=arm64", "arm64 amd64", "", "Ok(server/a:amd64 server/b:arm64)"),
            ("one too many", "server/a=amd64", "arm64 amd64", "", "Ok(server/a:amd64)"),
            ("one missing", "server/a=amd64 agent/b=arm64", "amd64", "", "add skiff_VERSION_arm64.deb or"),
            ("missing but skipped", "server/a=amd64 agent/b=arm64", "amd64", "b", "Ok(server/a:amd64)"),
            ("twice", "server/a=amd64", "amd64 amd64", "", "are both for amd64"),
            ("an unreachable agent", "server/a=amd64 agent/arm", "amd64", "", "agent/arm needs arm64"),
        ];
        for (name, processes, files, skip, expected) in cases {
            let offers: Vec<_> = files
                .split(' ')
                .map(|architecture| Offer {
                    file: "file".to_owned(),
                    architecture,
                    build: architecture,
                })
                .collect();
            let skip: Vec<_> = skip.split_whitespace().map(str::to_owned).collect();
            let outcome = match builds(&view(processes), &nodes, &offers, &skip) {
                Ok(builds) => {
                    let pairs = builds.iter().map(|(id, build)| format!("{id}:{build}"));
                    format!("Ok({})", pairs.into_iter().collect::<Vec<_>>().join(" "))
                }
                Err(why) => why.to_string(),
            };
            assert!(outcome.contains(expected), "{name}: {outcome}");
        }
    }

    #[test]
    fn the_files_must_have_one_version() {
        let common = |second: &str| {
            let pairs = [("a.deb", "1.0.0"), ("b.deb", second)];
            common_version(&pairs.map(|(file, version)| (file.to_owned(), version.to_owned())))
        };
        assert_eq!(common("1.0.0").unwrap(), "1.0.0");
        let why = common("1.0.1").unwrap_err().to_string();
        assert!(why.ends_with("a.deb is version 1.0.0, but b.deb is version 1.0.1"));
    }
}
