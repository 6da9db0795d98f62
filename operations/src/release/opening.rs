//! The machine with which each command starts: it reads the project, waits for the migrations of earlier commands, and
//! records what others have changed. Pure.

use skiff_api::{Kind, Millis};
use skiff_engine::policy::release::Release;
use skiff_objects::Pod;

use super::ledger::{Intent, Ledger};
use super::machine::{Action, Facts, Machine, Next};
use super::{find, view};
use crate::{Error, Progress};

pub(super) struct Opening {
    /// What to record at the end, if the command knows that yet.
    intent: Option<Intent>,
    /// Until when it waits.
    deadline: Millis,
    phase: Phase,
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
        if last.is_err() {
            return Next::End(last);
        }
        match self.phase {
            Phase::Read => self.go(Phase::AwaitMigrations, vec![Action::ReadBasis]),
            Phase::AwaitMigrations => self.await_migrations(ledger, facts.now),
            Phase::Record => {
                note_ended_migrations(ledger, facts);
                let mut actions = adopt(ledger, facts.now);
                actions.extend(self.intent.take().map(|intent| ledger.begin(intent)));
                self.go(Phase::Done, actions)
            }
            Phase::Done => Next::End(Ok(())),
        }
    }
}

impl Opening {
    pub(super) const fn new(intent: Option<Intent>, deadline: Millis) -> Self {
        Self { intent, deadline, phase: Phase::Read }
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
            let ended = pods.iter().filter(|pod| pod.has_ended());
            let reads = ended.map(|pod| Action::ReadOutput(pod.metadata().name().to_owned()));
            return self.go(Phase::Record, reads.collect());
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
