//! Why an operation fails or is refused.

use std::path::PathBuf;
use std::time::Duration;

use skiff_api::exclusive::Data;
use skiff_api::finding::Reference;
use skiff_api::{Key, Reason};
use skiff_client::ClientError;

use crate::data;
use crate::objects::ready;

/// Why an operation has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request has failed.
    #[error(transparent)]
    Request(ClientError),
    /// The server has refused an object.
    #[error("cannot write {}", Reference::from(key))]
    Write {
        /// The object.
        key: Key,
        /// The server's answer.
        source: ClientError,
    },
    /// It was refused before it changed anything.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Its arguments cannot be carried out.
    #[error(transparent)]
    Invalid(#[from] data::Invalid),
    /// A backup, a restore or a clone has failed.
    #[error(transparent)]
    Data(#[from] data::DataFailure),
    /// A workload has failed. The text says which, and why.
    #[error("{0}")]
    WorkloadFailed(String),
    /// A workload is not ready in time.
    #[error("{} is not ready after {}s: {cause}", ready::name(key), after.as_secs())]
    NotReady {
        /// The workload.
        key: Key,
        /// How long it was awaited.
        after: Duration,
        /// What it waits for, and its first problem.
        cause: String,
    },
    /// A release has failed in its rehearsal.
    #[error("the rehearsal has failed, and production is unchanged: {0}")]
    Rehearsal(Box<Self>),
    /// A release could not be tried.
    #[error("not rehearsed, and production is unchanged: {0}")]
    NotRehearsed(Box<Self>),
    /// A release that may change data has stopped, because its restore point has failed.
    #[error(
        "cannot take the restore point, so the release has stopped: {0}. --max-pause allows a longer pause, and --no-restore-point goes on without a point"
    )]
    NoRestorePoint(Box<Self>),
    /// Another command still works on the project.
    #[error("a command of {0} still works on the project; see `skiff releases`")]
    Busy(String),
    /// A migration of an earlier command has not ended: its pod and namespace.
    #[error(
        "the migration in pod {0} still runs, or its machine is down; wait for it, or end it with `skiff delete pod {0} -n {1}`. If that machine is off, add `--force --grace-period 0`"
    )]
    Migrating(String, String),
    /// This command did not renew its lease in time.
    #[error("another command has taken over the project; see `skiff releases`")]
    TakenOver,
    /// A stored record cannot be read.
    #[error(
        "{} is missing or damaged; to start the project's releases anew, delete the ConfigMap {record}",
        Reference::from(key)
    )]
    Damaged {
        /// The ConfigMap or Secret.
        key: Key,
        /// The name of the record.
        record: String,
    },
    /// An object still exists at the deadline.
    #[error("timed out waiting for {} to be deleted", Reference::from(key))]
    NotDeleted {
        /// The object.
        key: Key,
        /// Its finalizers.
        finalizers: Vec<String>,
    },
    /// A service does not work.
    #[error("{}{}", fault.describe(service), cause.as_ref().map(|cause| format!("; {cause}")).unwrap_or_default())]
    Service {
        /// Its name.
        service: String,
        /// What was observed.
        fault: Fault,
        /// The diagnosis, on one line.
        cause: Option<String>,
    },
}

/// How a service has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Its workload or its node reports a failure, with this message.
    Reported(String),
    /// Its new version exits again and again.
    KeepsExiting,
    /// Its new version has exited after it was ready.
    Restarted,
    /// Its new version answers worse than the running one. The text is the request and its result.
    BadAnswer(String),
    /// Its new version answers 403 or 404 for a page that the running one serves. The text is as above.
    PageGone(String),
    /// The requests of its visitors fail, which they did not before.
    RouteFailing,
    /// It was not changed, and its host name no longer works as it did.
    Broken,
    /// Someone else has changed its workload meanwhile.
    Replaced,
    /// It is not ready after this time. The text says what was awaited.
    Timeout(Duration, String),
}

