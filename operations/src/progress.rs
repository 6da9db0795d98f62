//! What an operation reports while it works.

use std::sync::Arc;

use serde::Deserialize;
use skiff_api::Key;
use skiff_diagnosis::Problem;
use skiff_diagnosis::why::Explanation;

use crate::objects::write::Change;

/// Receives the progress of an operation.
pub type Observer = Arc<dyn Fn(Progress) + Send + Sync>;

/// One event of an operation.
#[derive(Debug)]
pub enum Progress {
    /// An object was written.
    Written(Key, Change),
    /// An object is gone.
    Deleted(Key),
    /// A workload is ready, at the end of a good release.
    Ready(Key),
    /// What the operation waits for now, as a sentence. It is repeated while it holds.
    Waiting(String),
    /// What had changed since the last release has been recorded as the release with this number.
    Adopted(u32),
    /// A service has a problem, which may still pass.
    Problem {
        /// The service.
        service: String,
        /// The first problem of its workload.
        problem: Box<Problem>,
        /// Whether its container has exited with 0, and is restarted.
        has_completed: bool,
    },
    /// A new version gives a bad answer, which is accepted because no running version does better.
    BadAnswer {
        /// The service.
        service: String,
        /// The request and its result.
        message: String,
    },
    /// A check was left out. The sentence says which, and why.
    Unchecked(String),
    /// A service has failed. This is what its pods showed before they were replaced.
    Failing(Box<Diagnosis>),
    /// The release with this number is being brought back.
    TakingBack(u32),
    /// A step begins, or a choice was made.
    Note(String),
    /// A result, for people.
    Done(String),
    /// What the user should know, although the operation goes on.
    Warning(String),
    /// How far the current copy has come.
    Copied(Copied),
    /// A piece of the output of a command in a container.
    Output(Vec<u8>),
}

/// A server's report on a transfer.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Copied {
    /// The bytes so far.
    pub bytes: u64,
    /// The expected size.
    pub total: Option<u64>,
    /// The error that delays it, or empty.
    pub retrying: String,
}

/// What is known about a failed service.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// The leader's explanation, if it has found a problem.
    pub explanation: Option<Explanation>,
    /// A pod's name and its last output, if the explanation has none.
    pub output: Option<(String, String)>,
}
