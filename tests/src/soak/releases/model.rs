//! What must run after each step of the release campaign. Pure. It asks Skiff's record only what no command has said:
//! how far a killed command got, and which of two commands was the last.

mod invariants;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{
    Action, Ending, Entry, Namespace, Observation, Outcome, Program, Record, Report, Role, Setting,
    State, Version,
};
use super::steps::{Change, Step};
use crate::soak::Violation;

/// Skiff keeps ten releases. A rollback is only asked for one that is surely among them.
const ROLLBACK_AGE_MAX: u32 = 8;

/// The code and settings of production.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Release {
    web: Program,
    worker: Program,
    /// The highest number in the record before it was made.
    after: u32,
}

/// How production relates to the current release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Current,
    /// The current release is an edit by hand, which Skiff has yet to adopt.
    Edited,
    /// A command has left parts of another version.
    Unfinished,
    Down,
}

/// A step, with what each of its commands deploys.
#[derive(Clone, Debug)]
pub(super) struct Intent {
    pub step: Step,
    pub programs: Vec<Program>,
}

#[derive(Clone, Debug)]
pub(super) struct Model {
    /// The last number that a version or a setting has got.
    counter: u32,
    /// The value in the developer's `.env`.
    setting: Setting,
    /// What successive rollbacks return to. The last one is current.
    history: Vec<Release>,
    standing: Standing,
    /// What may run besides the current release.
    leftovers: BTreeSet<Program>,
    /// Whether the site may fail, as a command has said.
    may_fail: bool,
    /// What `undo` brings back, if the last command has a known reverse.
    undo: Option<(Vec<Release>, Standing)>,
    /// What the developer must do before anything else.
    repair: Option<Step>,
    /// The highest number in the record.
    last_number: u32,
    released: BTreeSet<(Namespace, Version)>,
    /// How often each version's migration may still start.
    migrations: BTreeMap<(Namespace, Version), usize>,
    /// Whether a migration that deletes orders may run.
    may_lose_orders: bool,
    /// Whether the pod of a failed migration may exist. It stays for its logs until the next deployment.
    may_have_failed_migration: bool,
    /// The versions that open their port long before they answer.
    slow: BTreeSet<Version>,
    /// Whether the last change of data is the current release's deletion of the orders.
    has_deleted_orders: bool,
    /// Whether the last step was a release without a fault and without a change of behaviour.
    follows_good_release: bool,
}

impl Release {
    const fn of(program: Program, after: u32) -> Self {
        Self { web: program, worker: program, after }
    }

    fn runs_like(&self, other: &Self) -> bool {
        self.web == other.web && self.worker == other.worker
    }
}

impl Step {
    /// Whether each of its commands adds an entry to production's record.
    const fn is_attempt(self) -> bool {
        !matches!(
            self,
            Self::HandEdit
                | Self::DryRun
                | Self::Undo
                | Self::Down
                | Self::ForgottenNamespace
                | Self::IntoClone
                | Self::Verbs(_)
        )
    }

    /// Where it may start its programs and their migrations.
    const fn namespace(self) -> Option<Namespace> {
        match self {
            Self::Release(_)
            | Self::Killed(..)
            | Self::Rehearsed(..)
            | Self::Up
            | Self::UpWith(_)
            | Self::Variable
            | Self::SecondCheckout
            | Self::TwoAtOnce => Some(Namespace::Production),
            Self::IntoClone => Some(Namespace::Staging),
            Self::HandEdit
            | Self::DryRun
            | Self::Undo
            | Self::Rollback
            | Self::DataBack(_)
            | Self::Down
            | Self::OtherRepository
            | Self::Verbs(_)
            | Self::ForgottenNamespace => None,
        }
    }
}

impl Model {
    /// Nothing is deployed. The first step must be a good release.
    pub(super) const fn new() -> Self {
        Self {
            counter: 0,
            setting: Setting(0),
            history: Vec::new(),
            standing: Standing::Down,
            leftovers: BTreeSet::new(),
            may_fail: false,
            undo: None,
            repair: None,
            last_number: 0,
            released: BTreeSet::new(),
            migrations: BTreeMap::new(),
            may_lose_orders: false,
            may_have_failed_migration: false,
            slow: BTreeSet::new(),
            has_deleted_orders: false,
            follows_good_release: false,
        }
    }

