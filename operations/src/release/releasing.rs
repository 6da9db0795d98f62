//! The machine of a release: it takes the restore point, records what may change, switches to the target, and records
//! the outcome. A release that fails is taken back. Pure.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Millis;
use skiff_records::points::ReleaseId;
use skiff_records::release::Step;

use super::failure::{Aftermath, Failure};
use super::ledger::Ledger;
use super::machine::{Action, Facts, Machine, Next};
use super::switch::{Running, Switch};
use super::taking_back::TakingBack;
use super::target::Target;
use crate::{Error, Progress};

/// How a release is carried out.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How long the services may take to become ready.
    pub timeout: Duration,
    /// How long they are watched after that.
    pub watch: Duration,
    /// Whether a service that is new may exit until another one has started, as in a Compose file.
    pub is_patient: bool,
    /// Whether first answers and routes can fail the release.
    pub checks_answers: bool,
    /// Whether a restore point is taken before data may change.
    pub takes_point: bool,
    /// How long that may pause a claim's writers, if not the server's default.
    pub pause_max: Option<Duration>,
}

/// What a release does with the project's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Data {
    /// The data stays.
    Keep,
    /// The data is exchanged for that of this point, which is staged.
    Exchange(ReleaseId),
    /// An interrupted command has exchanged the data already.
    Exchanged,
}

type Outcome = Result<Vec<Running>, Box<Failure>>;

pub(super) struct Releasing {
    target: Arc<Target>,
    options: Options,
    data: Data,
    switch: Switch,
    phase: Phase,
}

#[derive(Default)]
enum Phase {
    #[default]
    Start,
    TakePoint {
        since: Millis,
    },
    Announce,
    Switch,
    ReadResult(Vec<Running>),
    RecordSuccess(Vec<Running>),
    TakeBack(Box<TakingBack>),
}

impl Options {
    /// Those for a version that has run before: it is awaited, and not judged.
    pub(super) const fn returning(timeout: Duration) -> Self {
        Self {
            timeout,
            watch: Duration::ZERO,
            is_patient: true,
            checks_answers: false,
            takes_point: false,
            pause_max: None,
        }
    }
}

impl Machine for Releasing {
    type Output = Outcome;

    fn next(
        &mut self,
        ledger: &mut Ledger,
        facts: &Facts,
        last: Result<(), Error>,
    ) -> Next<Outcome> {
        match (take(&mut self.phase), last) {
            (Phase::Start, _) => self.take_point(ledger, facts.now),
            (Phase::TakePoint { since }, taken) => self.after_point(ledger, facts, since, taken),
            (Phase::Announce, Ok(())) => self.go(Phase::Switch, self.exchange(ledger)),
            (Phase::Announce, Err(error)) => fail(ledger, error, Aftermath::Unchanged),
            (Phase::Switch, last) => match self.switch.next(ledger, facts, last) {
                Next::Do(actions) => self.go(Phase::Switch, actions),
                Next::End(result) => self.after_switch(ledger, facts, result),
            },
            (Phase::ReadResult(running), Ok(())) => {
                let mut actions = ledger.succeed(&self.target);
                actions.extend(running.iter().map(Running::report).map(Action::Tell));
                self.go(Phase::RecordSuccess(running), actions)
            }
            (Phase::RecordSuccess(running), Ok(())) => Next::End(Ok(running)),
            (Phase::ReadResult(_) | Phase::RecordSuccess(_), Err(error)) => {
                fail(ledger, error, Aftermath::Unknown)
            }
            (Phase::TakeBack(mut taking_back), last) => match taking_back.next(ledger, facts, last)
            {
                Next::Do(actions) => self.go(Phase::TakeBack(taking_back), actions),
                Next::End(failure) => Next::End(Err(failure)),
            },
        }
    }
}

impl Releasing {
    pub(super) fn new(target: Arc<Target>, options: Options, data: Data) -> Self {
        let switch = Switch::new(Arc::clone(&target), options);
        Self { target, options, data, switch, phase: Phase::Start }
    }