/// Why an operation does not begin.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The project was made from other sources.
    #[error(
        "the project was released from the repository {running}, and this is {own}; choose another name or namespace, or replace it with --force"
    )]
    OtherRepository {
        /// That of the current release.
        running: String,
        /// That of this command.
        own: String,
    },
    /// A service would stop for good.
    #[error(
        "{service} would stop, and its new version could not start: {reason}. --force goes on anyway"
    )]
    CannotStart {
        /// The service.
        service: String,
        /// What the forecast says.
        reason: String,
    },
    /// A service's image is neither in the cluster nor in a registry.
    #[error(
        "{service} could not start: {reason} Build or load that image again, or choose another release"
    )]
    ImageMissing {
        /// The service.
        service: String,
        /// What the forecast says, as a sentence.
        reason: String,
    },
    /// Something else has a port that a service publishes.
    #[error("{service} could not start, because {reason}; publish another port")]
    PortTaken {
        /// The service.
        service: String,
        /// What has the port, and where.
        reason: String,
    },
    /// A service would start on other data.
    #[error(transparent)]
    DataLeftBehind(Box<LeftBehind>),
    /// A service would write the data of one that the file no longer names.
    #[error(
        "{service} would write the {data} while {orphan} still does, which is no longer in the Compose file; --remove-orphans deletes that first"
    )]
    WrittenByOrphan {
        /// The service.
        service: String,
        /// The data.
        data: Data,
        /// The one that has left the file.
        orphan: String,
    },
    /// A service would take over data from one that runs.
    #[error(
        "{service} would write the {data} while {writer} still does; first run `skiff compose stop {writer}`"
    )]
    StillWritten {
        /// The service.
        service: String,
        /// The data.
        data: Data,
        /// The one that gives the data up.
        writer: String,
    },
    /// A service would write the data of another project.
    #[error(
        "{service} would write the {data} together with {other}; mount it with `:ro`, or if their programs can share it, deploy with `--share-data {}`",
        name_of(data)
    )]
    WrittenByOther {
        /// The service.
        service: String,
        /// The data.
        data: Data,
        /// The workload that writes it.
        other: Box<Reference>,
    },
    /// An image's name has other content now.
    #[error(
        "the image {0} has been replaced since that release; load the former one under that name and deploy it, or go on with --force"
    )]
    ImageReplaced(String),
    /// The project has no record in this namespace.
    #[error("the project has no release in namespace {0}; name its namespace with -n")]
    NoRelease(String),
    /// There is no earlier release.
    #[error("the project has no earlier release that differs; see `skiff releases`")]
    NoEarlierRelease,
    /// The number is not that of a good release.
    #[error("release {0} has not succeeded, or is no longer kept; see `skiff releases`")]
    NoSuchRelease(u32),
    /// A clone's record has the releases of its original.
    #[error("release {0} was made in namespace {1}, and has its host names")]
    OtherNamespace(u32, String),
    /// There is no restore point to choose.
    #[error(
        "no release since then has run a migration or given a service with files a new image; leave out --with-data, or see `skiff backup restore`"
    )]
    NoDataChange,
    /// The restore point that is needed does not exist.
    #[error(
        "release {0} has no restore point: it has expired, or was not taken; see `skiff releases` and `skiff backup restore`"
    )]
    NoRestorePoint(u32),
    /// No restore point is old enough.
    #[error(
        "the project has no restore point from {0} or before; see `skiff releases` and `skiff backup restore`"
    )]
    NoPointAt(String),
    /// The release that ran at the time of a point is unknown.
    #[error(
        "the release that ran at {0} is no longer kept; name one from `skiff releases` whose code fits that data"
    )]
    NoCodeAt(String),
    /// The release to undo is not the current one.
    #[error(
        "the project has changed since release {0}; choose a release from `skiff releases` for `skiff rollback`"
    )]
    Superseded(u32),
    /// A release would bring back a value that was replaced in the cluster.
    #[error(
        "that release would give {service} a former value of {variable}, and has no record of where it is used; deploy its code again, or go on with --force"
    )]
    FormerValue {
        /// The variable in the cluster.
        variable: String,
        /// The service that uses it.
        service: String,
    },
    /// A variable's name is invalid. It is not quoted, because it may be a misplaced value.
    #[error(
        "a variable's name has at most 253 letters, digits and underscores, and does not begin with a digit"
    )]
    VariableName,
    /// A variable would decide which project is meant.
    #[error("{0} is read before the cluster is asked; keep it in .env or in the shell")]
    ComposeVariable(String),
    /// No program could get this value.
    #[error("the value of {0} has a null byte, or more than the 128 KiB that Linux allows")]
    VariableValue(String),
    /// A variable that is to be removed is not set.
    #[error("the project has no variable {0} in the cluster; see `skiff env ls`")]
    NoVariable(String),
    /// Another command has changed the project after this one's plan was made.
    #[error(
        "nothing was changed, because another command has changed the project meanwhile, which is at release {0} now; see `skiff releases`, and repeat this command if it is still right"
    )]
    ChangedMeanwhile(u32),
}

