//! Prints the progress of an operation, and turns its errors into the CLI's.

use std::sync::{Arc, Mutex, PoisonError};

use skiff_operations::data::Session;
use skiff_operations::objects::blocking;
use skiff_operations::release::{Decision, Failure, Project, Return, RollbackOptions};
use skiff_operations::{Diagnosis, Error, Fault, Observer, Progress};

use super::{apply, why};
use crate::args::DryRun;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print;
use crate::output::progress::Meter;

/// A connection whose operations print their progress.
pub(crate) fn session(cluster: &Cluster) -> Session {
    Session { client: cluster.client.clone(), observer: printer() }
}

/// An observer that prints each event.
pub(crate) fn printer() -> Observer {
    let shown = Mutex::new((print::Progress::default(), None));
    Arc::new(move |progress| {
        let (line, meter) = &mut *shown.lock().unwrap_or_else(PoisonError::into_inner);
        if !matches!(progress, Progress::Waiting(_)) {
            line.clear();
        }
        if !matches!(progress, Progress::Copied(_)) {
            *meter = None;
        }
        // A reader that has closed the output must not leave a release half done.
        drop(show(progress, line, meter));
    })
}

fn show(
    progress: Progress,
    line: &mut print::Progress,
    meter: &mut Option<Meter>,
) -> Result<(), CliError> {
    match progress {
        Progress::Written(key, change) => apply::print_change(&key, change, DryRun::None)?,
        Progress::Deleted(key) => {
            print::line(&format!("{} deleted", resource::display(key.kind, &key.name)))?;
        }
        Progress::Ready(key) => {
            print::line(&format!("{} ready", resource::display(key.kind, &key.name)))?;
        }
        Progress::Waiting(why) => line.show(&why),
        Progress::Adopted(number) => print::note(&format!(
            "What runs now is in no release, and is recorded as release {number}."
        )),
        Progress::Problem { service, has_completed: true, .. } => print::warning(&format!(
            "service {service}: it has exited and is restarted; if it should run once, set `restart: \"no\"`"
        )),
        Progress::Problem { service, problem, .. } => {
            print::warning(&format!("service {service}: {}", blocking::line(&problem)))
        }
        Progress::BadAnswer { service, message } => print::warning(&format!(
            "service {service}: {message}; that is accepted, because no running version does better"
        )),
        Progress::Unchecked(what) | Progress::Warning(what) => print::warning(&what),
        Progress::Note(text) => print::note(&text),
        Progress::Done(text) => print::line(&text)?,
        Progress::Copied(copied) => meter.get_or_insert_with(|| Meter::new(None)).report(&copied),
        Progress::Output(bytes) => print::note(String::from_utf8_lossy(&bytes).trim_end()),
        Progress::Failing(diagnosis) => show_diagnosis(&diagnosis),
        Progress::TakingBack(number) => print::note(&format!("Returning to release {number}.")),
    }
    Ok(())
}

fn show_diagnosis(diagnosis: &Diagnosis) {
    if let Some(explanation) = &diagnosis.explanation {
        print::note(&why::screen(explanation));
    }
    if let Some((pod, output)) = &diagnosis.output {
        print::note(&format!("The last output of pod {pod}:\n{output}"));
    }
}

/// Returns a project to a release, or to before its first. Returns what that has come to.
pub(crate) async fn roll_back(
    project: &Project,
    decision: Decision,
    options: RollbackOptions,
) -> Result<Return, CliError> {
    let (done, sentence) = Box::pin(project.carry_out(decision, options)).await.map_err(explain)?;
    print::note(&sentence);
    Ok(done)
}

/// Prints what runs after a failed release, and returns its error.
pub(crate) fn explain(failure: Box<Failure>) -> Error {
    failure.advice().iter().for_each(|line| print::note(line));
    failure.error
}

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::Request(source) | Error::Write { source, .. } => Self::Client(source),
            Error::Refused(_) | Error::Invalid(_) | Error::Damaged { .. } => Self::Usage(message),
            Error::NotDeleted { key, finalizers } => {
                let name = resource::display(key.kind, &key.name);
                let mut message = format!("timed out waiting for {name} to be deleted");
                if !finalizers.is_empty() {
                    message += "; it is blocked by the finalizers ";
                    message += &finalizers.join(", ");
                }
                Self::Timeout { message, code: 1 }
            }
            Error::Busy(_)
            | Error::Migrating(..)
            | Error::NotReady { .. }
            | Error::Service { fault: Fault::Timeout(..), .. } => {
                Self::Timeout { message, code: EXIT_TIMEOUT }
            }
            Error::TakenOver
            | Error::Service { .. }
            | Error::Data(_)
            | Error::NoRestorePoint(_)
            | Error::WorkloadFailed(_)
            | Error::Rehearsal(_)
            | Error::NotRehearsed(_) => Self::Failed(message),
        }
    }
}
