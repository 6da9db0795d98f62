//! What connects the state machines of a release with their executor. A machine reads the [`Ledger`] and the [`Facts`],
//! and returns [`Action`]s. It never waits, never sends a request and never reads a clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::Cause;
use skiff_api::{Key, Millis};
use skiff_diagnosis::Problem;
use skiff_node_contract::answer::{Check, Grade};
use skiff_records::points::{ReleaseId, ReleasePoint};
use skiff_records::release::Record;
use skiff_records::request::Request;

use super::Stored;
use super::ledger::Ledger;
use super::observe::Observed;
use super::snapshot::{Part, Snapshot};
use super::target::Target;
use crate::objects::write::Desired;
use crate::{Error, Progress};

/// An operation on a project, as a series of decisions.
pub(super) trait Machine {
    /// How the operation ends.
    type Output;

    /// Decides what to do next. `last` is the result of the previous actions, which stop at their first error.
    fn next(
        &mut self,
        ledger: &mut Ledger,
        facts: &Facts,
        last: Result<(), Error>,
    ) -> Next<Self::Output>;
}

/// A machine's decision.
pub(super) enum Next<T> {
    /// Perform these actions in order, and ask again.
    Do(Vec<Action>),
    /// The operation is over.
    End(T),
}

/// Everything that a machine can have done. Each write depends on the project's lease.
#[derive(Debug)]
pub(super) enum Action {
    /// Reports progress.
    Tell(Progress),
    /// Waits until it is worth looking again.
    Pause,
    /// Waits for a fixed time.
    Sleep(Duration),
    /// Performs an action whose failure changes no decision.
    Try(Box<Self>),

    /// Reads the ledger's whole basis.
    ReadBasis,
    /// Reads the objects of the ledger's basis again.
    ReadObjects,
    /// Reads [`Facts::observed`] for these services.
    ReadPods(Vec<String>),
    /// Adds a pod to [`Facts::outputs`].
    ReadOutput(String),
    /// Reads [`Facts::snapshot`] from these Secrets.
    ReadSnapshot(Vec<String>),
    /// Reads [`Facts::points`].
    ReadPoints,
    /// Adds an object to [`Facts::problems`].
    ReadProblems(Key),
    /// Adds a pod to [`Facts::untouched`] if it has changed no file.
    ReadWrites(String),
    /// Sends a request to a ready pod of a service, and adds its answer to [`Facts::grades`].
    Ask { service: String, check: Check },
    /// Shows why a service has failed, and notes it in [`Facts::cause`]. With `is_about_new_pods`, older ones do not count.
    Diagnose { service: String, subject: Option<Key>, is_about_new_pods: bool },
    /// Fails if the target can be foreseen to do harm. `force` overrides what harms only this project.
    Check { target: Arc<Target>, force: bool },
    /// Waits until a claim is bound, or the time is up.
    AwaitBinding { claim: Key, timeout: Duration },

    /// Stores the record.
    SaveRecord(Record),
    /// Stores the objects of a release.
    SaveSnapshot(Vec<Part>),
    /// Deletes the snapshots that this record no longer has.
    CollectSnapshots(Record),
    /// Creates or patches an object.
    Write(Desired),
    /// Sends a merge patch.
    Patch(Key, Value),
    /// Deletes objects, and waits until they are gone.
    Delete { objects: Vec<Stored>, timeout: Duration },
    /// Deletes a pod, and does not wait for that.
    DeletePod(String),

    /// Saves the claims, and notes that in [`Facts::taken`].
    TakePoint {
        before: ReleaseId,
        claims: Vec<String>,
        pause_max: Option<Duration>,
        timeout: Duration,
    },
    /// Copies a point's data beside the claims.
    StagePoint(ReleaseId),
    /// Gives the claims the staged data in one write with these, and waits until the project's former pods are gone.
    Exchange { point: ReleaseId, by: ReleaseId, writes: Vec<Request>, timeout: Duration },
}

/// What the executor has found out. Each field is as of the last action that reads it.
#[derive(Default)]
pub(super) struct Facts {
    /// The server's time. It is always current.
    pub(super) now: Millis,
    pub(super) observed: Observed,
    /// The end of each pod's output.
    pub(super) outputs: BTreeMap<String, String>,
    pub(super) snapshot: Snapshot,
    /// The project's restore points, oldest first.
    pub(super) points: Vec<ReleasePoint>,
    /// The point that this command has taken, unless there was nothing to save.
    pub(super) taken: Option<ReleasePoint>,
    pub(super) problems: BTreeMap<Key, Vec<Problem>>,
    /// The pods whose data is as they have found it.
    pub(super) untouched: BTreeSet<String>,
    /// The answer of each service.
    pub(super) grades: BTreeMap<String, Grade>,
    /// Why a service has failed, on one line.
    pub(super) cause: Option<String>,
}

impl Action {
    /// Says what the command waits for, and waits a moment.
    pub(super) fn wait(why: String) -> Vec<Self> {
        vec![Self::Tell(Progress::Waiting(why)), Self::Pause]
    }

    pub(super) fn ignoring_failure(self) -> Self {
        Self::Try(Box::new(self))
    }
}

impl Facts {
    /// Why the requests of an Ingress fail, if they do.
    pub(super) fn route_problem(&self, ingress: &Key) -> Option<&Problem> {
        self.problems.get(ingress)?.iter().find(|problem| {
            let is_of_pod = problem.chain.iter().any(|reference| reference.kind == "Pod");
            problem.is_alarming() && (problem.cause == Cause::RouteFailing || is_of_pod)
        })
    }

    pub(super) fn grade(&self, service: &str) -> Grade {
        self.grades.get(service).copied().unwrap_or_default()
    }
}
