//! The record of a project's releases, and the labels of its objects.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skiff_api::image::ImageName;
use skiff_api::{Key, Kind};

/// The label with the name of an object's Compose project.
pub const COMPOSE_PROJECT: &str = "compose.skiff.io/project";
/// The label of the objects that hold a project's releases. Its value is that of the project's label.
pub const LABEL: &str = "compose.skiff.io/releases-of";
/// The label of the pod of a `pre_start` step. Its value is the service's name.
pub const PRE_START_OF: &str = "compose.skiff.io/pre-start-of";
/// The label of a Secret with a service's variables. Its value is the service's name.
pub const VARIABLES_OF: &str = "compose.skiff.io/variables-of";

/// The annotation of a claim with the name that its volume has in Docker.
pub const VOLUME: &str = "compose.skiff.io/volume";
/// The annotation of a service's Deployment with those of [`OTHER_KEYS`] that its Compose file has, separated by commas.
pub const KEYS: &str = "compose.skiff.io/keys";
/// The keys of a service that set the same field as another: that usual key, and this one.
pub const OTHER_KEYS: [(&str, &str); 6] = [
    ("image", "build"),
    ("command", "entrypoint"),
    ("expose", "ports"),
    ("environment", "env_file"),
    ("mem_limit", "deploy.resources.limits.memory"),
    ("cpus", "deploy.resources.limits.cpus"),
];
/// What the names of the record and the lease begin with.
pub const PREFIX: &str = "releases.";
/// The annotation of a stopped Deployment with its former number of pods, and of a stopped pod's Services with
/// [`Release::stop_mark`].
pub const STOPPED: &str = "compose.skiff.io/stopped";
/// The annotation of a pod template with the hostname that Skiff keeps for a service whose file names none. Only the pod of
/// a service with one replica has that hostname.
pub const DEFAULT_HOSTNAME: &str = "compose.skiff.io/default-hostname";
/// The annotation that numbers the versions of a Deployment, on it and on its ReplicaSets.
pub const REVISION: &str = "deployment.kubernetes.io/revision";
/// The query parameter with the ID of the command that a write undoes.
pub const UNDOES_PARAMETER: &str = "undoes";

/// The releases of a project, oldest first. Fields are only ever added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The last good releases, and the last failed attempts.
    pub items: Vec<Release>,
    /// Whether the project has turned its daily restore points off. A rollback does not change that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skips_daily_points: bool,
}

/// One numbered version of a project, or an attempt at one. The texts that may have a password are stored apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Release {
    /// Counts from 1, and is never used twice.
    pub number: u32,
    /// What has made it.
    pub action: Action,
    /// For a rollback, the release that it has returned to.
    pub returns_to: Option<u32>,
    /// For a rollback with data, the release whose restore point it has used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_before: Option<u32>,
    /// If that point was chosen by its time, when it was taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_at: Option<String>,
    /// Whether a daily restore point needs its code, which keeps it beyond the last ones.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_daily_point: bool,
    /// Whether it gives a new image to a service that has files of its own, which that image may change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub opens_data: bool,
    /// Who has made it; empty if it was adopted.
    pub user: String,
    /// When it began, in RFC 3339.
    pub time: String,
    /// Where it was made. A clone's record also has the releases of its original.
    pub namespace: String,
    /// The cluster's revision before its first write. The ID of its command in the journal is the next higher one.
    pub revision: u64,
    /// What it was built from.
    pub source: Source,
    /// How it has ended.
    pub outcome: Outcome,
    /// The last step that it has begun.
    pub step: Step,
    /// Why it has failed, for people.
    pub message: String,
    /// The image of each service.
    pub images: BTreeMap<String, Image>,
    /// The services that were left running or scheduled.
    pub services: Vec<String>,
    /// The command of `skiff deploy --migrate`.
    pub migrate: String,
    /// The flags of `skiff deploy` by which it differs from the release before it, such as `--env KEY`, without values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<String>,
    /// The one-time steps that it has started.
    pub migrations: Vec<Migration>,
    /// The number of pods that a service had before this release changed it.
    pub replicas_before: BTreeMap<String, i32>,
    /// The Secrets that hold its objects, in order. Only a good release has them.
    pub content: Vec<String>,
    /// The objects that an unfinished attempt may have left changed, as `KIND/NAME`, each with the digest of the
    /// manifest that it wrote; an empty one if it deleted the object.
    pub left: BTreeMap<String, String>,
}

/// What has made a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// `skiff deploy` or `skiff compose up`.
    #[default]
    Deploy,
    /// `skiff rollback` or `skiff undo`.
    Rollback,
    /// A person or an older version of Skiff has changed the objects, and a later command has recorded them.
    Adopted,
}

