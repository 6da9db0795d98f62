//! Prints the progress of an operation, and turns its errors into the CLI's.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use skiff_api::{Key, Kind};
use skiff_operations::data::Session;
use skiff_operations::objects::blocking;
use skiff_operations::release::{Decision, Failure, Project, Return, RollbackOptions};
use skiff_operations::{Diagnosis, Error, Fault, Observer, Progress};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::why;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print;
use crate::output::progress::Meter;

/// How often a wait says that it goes on.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A connection whose operations print their progress.
pub(crate) fn session(cluster: &Cluster) -> Session {
    Session { client: cluster.client.clone(), observer: printer() }
}

/// What an observer shows.
#[derive(Default)]
struct Shown {
    line: print::Progress,
    meter: Option<Meter>,
    /// What the operation waits for, and the task that repeats that.
    waiting: Option<(String, AbortOnDropHandle<()>)>,
}

/// An observer that prints each event.
pub(crate) fn printer() -> Observer {
    let shown = Arc::new(Mutex::new(Shown::default()));
    Arc::new(move |progress| {
        let Shown { line, meter, waiting } =
            &mut *shown.lock().unwrap_or_else(PoisonError::into_inner);
        let mut wait = None;
        #[expect(clippy::wildcard_enum_match_arm, reason = "any other event ends a wait")]
        match &progress {
            Progress::Waiting(why) if waiting.as_ref().is_some_and(|(last, _)| last == why) => {
                return;
            }
            Progress::Waiting(why) => wait = Some(why.clone()),
            // A server also reports while it has nothing to copy yet.
            Progress::Copied(copied) if copied.bytes == 0 && copied.retrying.is_empty() => return,
            _ => line.clear(),
        }
        if !matches!(progress, Progress::Copied(_)) {
            *meter = None;
        }
        // A reader that has closed the output must not leave a release half done.
        drop(show(progress, line, meter));
        *waiting = wait.map(|why| {
            let task = tokio::spawn(repeat(Arc::downgrade(&shown), why.clone(), print::writes()));
            (why, AbortOnDropHandle::new(task))
        });
    })
}

/// Shows what is awaited again and again, until anything else is printed.
async fn repeat(shown: Weak<Mutex<Shown>>, why: String, mut writes: u64) {
    let began = Instant::now();
    loop {
        sleep(SILENCE_MAX).await;
        let Some(shown) = shown.upgrade() else {
            return;
        };
        let mut shown = shown.lock().unwrap_or_else(PoisonError::into_inner);
        if print::writes() != writes {
            shown.waiting = None;
            return;
        }
        shown.line.show(&format!("{why} ({}s)", began.elapsed().as_secs()));
        writes = print::writes();
    }
}

fn show(
    progress: Progress,
    line: &mut print::Progress,
    meter: &mut Option<Meter>,
) -> Result<(), CliError> {
    match progress {
        Progress::Written(key, change) => {
            print::line(&format!("{} {}", part(&key), change.word()))?
        }
        Progress::Deleted(key) => print::line(&format!("{} deleted", part(&key)))?,
        Progress::Ready(key) => print::line(&format!("{} ready", part(&key)))?,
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

/// An object of a project, in Compose's words.
pub(crate) fn part(key: &Key) -> String {
    let word = match key.kind {
        Kind::Deployment | Kind::CronJob | Kind::Pod => "service",
        Kind::PersistentVolumeClaim => "volume",
        Kind::Ingress => "route",
        Kind::Service => "address",
        Kind::NetworkPolicy => "network rule",
        Kind::ConfigMap => "config",
        Kind::Secret => "secret",
        Kind::Namespace => "namespace",
        _ => return resource::display(key.kind, &key.name),
    };
    format!("{word} {}", key.name)
}

fn show_diagnosis(diagnosis: &Diagnosis) {
    if let Some(explanation) = &diagnosis.explanation {
        print::note(&why::screen(explanation));
    }
    if let Some((pod, output)) = &diagnosis.output {
        print::note(&format!("The last output of {pod}:\n{output}"));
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
