//! Scheduled restore drills. Each is a ConfigMap with its settings and its last result, which never holds a container's
//! output.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis};
use skiff_objects::{ConfigMap, Parse as _};

use super::{Damaged, NAMESPACE, Stored, named};
use crate::object::edit::entry;
use crate::object::timestamp::is_future;
use crate::{Draft, State, Write};

/// The start of the name of a drill's ConfigMap. The rest is the namespace.
pub const PREFIX: &str = "skiff-backup-drill-";
/// The longest time for one drill. Its clone expires then.
pub const RUN_MAX: Duration = Duration::from_secs(12 * 3600);
/// The longest delay after a failed drill. Every attempt reads all data of the namespace.
const RETRY: Duration = Duration::from_secs(24 * 3600);

/// What a drill does, and how often.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// When they were stored, in RFC 3339.
    pub since: String,
    /// The interval.
    pub every_seconds: u64,
    /// How long the restored clone may take to pass.
    pub timeout_seconds: u64,
    /// The backup schedule; `None` for the only one.
    pub schedule: Option<String>,
    /// Without a check, all workloads must become ready.
    pub check: Option<Check>,
}

/// A command that must succeed in the clone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The pod or workload, as for `skiff exec`.
    pub target: String,
    /// The program and its arguments.
    pub command: Vec<String>,
}

/// The result of one drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// When it ended, in RFC 3339.
    pub ended: String,
    /// The ID of the backup, if one was chosen.
    pub backup: Option<String>,
    /// `None` if the drill passed.
    pub failure: Option<DrillFailure>,
    /// What it has not tested, although that does not fail it, as in `claim cache, which is excluded`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untested: Vec<String>,
}

impl Outcome {
    /// Its result in a line.
    #[must_use]
    pub fn verdict(&self) -> String {
        match &self.failure {
            Some(failure) => format!("Failed: {failure}"),
            None if self.untested.is_empty() => "Passed".to_owned(),
            None => format!("Passed, without {}", self.untested.join("; ")),
        }
    }
}

/// Why a drill failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase", tag = "reason", content = "detail")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum DrillFailure {
    #[error("the backup cannot be restored: {0}")]
    Restore(String),
    #[error("the backup lacks {0}")]
    Unsaved(String),
    #[error(
        "no workload that a drill can start opens claim {0}; if its data needs no backup, annotate it with skiff.io/backup=false"
    )]
    Unopened(String),
    #[error("a workload did not become ready")]
    NotReady,
    #[error("the check cannot run: {0}")]
    CheckNotRun(String),
    #[error("the check exited with code {0}")]
    CheckExited(u8),
    #[error("the check did not finish in time")]
    CheckTimedOut,
    #[error("it ended without a result: {0}")]
    Aborted(String),
}

/// A drill as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drill {
    /// Its settings.
    pub settings: Settings,
    /// The last result with these settings.
    pub result: Option<Outcome>,
}

impl Drill {
    /// Parses a ConfigMap. A damaged result makes the drill due, which replaces it.
    ///
    /// # Errors
    /// The settings cannot be parsed.
    pub fn read(config: &ConfigMap) -> Result<Self, Damaged> {
        Ok(Self {
            settings: serde_json::from_str(config.data().text("settings")).map_err(|_| Damaged)?,
            result: serde_json::from_str(config.data().text("result")).ok(),
        })
    }

    /// The data of its ConfigMap.
    #[must_use]
    pub fn data(&self) -> Value {
        json!({"settings": json!(self.settings).to_string(), "result": json!(self.result).to_string()})
    }

    /// The interval.
    #[must_use]
    pub const fn every(&self) -> Duration {
        Duration::from_secs(self.settings.every_seconds)
    }

    /// When the next run is due. A time in the future does not count.
    #[must_use]
    pub fn due(&self, now: Millis) -> Millis {
        let (last, delay) = match &self.result {
            None => (&self.settings.since, Duration::ZERO),
            Some(result) if result.failure.is_some() => (&result.ended, self.every().min(RETRY)),
            Some(result) => (&result.ended, self.every()),
        };
        let last = Millis::parse(last).filter(|last| !is_future(*last, now));
        last.map_or(now, |last| last.after(delay))
    }

    /// The write that stores a result, unless the stored drill is no longer this one.
    #[must_use]
    pub fn record(&self, state: &State, namespace: &str, result: &Outcome) -> Option<Write> {
        let mut config = Draft::of(state.get(&key(namespace))?);
        Self::read(ConfigMap::of(&config.value)).ok().filter(|stored| stored == self)?;
        entry(&mut config.value, "data").insert("result".into(), json!(result).to_string().into());
        config.write()
    }
}

/// The key of the ConfigMap of a namespace's drill.
#[must_use]
pub fn key(namespace: &str) -> Key {
    Key::new(Kind::ConfigMap, NAMESPACE, &format!("{PREFIX}{namespace}"))
}

/// All drills, with their namespaces.
pub fn all(state: &State) -> impl Iterator<Item = (&str, Result<Drill, Damaged>)> {
    named(state, PREFIX)
        .into_iter()
        .map(|(namespace, config)| (namespace, Drill::read(&config.parse())))
}

/// The drills to run now. One waits for a run of its schedule, during which the newest backup is partial.
pub fn due(state: &State, now: Millis) -> impl Iterator<Item = (&str, Drill)> {
    all(state).filter_map(move |(namespace, drill)| {
        let drill = drill.ok().filter(|drill| drill.due(now) <= now)?;
        let schedule = drill.settings.schedule.as_deref().and_then(|name| Stored::get(state, name));
        schedule.is_none_or(|schedule| !schedule.is_due(now)).then_some((namespace, drill))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_is_due_after_its_interval_and_sooner_after_a_failure() {
        let day = |number: i64| Millis(number * 86_400_000);
        let cases = [
            ("new", None, None, 1),
            ("passed", Some(2), None, 9),
            ("failed", Some(2), Some(DrillFailure::CheckExited(1)), 3),
            ("dated in the future", Some(50), None, 5),
        ];
        for (name, ended, failure, expected) in cases {
            let drill = Drill {
                settings: Settings {
                    since: day(1).rfc3339(),
                    every_seconds: 7 * 86_400,
                    ..Settings::default()
                },
                result: ended.map(|ended| Outcome {
                    ended: day(ended).rfc3339(),
                    backup: None,
                    failure,
                    untested: Vec::new(),
                }),
            };
            assert_eq!(drill.due(day(5)), day(expected), "{name}");
            assert_eq!(
                Drill::read(skiff_objects::ConfigMap::of(&json!({"data": drill.data()}))),
                Ok(drill),
                "{name}"
            );
        }
    }
}