/// How a release has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Its command has not recorded an end.
    #[default]
    Running,
    /// All its services became ready.
    Succeeded,
    /// It has failed, and was not taken back completely, unless it had changed nothing.
    Failed,
    /// It has failed, and the previous release was seen to run again.
    TakenBack,
    /// Its command has ended without a result.
    Interrupted,
}

/// How the stored objects relate to the current release. It is found out on request, and never recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Standing {
    /// They are its objects.
    Current,
    /// An attempt, a person or an older version of Skiff has changed them.
    Changed,
    /// Its services have been removed.
    Down,
}

/// The steps of a release, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Step {
    /// Builds and sends images.
    #[default]
    Build,
    /// Refuses what can be foreseen to fail.
    Check,
    /// Runs the one-time steps.
    Migrate,
    /// Replaces the pods.
    Switch,
    /// Compares errors and restarts with those before.
    Watch,
}

/// The Git checkout that a release was made from. The texts are empty if they are unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Source {
    /// The commit's ID.
    pub commit: String,
    /// Whether the checkout differed from the commit.
    pub has_changes: bool,
    /// The host and path of the remote, such as `example.com/team/shop`.
    pub repository: String,
    /// The names of its Compose files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
}

/// The image of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Image {
    /// Its name. That of a build ends in the digest of its content.
    pub name: String,
    /// The digest of an image that was loaded under its name.
    pub digest: Option<String>,
    /// The architecture that its pods require.
    pub arch: Option<String>,
    /// The port that receives requests.
    pub port: Option<u16>,
    /// The paths of its `VOLUME`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
}

/// One run of a one-time step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Migration {
    /// The name of its pod.
    pub name: String,
    /// Whether it has succeeded; `None` if its end was not seen.
    pub succeeded: Option<bool>,
    /// The end of its output.
    pub output: String,
}

/// A ConfigMap with a record.
#[derive(Deserialize)]
struct Stored {
    data: Data,
}

#[derive(Serialize, Deserialize)]
struct Data {
    releases: String,
}

/// The key of a project's record, a ConfigMap, or of its Lease.
#[must_use]
pub fn key(kind: Kind, namespace: &str, project: &str) -> Key {
    let plain = project.replace(['_', '.'], "-");
    let name = if plain == project {
        format!("{PREFIX}{plain}")
    } else {
        format!("{PREFIX}{plain}.{:08x}", crc32fast::hash(project.as_bytes()))
    };
    Key::new(kind, namespace, &name)
}

/// Whether a text can be the value of a project's label.
#[must_use]
pub fn is_project_name(name: &str) -> bool {
    let is_allowed = |character: char| {
        character.is_ascii_lowercase() || character.is_ascii_digit() || "-_.".contains(character)
    };
    (1..=63).contains(&name.len()) && name.chars().all(is_allowed)
}

impl Record {
    /// Reads a ConfigMap.
    ///
    /// # Errors
    /// If it holds no record.
    pub fn read(config_map: &serde_json::Value) -> Result<Self, serde_json::Error> {
        serde_json::from_str(&Stored::deserialize(config_map)?.data.releases)
    }

    /// The `data` of its ConfigMap.
    #[must_use]
    pub fn to_data(&self) -> serde_json::Value {
        let releases = serde_json::json!(self).to_string();
        serde_json::json!(Data { releases })
    }

    /// The good releases, newest first.
    pub fn good(&self) -> impl Iterator<Item = &Release> {
        self.items.iter().rev().filter(|release| release.outcome == Outcome::Succeeded)
    }

    /// The last good release.
    #[must_use]
    pub fn current(&self) -> Option<&Release> {
        self.good().next()
    }

    /// The number of the last release that has succeeded, or has failed and stays.
    #[must_use]
    pub fn last_effective(&self) -> u32 {
        let is_effective = |release: &&Release| {
            release.outcome == Outcome::Succeeded
                || release.outcome == Outcome::Failed && !release.left.is_empty()
        };
        self.items.iter().filter(is_effective).map(|release| release.number).max().unwrap_or(0)
    }

    /// The attempts since the last good release, newest first.
    pub fn attempts(&self) -> impl Iterator<Item = &Release> {
        self.items.iter().rev().take_while(|release| release.outcome != Outcome::Succeeded)
    }

    /// The last attempt that has ended and left something behind, unless a command is at work.
    #[must_use]
    pub fn unfinished(&self) -> Option<&Release> {
        let last = self.items.last()?;
        let found = self.attempts().find(|release| !release.left.is_empty());
        if last.outcome != Outcome::Running { found } else { None }
    }

    /// Since the last good release, the first attempt that has started a migration, and the first that has given a service
    /// with files a new image. Only their restore points lack those changes. A migration that was not seen to end may never
    /// have run, so the first that was seen counts too.
    pub fn first_changes_of_data(&self) -> impl Iterator<Item = &Release> {
        let started = self.attempts().filter(|release| !release.migrations.is_empty()).last();
        let has_ended = |migration: &Migration| migration.succeeded.is_some();
        let ended =
            self.attempts().filter(|release| release.migrations.iter().any(has_ended)).last();
        let opened = self
            .attempts()
            .filter(|release| release.opens_data && release.step >= Step::Switch)
            .last();
        [started, ended, opened].into_iter().flatten()
    }

