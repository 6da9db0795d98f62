//! Why an operation on data is refused or fails.

#![expect(missing_docs, reason = "the messages describe the variants")]

use skiff_engine::policy::backup::{NAMESPACE, drill};

use super::restore::Hazard;

/// The arguments cannot be carried out.
#[derive(Debug, thiserror::Error)]
pub enum Invalid {
    #[error("--as needs a name")]
    NoName,
    #[error("cannot restore {0:?}; write namespace/NAME, project/NAME, pvc/NAME or --all")]
    Scope(String),
    #[error("a project keeps its name; restore its namespace with --as, or use `skiff clone`")]
    RenamedProject,
    #[error("--map-node {0}: write OLD=NEW, where NEW is a ready node")]
    NodeMapping(String),
    #[error("no password is stored for the schedule {0}; pass --password-file")]
    NoPassword(String),
    #[error("kube-system cannot be cloned, because it has the cluster's credentials")]
    CloneOfSystem,
    #[error("the clone needs a name of its own")]
    CloneName,
    #[error(
        "{0} is a restore point of a whole project; see `skiff releases`, and restore it with `skiff rollback --with-data`"
    )]
    ReleasePoint(String),
}

/// It has failed.
#[derive(Debug, thiserror::Error)]
pub enum DataFailure {
    /// The server's own words.
    #[error("{0}")]
    Reported(String),
    #[error("the server stopped before it was done; run the command again")]
    ServerStopped,
    #[error("there are several backup schedules; name one of {0}")]
    SeveralSchedules(String),
    #[error("backup schedule {0:?} not found; see `skiff backup schedule`")]
    NoSuchSchedule(String),
    #[error(
        "there is no backup schedule; create one with `skiff backup schedule NAME --to LOCATION --password-file FILE`, or read a repository with --from"
    )]
    NoSchedule,
    #[error("backup schedule {0} was replaced; run the command again")]
    ScheduleReplaced(String),
    #[error("the repository has no backup {0:?}; see `skiff backup list`")]
    NoSuchBackup(String),
    /// The conditions of the search, and what was searched for.
    #[error("no backup{0} has {1}; see `skiff backup list`")]
    NoBackup(String, String),
    #[error("the repository has backups from several sources; choose one with --id: {0}")]
    SeveralSources(String),
    #[error("backup {0} does not have {1}")]
    NotInBackup(String, String),
    #[error(
        "backup {0} is partial: it lacks claim {1}, which failed or is still being saved; see `skiff backup list`"
    )]
    Partial(String, String),
    #[error(
        "the record of an earlier attempt is damaged; delete the ConfigMap {NAMESPACE}/{0}, and choose the backup with --id"
    )]
    DamagedRecord(String),
    #[error("the settings of a drill are damaged; run `skiff backup drill {0} --remove`")]
    DamagedDrill(String),
    #[error("nothing was restored: {0} needs a ready node; join one first")]
    NoNode(String),
    #[error(
        "nothing was restored: {0} is still being deleted; wait until it is gone, or use `skiff backup restore --as`"
    )]
    Terminating(String),
    #[error("nothing was restored: {0} exists; choose another name, or pass --overwrite")]
    Exists(String),
    #[error(
        "nothing was restored: {0} is used by pod {1}; pass --restart-pods, stop the pod first, or restore a copy with `skiff backup restore --as`"
    )]
    InUse(String, String),
    #[error(
        "nothing was restored: {0} is used by pod {1}, which no controller would replace; delete the pod first"
    )]
    UsedByBarePod(String, String),
    #[error(
        "nothing was restored: no node has the image {image} of {workload}, and {why}; `skiff backup restore --use-tags` runs what {tag} means now, which may be another version"
    )]
    NoDigest { workload: String, image: String, why: String, tag: String },
    #[error("nothing was restored: {0}; {advice}", advice = .1.advice())]
    Hazardous(String, Hazard),
    #[error("left out, because {0} is not restored")]
    Blocked(String),
    #[error("its {0} has no ready pod")]
    NoBackend(String),
    #[error("it is still being deleted")]
    StillDeleted,
    #[error(
        "no backup has its data; to start with an empty volume, delete the claim and create it again"
    )]
    NoData,
    #[error("this backup failed to save them; load them again, or choose another backup")]
    NoImages,
    #[error("namespace {0} exists, and a clone needs a new one")]
    NamespaceExists(String),
    #[error(transparent)]
    NoRoom(skiff_backup::space::NoRoom),
    #[error(transparent)]
    Drill(drill::DrillFailure),
    /// The claim, and the list of its other restore points.
    #[error(
        "no usable backup of claim {0} is recorded, and it is not in the trash; specify one with --from{1}"
    )]
    NoPoint(String, String),
    #[error("claim {0} is not in the trash; see `skiff volume ls -A`")]
    NotInTrash(String),
    #[error("claim {0} is in the trash more than once; name the data to purge{1}")]
    InTrashTwice(String, String),
    #[error("it has a migration, and no claim, so a clone has none of its data")]
    NothingToClone,
    #[error("it did not finish within {0}s")]
    Late(u64),
}
