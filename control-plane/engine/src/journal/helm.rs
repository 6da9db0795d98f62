//! Recognizes Helm's operations by the labels of its release records. It never reads a release's content.

use std::collections::BTreeMap;

use skiff_api::{Key, Kind, Object};

use super::{Edit, Entry, Past, Recorded, Verb};
use crate::State;

/// The start of the name of a Secret or a ConfigMap that records one revision of a release.
const RECORD: &str = "sh.helm.release.v1.";

pub(super) fn is_helm(program: &str) -> bool {
    program.eq_ignore_ascii_case("helm")
}

fn label<'a>(record: &'a Object, name: &str) -> &'a str {
    record.meta().labels.get(name).unwrap_or_default()
}

fn is_record(key: &Key) -> bool {
    matches!(key.kind, Kind::Secret | Kind::ConfigMap) && key.name.starts_with(RECORD)
}

/// Finds the writes of one run of Helm, newest first. Pauses do not tell, because Helm waits for hooks and pods.
#[derive(Clone, Debug, Default)]
pub(super) struct Operation {
    /// The records that are marked as in progress at this point, with their status.
    in_progress: BTreeMap<Key, String>,
    has_start: bool,
}

/// A write to a release record.
pub(super) struct RecordWrite {
    key: Key,
    /// The status that it replaced, if that was of an operation in progress.
    in_progress: Option<String>,
}

impl RecordWrite {
    pub(super) fn of(entry: &Entry<'_>) -> Option<Self> {
        entry.author.as_ref().filter(|author| is_helm(author.program))?;
        let key = entry.key().filter(is_record)?;
        let status = entry.replaced().parse().map(|was| label(&was, "status").to_owned());
        let in_progress =
            status.filter(|status| status.starts_with("pending-") || status == "uninstalling");
        Some(Self { key, in_progress })
    }
}

impl Operation {
    /// Whether the next older write belongs to it; `None` if the records do not tell.
    pub(super) fn includes(&self, write: Option<&RecordWrite>) -> Option<bool> {
        if !self.in_progress.is_empty() {
            return Some(true);
        }
        (self.has_start && write?.in_progress.is_some()).then_some(false)
    }

    pub(super) fn add(&mut self, write: RecordWrite) {
        match (self.in_progress.remove(&write.key), write.in_progress) {
            (Some(later), earlier) if earlier.as_ref() != Some(&later) => self.has_start = true,
            (_, earlier) => self.in_progress.extend(earlier.map(|status| (write.key, status))),
        }
    }
}

/// How to take back a command of Helm that an undo must not reverse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HelmAdvice {
    /// With this command line.
    Run(String),
    /// The release has been uninstalled since.
    Uninstalled,
    /// The journal does not show to which revision.
    Unknown,
}

impl std::fmt::Display for HelmAdvice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Helm keeps its own record of a release. ")?;
        match self {
            Self::Run(line) => write!(f, "Run `{line}`"),
            Self::Uninstalled => {
                f.write_str("This one has been uninstalled since; undo that first")
            }
            Self::Unknown => {
                f.write_str("Choose a revision from `helm history` for `helm rollback`")
            }
        }
    }
}

impl Past<'_> {
    /// How to take back a command of Helm. `None` for other programs, and for an uninstall, which an undo reverses
    /// together with the release's records.
    #[must_use]
    pub fn helm_advice(&self, command: &Recorded) -> Option<HelmAdvice> {
        if !is_helm(&command.author.program) {
            return None;
        }
        let mut records = command.keys();
        records.retain(is_record);
        let mut edits = self.edits(&records, command.first, usize::MAX);
        edits.retain(|edit| command.writes.contains_key(&edit.revision));
        let created = edits.iter().rfind(|edit| edit.verb() == Verb::Create);
        if let Some(record) = created.and_then(|edit| edit.now.as_ref()) {
            return Some(advice(&self.viewer.state, record, &edits));
        }
        let mut versions = edits.iter().flat_map(|edit| edit.was.iter().chain(&edit.now));
        let is_uninstall = versions
            .any(|version| matches!(label(version, "status"), "uninstalling" | "uninstalled"));
        (!is_uninstall).then_some(HelmAdvice::Unknown)
    }
}

fn advice(state: &State, created: &Object, edits: &[Edit]) -> HelmAdvice {
    let release = label(created, "name");
    let namespace = &created.key().namespace;
    let is_of_release =
        |object: &&Object| is_record(object.key()) && label(object, "name") == release;
    let kept: Vec<_> = state.list(created.kind(), Some(namespace)).filter(is_of_release).collect();
    if kept.is_empty() {
        return HelmAdvice::Uninstalled;
    }
    if label(created, "status") == "pending-install" {
        return HelmAdvice::Run(format!("helm uninstall {release} -n {namespace}"));
    }
    // The previous revision may have failed. After a failed upgrade, the last good one is still marked as deployed.
    let number = |object: &Object| label(object, "version").parse::<u64>().ok();
    let replaced = edits.iter().filter_map(|edit| edit.was.as_ref());
    let good = replaced
        .filter(|was| kept.iter().any(|object| object.key() == was.key()))
        .chain(kept.iter().copied())
        .filter(|object| {
            matches!(label(object, "status"), "deployed" | "superseded")
                && number(object) < number(created)
        })
        .max_by_key(|object| (label(object, "status") == "deployed", number(object)));
    good.and_then(number).map_or(HelmAdvice::Unknown, |revision| {
        HelmAdvice::Run(format!("helm rollback {release} {revision} -n {namespace}"))
    })
}