    /// The pods of the attempts' migrations that were not seen to end.
    pub fn unfinished_migrations(&self) -> impl Iterator<Item = &str> {
        self.attempts().flat_map(Release::unfinished_migrations)
    }

    /// Notes how a migration's pod has ended. It belongs to the last attempt that has started a pod of this name.
    pub fn end_migration(&mut self, name: &str, has_succeeded: bool, output: &str) {
        let has_started = |release: &&mut Release| {
            release.migrations.iter().any(|migration| migration.name == name)
        };
        if let Some(release) = self.items.iter_mut().rfind(has_started) {
            release.end_migration(name, has_succeeded, output);
        }
    }

    /// Marks the attempts without an end as interrupted. Call it when no command has the lease.
    pub fn interrupt(&mut self) {
        for release in &mut self.items {
            if release.outcome == Outcome::Running {
                release.outcome = Outcome::Interrupted;
            }
        }
    }
}

impl Release {
    /// How it came about and ended, in a few words. The current release has a `standing`.
    #[must_use]
    pub fn describe(&self, standing: Option<Standing>) -> String {
        let step = self.step;
        let rest = if self.left.is_empty() { "" } else { ", runs in part" };
        let outcome = match (self.outcome, standing) {
            (Outcome::Running, _) => format!("in progress: {step:?}"),
            (Outcome::Succeeded, None) => "succeeded".to_owned(),
            (Outcome::Succeeded, Some(Standing::Current)) => "current".to_owned(),
            (Outcome::Succeeded, Some(Standing::Changed)) => {
                "current, but changed since".to_owned()
            }
            (Outcome::Succeeded, Some(Standing::Down)) => "current, but down".to_owned(),
            (Outcome::Failed, _) => format!("failed at {step:?}{rest}"),
            (Outcome::TakenBack, _) => format!("failed at {step:?}, taken back"),
            (Outcome::Interrupted, _) => format!("interrupted at {step:?}{rest}"),
        };
        match (self.action, self.returns_to) {
            (Action::Rollback, Some(number)) if self.data_at.is_some() => {
                let time = self.data_at.as_deref().unwrap_or_default();
                format!("{outcome} (rollback to {number}, with the data of {time})")
            }
            (Action::Rollback, Some(number)) if self.data_before.is_some() => {
                format!("{outcome} (rollback to {number}, with data)")
            }
            (Action::Rollback, Some(number)) => format!("{outcome} (rollback to {number})"),
            (Action::Adopted, _) => format!("{outcome} (adopted)"),
            (Action::Deploy | Action::Rollback, _) => outcome,
        }
    }

    /// The pods of its migrations that were not seen to end.
    pub fn unfinished_migrations(&self) -> impl Iterator<Item = &str> {
        self.migrations
            .iter()
            .filter(|migration| migration.succeeded.is_none())
            .map(|migration| migration.name.as_str())
    }

    /// Notes how a migration has ended, unless that is known.
    pub fn end_migration(&mut self, name: &str, has_succeeded: bool, output: &str) {
        for migration in &mut self.migrations {
            if migration.name == name && migration.succeeded.is_none() {
                migration.succeeded = Some(has_succeeded);
                output.clone_into(&mut migration.output);
            }
        }
    }

    /// What says that one of its services was stopped on purpose. The next release makes it void.
    #[must_use]
    pub fn stop_mark(&self, service: &str) -> String {
        format!("{service}/{}", self.number)
    }

    /// Its number and commit, as in `7 (1a2b3c4+)`.
    #[must_use]
    pub fn version(&self) -> String {
        match self.source.short().as_str() {
            "" => self.number.to_string(),
            commit => format!("{} ({commit})", self.number),
        }
    }
}

impl Image {
    /// Whether the names differ in more than that only one of them has a digest.
    #[must_use]
    pub fn is_other_than(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|image| ImageName::parse(&image.name));
        let digests = own.digest.zip(other.digest);
        (own.name, own.tag) != (other.name, other.tag) || digests.is_some_and(|(a, b)| a != b)
    }
}

impl Migration {
    /// Its name and how it has ended.
    #[must_use]
    pub fn describe(&self) -> String {
        let end = match self.succeeded {
            Some(true) => "has succeeded",
            Some(false) => "has failed",
            None => "was not seen to end",
        };
        format!("{} {end}", self.name)
    }
}

impl Source {
    /// The abbreviated commit, with `+` if the checkout had changes.
    #[must_use]
    pub fn short(&self) -> String {
        let mark = if self.has_changes { "+" } else { "" };
        format!("{:.7}{mark}", self.commit)
    }
}