    fn current(&self) -> Release {
        *self.history.last().expect("a first release")
    }

    /// The step that must come first, so that this one has a known result.
    pub(super) fn preparation(&self, step: Step) -> Option<Step> {
        let good = Step::Release(Change::Good);
        let is_recent = |release: &Release| self.last_number - release.after < ROLLBACK_AGE_MAX;
        let has_previous = self.history.iter().rev().nth(1).is_some_and(is_recent);
        let is_reaction = matches!(step, Step::Up | Step::Variable | Step::ForgottenNamespace);
        match (step, self.standing) {
            _ if self.repair.is_some() => self.repair,
            (Step::Undo, _) => self.undo.is_none().then_some(good),
            (_, Standing::Down) if step == good => None,
            (_, Standing::Down) => (!is_reaction).then_some(Step::Up),
            (Step::HandEdit | Step::IntoClone | Step::Verbs(_), Standing::Unfinished) => {
                Some(Step::Up)
            }
            (Step::DataBack(_), _) if self.has_deleted_orders => None,
            // Without a good release before it, the migration of an earlier attempt would be taken back too.
            (Step::DataBack(_), Standing::Current) if self.follows_good_release => {
                Some(Step::Release(Change::DestructiveMigration))
            }
            (Step::DataBack(_), _) => Some(good),
            (Step::Rollback, Standing::Current | Standing::Edited) => {
                (!has_previous).then_some(good)
            }
            (_, Standing::Current | Standing::Edited | Standing::Unfinished) => None,
        }
    }

    /// Chooses the programs of a step, and permits them.
    pub(super) fn begin(&mut self, step: Step) -> Intent {
        let programs = match step {
            Step::Release(_)
            | Step::Killed(..)
            | Step::Rehearsed(..)
            | Step::DryRun
            | Step::OtherRepository
            | Step::ForgottenNamespace
            | Step::IntoClone => vec![self.new_version()],
            Step::TwoAtOnce => vec![self.new_version(), self.new_version()],
            Step::Up | Step::UpWith(_) => vec![self.with_setting(self.setting)],
            Step::Variable => {
                self.setting = Setting(self.next_number());
                vec![self.with_setting(self.setting)]
            }
            Step::SecondCheckout | Step::HandEdit => {
                let setting = Setting(self.next_number());
                vec![self.with_setting(setting)]
            }
            Step::Undo | Step::Rollback | Step::DataBack(_) | Step::Down | Step::Verbs(_) => {
                Vec::new()
            }
        };
        if let Some(namespace) = step.namespace() {
            for program in &programs {
                let key = (namespace, program.version);
                self.released.insert(key);
                *self.migrations.entry(key).or_default() += 1;
            }
        }
        if step == Step::IntoClone {
            let copied = self.current().web.version;
            self.released.insert((Namespace::Staging, copied));
        }
        if step.change() == Change::SlowBoot {
            self.slow.extend(programs.iter().map(|program| program.version));
        }
        self.may_lose_orders |=
            step.change() == Change::DestructiveMigration || matches!(step, Step::DataBack(_));
        Intent { step, programs }
    }

    const fn next_number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    const fn new_version(&mut self) -> Program {
        Program { version: Version(self.next_number()), setting: self.setting }
    }

    fn with_setting(&self, setting: Setting) -> Program {
        Program { version: self.current().web.version, setting }
    }

    /// Checks all invariants after a step, and returns the model for the next one.
    pub(super) fn judge(
        &self,
        intent: &Intent,
        report: &Report,
        seen: &Observation,
    ) -> Result<Self, Violation> {
        let mut next = self.after(intent, report, &seen.record);
        let case = invariants::Case { before: self, after: &next, intent, report, seen };
        case.check()?;
        next.account(report, seen);
        let is_clean = report.endings == [Ending::Succeeded] && !report.had_fault;
        next.follows_good_release = is_clean && intent.step == Step::Release(Change::Good);
        next.has_deleted_orders = is_clean
            && self.follows_good_release
            && intent.step == Step::Release(Change::DestructiveMigration);
        Ok(next)
    }

