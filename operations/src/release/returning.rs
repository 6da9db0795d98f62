//! The machines of `rollback`, `undo` and `down`. A plan is made without the lease, so its choice is made again here, and
//! nothing is undone that has ended since. Pure.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::{Kind, Millis};
use skiff_records::release::{self, Release, Step};

use super::back::{self, Goal, Return};
use super::back_with_data::{self, Choice, DataGoal};
use super::basis::Basis;
use super::failure::{Aftermath, Failure};
use super::ledger::{Intent, Ledger};
use super::machine::{Action, Facts, Machine, Next};
use super::releasing::{Data, Options, Releasing};
use super::target::Target;
use super::{Stored, dependencies};
use crate::{Error, Progress, Refusal};

/// What a user has seen and confirmed.
#[derive(Clone, Copy, Debug)]
pub struct Decision {
    /// Where it returns to.
    pub to: Return,
    pub(super) goal: Goal,
    /// The data to return to, if any.
    pub(super) data: Option<Choice>,
    /// The last release that had taken effect then.
    last_effective: u32,
}

/// How a rollback is carried out.
#[derive(Clone, Copy, Debug)]
pub struct RollbackOptions {
    /// How long it waits for another command, and for the services.
    pub timeout: Duration,
    /// Whether it skips the checks.
    pub force: bool,
    /// Whether a restore point is taken before a service with files gets another image.
    pub takes_point: bool,
    /// How long that may pause a claim's writers, if not the server's default.
    pub pause_max: Option<Duration>,
}

type Output = Result<Return, Box<Failure>>;

pub(super) struct Returning {
    decision: Decision,
    options: RollbackOptions,
    phase: Phase,
}

#[derive(Default)]
enum Phase {
    #[default]
    Choose,
    Check(Box<Release>),
    Release(Box<Releasing>),
    Prepare(Arc<Target>),
    Remove(Removing),
}

impl Decision {
    pub(super) fn new(basis: &Basis, goal: Goal) -> Result<Self, Refusal> {
        let to = back::choose(basis, goal)?;
        Ok(Self { to, goal, data: None, last_effective: basis.record.last_effective() })
    }
}

impl RollbackOptions {
    /// Those of a command that has no other flags.
    #[must_use]
    pub const fn new(timeout: Duration) -> Self {
        Self { timeout, force: false, takes_point: true, pause_max: None }
    }
}

impl Machine for Returning {
    type Output = Output;

    fn next(
        &mut self,
        ledger: &mut Ledger,
        facts: &Facts,
        last: Result<(), Error>,
    ) -> Next<Output> {
        let next = match (take(&mut self.phase), last) {
            (Phase::Choose, _) => self.choose(ledger),
            (Phase::Check(earlier), Ok(())) => self.check(ledger, facts, *earlier),
            (Phase::Prepare(target), Ok(())) => Ok(self.release(target)),
            (Phase::Check(_) | Phase::Prepare(_), Err(error)) => Err(error),
            (Phase::Release(mut releasing), last) => {
                Ok(match releasing.next(ledger, facts, last) {
                    Next::Do(actions) => self.go(Phase::Release(releasing), actions),
                    Next::End(result) => Next::End(result.map(|_| self.decision.to)),
                })
            }
            (Phase::Remove(mut removing), last) => match removing.next(ledger, facts, last) {
                Next::Do(actions) => Ok(self.go(Phase::Remove(removing), actions)),
                Next::End(result) => result.map(|()| Next::End(Ok(Return::Removal))),
            },
        };
        next.unwrap_or_else(|error| {
            Next::End(Err(Failure::new(ledger, error, Aftermath::Unchanged)))
        })
    }
}

impl Returning {
    pub(super) const fn new(decision: Decision, options: RollbackOptions) -> Self {
        Self { decision, options, phase: Phase::Choose }
    }

    fn go(&mut self, phase: Phase, actions: Vec<Action>) -> Next<Output> {
        self.phase = phase;
        Next::Do(actions)
    }