/// Files that a service has written, and would no longer find.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{service} has its data at {} in the {before}, but {}; {}", mount.display(), self.effect(), self.remedy())]
pub struct LeftBehind {
    /// The service.
    pub service: String,
    /// Its name from now on.
    pub successor: String,
    /// The path in its container.
    pub mount: PathBuf,
    /// What is mounted there now.
    pub before: Data,
    /// The name by which a Compose file can mount that; empty if it has none.
    pub volume: String,
    /// What would be mounted there, if anything that lasts.
    pub after: Option<Data>,
    /// Whether an earlier release returns.
    pub is_rollback: bool,
}

impl LeftBehind {
    fn effect(&self) -> String {
        let who = if self.successor == self.service { "it" } else { &self.successor };
        match &self.after {
            Some(after) if *after == self.before => {
                format!("{who} would get another part of that there")
            }
            Some(after) => format!("{who} would get the {after} there"),
            None => format!("{who} would not find it there"),
        }
    }

    fn remedy(&self) -> String {
        if self.is_rollback {
            return "--force leaves that data behind".to_owned();
        }
        let source = match self.volume.as_str() {
            "" => "that data".to_owned(),
            volume => format!("that data, which is the volume with `name: {volume}`,"),
        };
        format!(
            "keep {source} at {}, or confirm the change with `--leave-data {}`",
            self.mount.display(),
            name_of(&self.before)
        )
    }
}

/// How a flag names some data.
pub(crate) fn name_of(data: &Data) -> String {
    if let Data::HostPath(path) = data {
        path.display().to_string()
    } else if let Data::Claim(name) = data {
        name.clone()
    } else {
        data.to_string()
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        if error.is(Reason::Expired) { Self::TakenOver } else { Self::Request(error) }
    }
}

impl Error {
    pub(crate) fn writing(key: &Key, source: ClientError) -> Self {
        if source.is(Reason::Expired) {
            return Self::TakenOver;
        }
        let key = key.clone();
        Self::Write { key, source }
    }
}

impl Fault {
    fn describe(&self, service: &str) -> String {
        match self {
            Self::Reported(message) => message.clone(),
            Self::KeepsExiting => format!("the new version of {service} keeps exiting"),
            Self::Restarted => format!("the new version of {service} has exited after its start"),
            Self::BadAnswer(answer) => {
                format!(
                    "the new version of {service} answers worse than the previous one: {answer}"
                )
            }
            Self::PageGone(answer) => format!(
                "the new version of {service} answers worse than the previous one: {answer}; if that page was removed on purpose, name another with `check` in x-skiff"
            ),
            Self::RouteFailing => format!("requests to the new version of {service} fail"),
            Self::Broken => format!("{service} is unchanged, but fails since this release"),
            Self::Replaced => format!(
                "another command has replaced this version of {service}; see `skiff history`"
            ),
            Self::Timeout(time, awaited) => {
                let seconds = time.as_secs();
                format!("service {service} is not ready after {seconds}s: {awaited}")
            }
        }
    }
}
