//! The machine with which each command starts: it reads the project, waits for the migrations of earlier commands, and
//! records what others have changed. Pure.

use skiff_api::{Kind, Millis};
use skiff_objects::Pod;
use skiff_records::release::Release;

use super::ledger::{Intent, Ledger};
use super::machine::{Action, Facts, Machine, Next};
use super::{find, view};
use crate::{Error, Progress, Refusal};

pub(super) struct Opening {
    purpose: Purpose,
    /// Until when it waits.
    deadline: Millis,
    phase: Phase,
}

/// What a command opens a project for.
#[derive(Clone)]
pub(super) enum Purpose {
    /// A release, whose intent is recorded at the end.
    Release(Intent),
    /// Returning or removing, which is chosen afterwards.
    Return,
    /// Replacing data. It records nothing, and refuses if a release has taken effect after the one with this number.
    Data { seen: u32 },
}

#[derive(Clone, Copy)]
enum Phase {
    Read,
    AwaitMigrations,
    Record,
    Done,
}

impl Machine for Opening {
    type Output = Result<(), Error>;

    fn next(
        &mut self,
        ledger: &mut Ledger,
        facts: &Facts,
        last: Result<(), Error>,
    ) -> Next<Self::Output> {
        match (&self.purpose, last) {
            (_, Ok(())) => {}
            // A restore is the remedy for that.
            (Purpose::Data { .. }, Err(Error::Damaged { .. })) => return Next::End(Ok(())),
            (_, Err(error)) => return Next::End(Err(error)),
        }
        match self.phase {
            Phase::Read => self.go(Phase::AwaitMigrations, vec![Action::ReadBasis]),
            Phase::AwaitMigrations => self.await_migrations(ledger, facts.now),
            Phase::Record => self.record(ledger, facts),
            Phase::Done => Next::End(Ok(())),
        }
    }
}

impl Opening {
    pub(super) const fn new(purpose: Purpose, deadline: Millis) -> Self {
        Self { purpose, deadline, phase: Phase::Read }
    }

    fn record(&mut self, ledger: &mut Ledger, facts: &Facts) -> Next<Result<(), Error>> {
        if let Purpose::Data { seen } = self.purpose {
            let effective = ledger.basis.record.last_effective();
            if effective > seen {
                return Next::End(Err(Refusal::ChangedMeanwhile(effective).into()));
            }
            return Next::End(Ok(()));
        }
        note_ended_migrations(ledger, facts);
        let mut actions = adopt(ledger, facts.now);
        if let Purpose::Release(intent) = &self.purpose {
            actions.push(ledger.begin(intent.clone()));
        }
        self.go(Phase::Done, actions)
    }

    fn go(&mut self, phase: Phase, actions: Vec<Action>) -> Next<Result<(), Error>> {
        self.phase = phase;
        Next::Do(actions)
    }

    fn await_migrations(&mut self, ledger: &Ledger, now: Millis) -> Next<Result<(), Error>> {
        let pods: Vec<_> = ledger
            .basis
            .record
            .unfinished_migrations()
            .filter_map(|name| {
                Some(Pod::of(find(&ledger.basis.live, &ledger.key(Kind::Pod, name))?))
            })
            .collect();
        let Some(running) = pods.iter().find(|pod| view::is_running(pod)) else {
            return self.go(Phase::Record, settle(&pods));
        };
        let name = running.metadata().name();
        if now >= self.deadline {
            let namespace = ledger.release.namespace.clone();
            return Next::End(Err(Error::Migrating(name.to_owned(), namespace)));
        }
        let mut actions = Action::wait(format!(
            "Waiting for the migration {name} of an earlier command to end..."
        ));
        actions.push(Action::ReadObjects);
        Next::Do(actions)
    }
}

/// Reads the output of the migrations that have ended, and deletes those that wait for a start. One of those would otherwise
/// run by the time that this command replaces it.
fn settle(migrations: &[&Pod]) -> Vec<Action> {
    let mut actions = Vec::new();
    for pod in migrations {
        let name = pod.metadata().name().to_owned();
        if pod.has_ended() {
            actions.push(Action::ReadOutput(name));
        } else {
            actions.extend([Action::DeletePod(name), Action::ReadObjects]);
        }
    }
    actions
}

fn note_ended_migrations(ledger: &mut Ledger, facts: &Facts) {
    for (name, output) in &facts.outputs {
        let pod = find(&ledger.basis.live, &ledger.key(Kind::Pod, name));
        let has_succeeded = pod.is_some_and(|pod| Pod::of(pod).status().phase() == "Succeeded");
        ledger.basis.record.end_migration(name, has_succeeded, output);
    }
    ledger.basis.settle();
}

/// Makes a release of what someone else has changed.
fn adopt(ledger: &mut Ledger, now: Millis) -> Vec<Action> {
    let base =
        Release { time: now.rfc3339(), revision: ledger.release.revision, ..Release::default() };
    let name = ledger.record_name();
    let number = ledger.basis.next_number();
    if !ledger.basis.adopt(&name, base) {
        return Vec::new();
    }
    vec![
        Action::SaveSnapshot(ledger.basis.snapshot.pack(&name)),
        Action::SaveRecord(ledger.basis.record.clone()),
        Action::Tell(Progress::Adopted(number)),
    ]
}