    /// The entries that commands have added since the previous step.
    fn new_entries<'a>(&self, record: &'a Record) -> impl Iterator<Item = &'a Entry> {
        record
            .items
            .iter()
            .filter(|entry| entry.number > self.last_number && entry.action != Action::Adopted)
    }

    fn has_taken_effect(&self, ending: Ending, record: &Record) -> bool {
        let mut entries = self.new_entries(record);
        let has_succeeded = entries.any(|entry| entry.outcome == Outcome::Succeeded);
        ending.is_success()
            || ending == Ending::FailedAfterRelease
            || (ending == Ending::Killed && has_succeeded)
    }

    fn after(&self, intent: &Intent, report: &Report, record: &Record) -> Self {
        let mut next = self.clone();
        match intent.step {
            Step::DryRun => return next,
            // A script that has failed may have left a service stopped.
            Step::Verbs(_) if !report.endings[0].is_success() => {
                next.may_fail = true;
                next.repair = Some(Step::Up);
                return Self { undo: None, ..next };
            }
            Step::ForgottenNamespace | Step::IntoClone | Step::Verbs(_) => {
                return Self { undo: None, ..next };
            }
            Step::Release(_)
            | Step::Killed(..)
            | Step::Rehearsed(..)
            | Step::Up
            | Step::UpWith(_)
            | Step::Variable
            | Step::SecondCheckout
            | Step::OtherRepository
            | Step::TwoAtOnce => {
                for program in self.released_by(intent, report, record) {
                    next.release(program, intent.step);
                }
            }
            Step::DataBack(_) => {
                next.return_with_data(self.has_taken_effect(report.endings[0], record));
                return next;
            }
            Step::HandEdit | Step::Undo | Step::Rollback | Step::Down => {
                if self.has_taken_effect(report.endings[0], record) {
                    next.apply(intent);
                }
            }
        }
        let mut endings = report.endings.iter();
        if !endings.all(|ending| self.has_taken_effect(*ending, record)) {
            next.fail(intent, report, record.state);
        }
        next
    }

    /// The programs that have become releases, in that order.
    fn released_by(&self, intent: &Intent, report: &Report, record: &Record) -> Vec<Program> {
        let commands = intent.programs.iter().zip(&report.endings);
        let effective = commands.filter(|(_, ending)| self.has_taken_effect(**ending, record));
        let mut programs: Vec<_> = effective.map(|(program, _)| *program).collect();
        programs.sort_by_key(|program| {
            let mut entries = self.new_entries(record);
            entries.position(|entry| entry.source.version == Some(program.version))
        });
        programs
    }

    fn release(&mut self, program: Program, step: Step) {
        let release = Release::of(program, self.last_number);
        let is_new = |current: &Release| !current.runs_like(&release);
        // Nobody returns to a version that has failed, and a release that changes nothing has no known reverse.
        if self.may_fail || !self.history.last().is_some_and(is_new) {
            self.history.clear();
        }
        let can_undo = !self.history.is_empty() && step != Step::TwoAtOnce;
        self.undo = can_undo.then(|| (self.history.clone(), Standing::Current));
        self.history.push(release);
        self.may_have_failed_migration = false;
        self.settle(Standing::Current);
        if step.change().error().is_some() {
            self.may_fail = true;
            self.repair = Some(Step::Release(Change::Good));
        }
    }

    /// The effect of a step that deploys no program of the checkout.
    fn apply(&mut self, intent: &Intent) {
        let is_finished = self.standing != Standing::Unfinished;
        let undone = self.undo.take();
        let mut reverse = is_finished.then(|| (self.history.clone(), Standing::Current));
        let mut standing = Standing::Current;
        if intent.step == Step::HandEdit {
            reverse = Some((self.history.clone(), self.standing));
            self.edit(intent.programs[0]);
            standing = Standing::Edited;
        } else if intent.step == Step::Down {
            standing = Standing::Down;
        } else if intent.step == Step::Undo {
            reverse = None;
            (self.history, standing) = undone.expect("a prepared undo");
        } else if is_finished {
            self.history.pop();
        }
        self.undo = reverse;
        self.settle(standing);
    }

    /// Until a rollback with data has succeeded, either version may run, and the developer repeats it.
    fn return_with_data(&mut self, has_succeeded: bool) {
        self.undo = None;
        if has_succeeded {
            self.history.pop();
            self.history = vec![self.current()];
            return self.settle(Standing::Current);
        }
        let former = self.history.iter().rev().nth(1).copied();
        self.leftovers.extend(former.iter().flat_map(|release| [release.web, release.worker]));
        self.standing = Standing::Unfinished;
        self.may_fail = true;
        self.repair = Some(Step::DataBack(None));
    }

    /// Whether a command may have ended at any point of its work.
    const fn is_uncertain(&self) -> bool {
        matches!(self.repair, Some(Step::Up | Step::DataBack(_)))
    }

    fn edit(&mut self, web: Program) {
        let edited = Release { web, after: self.last_number, ..self.current() };
        // Of successive edits, only the last is adopted.
        if self.standing == Standing::Edited {
            self.history.pop();
        }
        self.history.push(edited);
    }

    fn settle(&mut self, standing: Standing) {
        self.standing = standing;
        self.leftovers.clear();
        self.may_fail = false;
        self.repair = None;
    }

    /// The effect of a command that has failed or was killed.
    fn fail(&mut self, intent: &Intent, report: &Report, state: State) {
        let step = intent.step;
        let was_down = self.standing == Standing::Down;
        let has_said = |ending| report.endings.contains(&ending);
        self.may_have_failed_migration |= step == Step::Release(Change::BadMigration);
        if report.endings == [Ending::TakenBack] {
            self.leftovers.clear();
        }
        // Only an attempt promises anything about its failure.
        if has_said(Ending::Stays) || has_said(Ending::Killed) || !step.is_attempt() {
            let known =
                self.history.iter().chain(self.undo.iter().flat_map(|(history, _)| history));
            let returns = known
                .filter(|_| matches!(step, Step::Undo | Step::Rollback))
                .flat_map(|release| [release.web, release.worker]);
            self.leftovers.extend(returns.chain(intent.programs.clone()));
        }
        if state == State::Current {
            self.leftovers.clear();
        }
        self.standing =
            if self.leftovers.is_empty() { Standing::Current } else { Standing::Unfinished };
        self.undo = Some((self.history.clone(), Standing::Current));
        if step.change() == Change::Dies && self.standing == Standing::Unfinished {
            self.may_fail = true;
            self.repair = Some(Step::Rollback);
        }
        if report.had_fault {
            // The command may not have got as far as its record, so `undo` and `rollback` have no known result.
            self.history = vec![self.current()];
            self.undo = None;
            self.may_fail |= was_down || step == Step::Down;
            self.repair = Some(Step::Up);
        }
    }

    /// Notes what a step that has passed has used up.
    fn account(&mut self, report: &Report, seen: &Observation) {
        let entries = seen.record.items.iter();
        self.last_number = entries.map(|entry| entry.number).max().unwrap_or_default();
        for process in seen.starts.iter().filter(|start| start.role == Role::Migrate) {
            let key = (process.namespace, process.program.version);
            self.migrations.entry(key).and_modify(|left| *left -= 1);
        }
        // The migration of a command that has not seen its end may still start.
        if !report.had_fault
            && !report.endings.contains(&Ending::Killed)
            && self.repair != Some(Step::DataBack(None))
        {
            self.migrations.clear();
            self.may_lose_orders = false;
        }
    }

    /// Whether acknowledged orders may be gone after the step that has begun.
    pub(super) const fn may_lose_orders(&self) -> bool {
        self.may_lose_orders
    }
}
