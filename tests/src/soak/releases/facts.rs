//! What the release campaign observes: the commands' results, the site's answers, and what Skiff says. Pure.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::steps::Change;

/// Numbers a commit of the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Version(pub u32);

/// A value of the variable `STORE_NAME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Setting(pub u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Program {
    pub version: Version,
    pub setting: Setting,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Namespace {
    Production,
    Staging,
    Default,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    Web,
    Worker,
    Migrate,
}

/// A process of the application, as it describes itself in its log and its responses. Older ones sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Process {
    pub started_ns: u64,
    pub namespace: Namespace,
    pub role: Role,
    pub program: Program,
}

/// Who has served a request, or how it has failed.
pub(super) type Answer = Result<Process, String>;

/// How a command has ended, by its exit code and its words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Succeeded,
    /// It has succeeded, and warned that neither version answers well.
    AcceptedBadAnswer,
    /// It has failed, and does not say that anything has changed.
    Failed,
    /// It has failed, and says that the previous version serves.
    TakenBack,
    /// It has failed, and says that some of the new version may stay.
    Stays,
    /// It has failed after it said that its release is current.
    FailedAfterRelease,
    Killed,
}

/// What a step's commands have reported.
#[derive(Clone, Debug)]
pub(super) struct Report {
    /// One for each command.
    pub endings: Vec<Ending>,
    /// Whether the output has the error of the version's program, if that has one.
    pub shows_error: bool,
    pub had_fault: bool,
}

impl Ending {
    /// `code` is `None` for a command that was killed.
    pub(super) fn of(code: Option<i32>, output: &str) -> Self {
        const STAYS: [&str; 5] = [
            "stays, because",
            "stays for inspection",
            ", except for",
            "back has failed too",
            "has taken over",
        ];
        match code {
            None => Self::Killed,
            Some(0) if output.contains("no running version does better") => Self::AcceptedBadAnswer,
            Some(0) => Self::Succeeded,
            Some(_) if output.contains("of store is current.") => Self::FailedAfterRelease,
            Some(_) if output.contains("The previous version keeps serving") => Self::TakenBack,
            Some(_) if output.contains("was taken back, but") => Self::TakenBack,
            Some(_) if STAYS.iter().any(|words| output.contains(words)) => Self::Stays,
            Some(_) => Self::Failed,
        }
    }

    pub(super) const fn is_success(self) -> bool {
        matches!(self, Self::Succeeded | Self::AcceptedBadAnswer)
    }
}

impl Report {
    pub(super) fn new(change: Change, results: &[(Option<i32>, String)], had_fault: bool) -> Self {
        let is_shown = |error| results.iter().any(|(_, output)| output.contains(error));
        let endings = results.iter().map(|(code, text)| Ending::of(*code, text));
        Self {
            endings: endings.collect(),
            shows_error: change.error().is_none_or(is_shown),
            had_fault,
        }
    }
}

/// The output of `skiff releases -o json`.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Record {
    pub current: Option<u32>,
    pub state: State,
    pub items: Vec<Entry>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) enum State {
    Current,
    Changed,
    #[default]
    Down,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Entry {
    pub number: u32,
    pub action: Action,
    pub outcome: Outcome,
    pub source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum Action {
    Deploy,
    Rollback,
    Adopted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum Outcome {
    Running,
    Succeeded,
    Failed,
    TakenBack,
    Interrupted,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Source {
    pub commit: String,
    /// The version with that commit. The campaign looks it up.
    #[serde(skip)]
    pub version: Option<Version>,
}

/// The output of `skiff status -o json`.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Status {
    #[serde(default)]
    pub findings: Vec<Finding>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Finding {
    pub cause: String,
    pub severity: String,
    pub object: Reference,
    pub evidence: String,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Reference {
    #[serde(default)]
    pub namespace: String,
    pub name: String,
}

/// The state of things after a step.
#[derive(Clone, Debug, Default)]
pub(super) struct Observation {
    /// Requests to production's host name after the commands have ended.
    pub answers: Vec<Answer>,
    /// The visitor's requests since the previous step.
    pub visits: Vec<Answer>,
    /// A request to the clone's host name.
    pub clone: Option<Answer>,
    /// The processes that have started since the previous step, in any namespace.
    pub starts: Vec<Process>,
    /// What the last worker that has started in production runs.
    pub worker: Option<Program>,
    /// Whether a new order has got its receipt, which needs the queue, the worker and the shared volume.
    pub has_receipt: bool,
    /// The acknowledged orders that the site does not list; `None` if it gives no list.
    pub lost_orders: Option<BTreeSet<String>>,
    /// Those of the orders from before the last destructive migration that are missing.
    pub unrestored_orders: Option<BTreeSet<String>>,
    /// The workloads, claims and routes in the namespace `default`.
    pub strays: Vec<String>,
    /// `None` with a Skiff that has no releases.
    pub record: Record,
    pub status: Status,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ending_follows_the_exit_code_and_the_words() {
        #[rustfmt::skip]
        let cases = [
            (None, "Release 2 of store is current.", Ending::Killed),
            (Some(0), "Release 2 of store is current.", Ending::Succeeded),
            (Some(2), "Release 2 of store is current.\nerror: no gateway", Ending::FailedAfterRelease),
            (Some(2), "Release 2 was taken back. The previous version keeps serving: release 1.", Ending::TakenBack),
            (Some(2), "Release 2 was taken back to release 1, except for worker.", Ending::Stays),
            (Some(1), "error: cannot reach the server", Ending::Failed),
        ];
        for (code, output, ending) in cases {
            assert_eq!(Ending::of(code, output), ending, "{output}");
        }
    }
}