    fn choose(&mut self, ledger: &mut Ledger) -> Result<Next<Output>, Error> {
        let again = back::choose(&ledger.basis, self.decision.goal);
        if again == Ok(Return::Nothing) {
            return Ok(Next::End(Ok(Return::Nothing)));
        }
        let effective = ledger.basis.record.last_effective();
        if effective > self.decision.last_effective || again? != self.decision.to {
            return Err(Refusal::ChangedMeanwhile(effective).into());
        }
        let Return::To(number) = self.decision.to else {
            let is_data = |(key, _): &Stored| key.kind == Kind::PersistentVolumeClaim;
            let removing = Removing::new(&ledger.basis, is_data, self.options.timeout);
            return Ok(self.go(Phase::Remove(removing), Vec::new()));
        };
        let earlier = ledger.basis.release(number)?.clone();
        ledger.release.returns_to = Some(number);
        let intent = Intent { action: release::Action::Rollback, source: earlier.source.clone() };
        let mut actions = vec![ledger.begin(intent), Action::ReadSnapshot(earlier.content.clone())];
        if self.decision.data.is_some() {
            actions.push(Action::ReadPoints);
        }
        Ok(self.go(Phase::Check(Box::new(earlier)), actions))
    }

    fn check(
        &mut self,
        ledger: &mut Ledger,
        facts: &Facts,
        earlier: Release,
    ) -> Result<Next<Output>, Error> {
        if let Some(choice) = self.decision.data {
            let before = Some(choice.point.number);
            let record = &ledger.basis.record;
            let goal = DataGoal { number: Some(choice.to), before, at: choice.at };
            if back_with_data::choose(record, &facts.points, goal)? != choice {
                return Err(Refusal::Superseded(choice.to).into());
            }
            ledger.release.data_before = before;
            ledger.release.data_at = choice.at.map(Millis::rfc3339);
        }
        let force = self.options.force;
        if !force {
            ledger.basis.check_images(&earlier)?;
            ledger.basis.check_variables(&facts.snapshot)?;
        }
        let target = Arc::new(ledger.basis.restoration(&facts.snapshot, earlier.number));
        ledger.release.step = Step::Check;
        ledger.release.migrate = earlier.migrate;
        ledger.release.images = earlier.images;
        let mut actions = vec![Action::Check { target: Arc::clone(&target), force }];
        if let Some(choice) = self.decision.data {
            actions.push(ledger.save());
            if !choice.is_restored {
                let copying = "Copying the data of the restore point...".to_owned();
                actions.push(Action::Tell(Progress::Waiting(copying)));
                actions.extend([Action::StagePoint(choice.point), Action::ReadObjects]);
            }
        }
        Ok(self.go(Phase::Prepare(target), actions))
    }

    fn release(&mut self, target: Arc<Target>) -> Next<Output> {
        let RollbackOptions { timeout, force, takes_point, pause_max } = self.options;
        let unjudged = Options::returning(timeout);
        let releasing = match self.decision.data {
            None => {
                let options =
                    Options { checks_answers: !force, takes_point, pause_max, ..unjudged };
                Releasing::new(target, options, Data::Keep)
            }
            Some(choice) if choice.is_restored => Releasing::new(target, unjudged, Data::Exchanged),
            Some(choice) => Releasing::new(target, unjudged, Data::Exchange(choice.point)),
        };
        self.go(Phase::Release(Box::new(releasing)), Vec::new())
    }
}

/// Deletes objects of a project. Its releases stay.
pub(super) struct Removing {
    /// The deletions, until they are made.
    deletions: Option<Vec<Action>>,
    /// The objects that stay, until the record says so.
    kept: Option<Vec<Stored>>,
}

impl Removing {
    pub(super) fn new(basis: &Basis, is_kept: impl Fn(&Stored) -> bool, timeout: Duration) -> Self {
        let deletions = dependencies::deletion_order(&basis.live, |stored| !is_kept(stored))
            .into_iter()
            .map(|group| Action::Delete { objects: group.into_iter().cloned().collect(), timeout })
            .collect();
        let kept = basis.live.iter().filter(|stored| is_kept(stored)).cloned().collect();
        Self { deletions: Some(deletions), kept: Some(kept) }
    }
}

impl Machine for Removing {
    type Output = Result<(), Error>;

    fn next(
        &mut self,
        ledger: &mut Ledger,
        _: &Facts,
        last: Result<(), Error>,
    ) -> Next<Self::Output> {
        let basis = &mut ledger.basis;
        if let Some(mut actions) = self.deletions.take() {
            if !basis.record.items.is_empty() {
                actions.insert(0, Action::SaveRecord(basis.record.clone()));
            }
            return Next::Do(actions);
        }
        match self.kept.take() {
            Some(kept) if last.is_ok() && basis.record.unfinished().is_some() => {
                basis.live = kept;
                basis.settle();
                Next::Do(vec![Action::SaveRecord(basis.record.clone())])
            }
            Some(_) | None => Next::End(last),
        }
    }
}