    fn go(&mut self, phase: Phase, actions: Vec<Action>) -> Next<Outcome> {
        self.phase = phase;
        Next::Do(actions)
    }

    /// Takes a restore point if the target may change data.
    fn take_point(&mut self, ledger: &mut Ledger, now: Millis) -> Next<Outcome> {
        if self.data != Data::Keep {
            ledger.release.step = Step::Switch;
            return self.go(Phase::Announce, vec![ledger.announce(&self.target)]);
        }
        let basis = &ledger.basis;
        ledger.release.opens_data = basis.reopened(&self.target).next().is_some();
        let changes_data = ledger.release.opens_data || self.target.migrates(&basis.live);
        let is_first_release = basis.record.current().is_none();
        let claims = basis.claims();
        if !self.options.takes_point || !changes_data || is_first_release || claims.is_empty() {
            return self.go(Phase::Announce, vec![ledger.announce(&self.target)]);
        }
        let Options { pause_max, timeout, .. } = self.options;
        let actions = vec![
            Action::Tell(Progress::Waiting("Taking a restore point...".to_owned())),
            Action::TakePoint { before: (&ledger.release).into(), claims, pause_max, timeout },
        ];
        self.go(Phase::TakePoint { since: now }, actions)
    }

    /// Without its point, only a release that gives a site a new image goes on. Any other service may be a database.
    fn after_point(
        &mut self,
        ledger: &mut Ledger,
        facts: &Facts,
        since: Millis,
        taken: Result<(), Error>,
    ) -> Next<Outcome> {
        let needs_point = self.target.migrates(&ledger.basis.live)
            || ledger.basis.reopened(&self.target).any(|service| service.ingress().is_none());
        let report = match taken {
            Ok(()) => facts.taken.as_ref().map(|point| {
                let claims = point.claims.keys().cloned().collect::<Vec<_>>().join(", ");
                let seconds = facts.now.since(since).as_secs_f32();
                Progress::Note(format!("Took a restore point of {claims} in {seconds:.1}s."))
            }),
            Err(Error::TakenOver) => return fail(ledger, Error::TakenOver, Aftermath::Unchanged),
            Err(error) if needs_point => {
                return fail(ledger, Error::NoRestorePoint(Box::new(error)), Aftermath::Unchanged);
            }
            Err(error) => Some(Progress::Warning(format!(
                "this release has NO restore point, so `skiff rollback --with-data` cannot take it back: {error}"
            ))),
        };
        let mut actions: Vec<_> = report.map(Action::Tell).into_iter().collect();
        actions.push(ledger.announce(&self.target));
        self.go(Phase::Announce, actions)
    }

    /// Changes the code and the data in one write, so that neither ever runs with the other's predecessor.
    fn exchange(&self, ledger: &Ledger) -> Vec<Action> {
        let Data::Exchange(point) = self.data else {
            return Vec::new();
        };
        let writes = self.target.as_one_write(&ledger.basis.live);
        let by = (&ledger.release).into();
        let timeout = self.options.timeout;
        vec![Action::Exchange { point, by, writes, timeout }, Action::ReadObjects]
    }

    fn after_switch(
        &mut self,
        ledger: &mut Ledger,
        facts: &Facts,
        result: Result<Vec<Running>, Error>,
    ) -> Next<Outcome> {
        // A check that stays has no effect on a version that has passed it, so a failure here is no failed release.
        let mut actions: Vec<_> =
            self.switch.remove_checks(ledger).into_iter().map(Action::ignoring_failure).collect();
        match result {
            Ok(running) => {
                actions.push(Action::ReadObjects);
                self.go(Phase::ReadResult(running), actions)
            }
            Err(error) => {
                let taking_back = if self.data == Data::Keep {
                    TakingBack::new(error, self.switch.summary(facts), self.options.timeout)
                } else {
                    TakingBack::refused(error, Aftermath::Unfinished)
                };
                self.go(Phase::TakeBack(Box::new(taking_back)), actions)
            }
        }
    }
}

fn fail(ledger: &Ledger, error: Error, aftermath: Aftermath) -> Next<Outcome> {
    Next::End(Err(Failure::new(ledger, error, aftermath)))
}
