//! The invariants of the release campaign, one function each. Pure.

use std::collections::BTreeSet;

use super::{Intent, Model, Standing};
use crate::soak::checks::{Check, require};
use crate::soak::releases::facts::{
    Ending, Finding, Namespace, Observation, Outcome, Program, Record, Report, Role, State,
};
use crate::soak::releases::steps::{Change, Step};
use crate::soak::{Invariant, Violation};

const UNFINISHED: &str = "ReleaseUnfinished";
const MIGRATION: &str = "web-pre-start-1";

/// One step, with the model on both sides of it.
pub(super) struct Case<'a> {
    pub before: &'a Model,
    pub after: &'a Model,
    pub intent: &'a Intent,
    pub report: &'a Report,
    pub seen: &'a Observation,
}

impl Case<'_> {
    /// A cause comes before its effects: a version that must not run also serves wrongly.
    pub(super) fn check(&self) -> Result<(), Violation> {
        Invariant::Owned.check(self.production_has_its_name())?;
        Invariant::Released.check(self.only_released_versions_run())?;
        Invariant::Once.check(self.migrations_run_once())?;
        Invariant::Safe.check(self.no_order_is_lost())?;
        Invariant::Serves.check(self.commands_end_as_they_must())?;
        Invariant::Serves.check(self.the_right_version_serves())?;
        let record = &self.seen.record;
        Invariant::Available.check(self.no_request_fails())?;
        Invariant::Recorded.check(self.the_record_has_each_command(record))?;
        Invariant::Recorded.check(self.the_record_says_what_runs(record))?;
        Invariant::Honest.check(self.the_error_is_shown())?;
        Invariant::Honest.check(self.status_says_what_is_wrong(record))
    }

    fn production_has_its_name(&self) -> Check {
        let mut servers = self.seen.visits.iter().chain(&self.seen.answers).flatten();
        if let Some(other) = servers.find(|server| server.namespace != Namespace::Production) {
            return Err(format!("production's name is answered by {other:?}"));
        }
        let strays = &self.seen.strays;
        require(strays.is_empty(), || {
            format!("a deployment with production's name has created {strays:?} in `default`")
        })
    }

    fn only_released_versions_run(&self) -> Check {
        self.seen.starts.iter().try_for_each(|process| {
            let key = (process.namespace, process.program.version);
            require(self.before.released.contains(&key), || {
                format!("{process:?} has started, but nobody has released that version there")
            })
        })
    }

    fn migrations_run_once(&self) -> Check {
        let mut permitted = self.before.migrations.clone();
        let starts = self.seen.starts.iter();
        for process in starts.filter(|start| start.role == Role::Migrate) {
            let key = (process.namespace, process.program.version);
            let left = permitted.entry(key).or_default();
            let again = || format!("{process:?} has started without a new release of its version");
            *left = left.checked_sub(1).ok_or_else(again)?;
        }
        Ok(())
    }

    fn no_order_is_lost(&self) -> Check {
        let is_back = matches!(self.intent.step, Step::DataBack(_)) && self.after.repair.is_none();
        let missing = self.seen.unrestored_orders.iter().flatten().count();
        require(!is_back || missing == 0, || {
            format!("{missing} orders from before the migration have not come back")
        })?;
        let lost: Vec<_> = self.seen.lost_orders.iter().flatten().collect();
        require(lost.is_empty() || self.before.may_lose_orders, || {
            format!("{} orders are lost, such as {}", lost.len(), lost[0])
        })
    }

    fn commands_end_as_they_must(&self) -> Check {
        let step = self.intent.step;
        let had_fault = self.report.had_fault;
        let is_refused = matches!(step, Step::OtherRepository | Step::ForgottenNamespace);
        let is_bad = step.change().error().is_some();
        let may_stay = step.change() == Change::Dies || !self.before.leftovers.is_empty();
        let has_no_rival = self.before.standing == Standing::Down && self.boots_slowly();
        self.report.endings.iter().try_for_each(|ending| {
            let is_possible = match ending {
                Ending::Succeeded => !is_refused && !is_bad,
                Ending::AcceptedBadAnswer => {
                    !is_refused && (had_fault || self.before.may_fail || has_no_rival)
                }
                Ending::Failed | Ending::TakenBack => is_refused || is_bad || had_fault,
                Ending::Stays => (is_bad && may_stay) || had_fault,
                Ending::FailedAfterRelease => !is_refused && had_fault,
                Ending::Killed => true,
            };
            require(is_possible, || format!("{step} has ended as {ending:?}"))
        })
    }

    fn boots_slowly(&self) -> bool {
        let current = self.after.history.last();
        current.is_some_and(|release| self.after.slow.contains(&release.web.version))
    }

    /// The current release's program for a service, and what commands may have left.
    fn permitted(&self, current: Program) -> BTreeSet<Program> {
        self.after.leftovers.iter().copied().chain([current]).collect()
    }

    fn the_right_version_serves(&self) -> Check {
        let seen = self.seen;
        if self.after.standing == Standing::Down {
            let server = seen.answers.iter().flatten().next();
            return require(server.is_none(), || format!("{server:?} serves after down"));
        }
        let web = self.permitted(self.after.current().web);
        for answer in &seen.answers {
            let is_right = match answer {
                Ok(process) => web.contains(&process.program),
                Err(_) => self.after.may_fail,
            };
            require(is_right, || format!("expected {web:?}, but got {answer:?}"))?;
        }
        if self.after.may_fail {
            return Ok(());
        }
        let worker = self.permitted(self.after.current().worker);
        require(seen.worker.is_some_and(|program| worker.contains(&program)), || {
            format!("the worker runs {:?}, not {worker:?}", seen.worker)
        })?;
        require(seen.lost_orders.is_some(), || "no list of orders".into())?;
        require(seen.has_receipt, || "an order gets no receipt".into())?;
        self.the_clone_serves()
    }

    fn the_clone_serves(&self) -> Check {
        if self.intent.step != Step::IntoClone || self.report.endings != [Ending::Succeeded] {
            return Ok(());
        }
        let answer = &self.seen.clone;
        let mut servers = answer.iter().flatten();
        let is_right = servers.any(|server| {
            server.namespace == Namespace::Staging && self.intent.programs == [server.program]
        });
        require(is_right, || format!("the clone's name gets {answer:?}"))
    }

    fn no_request_fails(&self) -> Check {
        let is_out = |model: &Model| model.may_fail || model.standing == Standing::Down;
        let is_excused = self.report.had_fault
            || self.intent.step.change() == Change::Dies
            || matches!(self.intent.step, Step::DataBack(_))
            // Only a release holds a pod back until it answers.
            || matches!(self.intent.step, Step::HandEdit | Step::Undo) && self.boots_slowly()
            || is_out(self.before)
            || is_out(self.after);
        let visits = &self.seen.visits;
        let failures: Vec<_> = visits.iter().filter_map(|visit| visit.as_ref().err()).collect();
        require(failures.is_empty() || is_excused, || {
            let count = failures.len();
            format!("{count} of {} requests failed: {}", visits.len(), failures[0])
        })
    }

    fn the_record_has_each_command(&self, record: &Record) -> Check {
        let step = self.intent.step;
        let endings = &self.report.endings;
        let entries = self.before.new_entries(record);
        let outcomes: Vec<_> = entries.map(|entry| entry.outcome).collect();
        let count = |outcome| outcomes.iter().filter(|other| **other == outcome).count();
        let has_effect = |ending: &&Ending| self.before.has_taken_effect(**ending, record);
        let effective = endings.iter().filter(has_effect).count();
        let is_complete = outcomes.len() == endings.len()
            && (endings == &[Ending::Killed]
                || (count(Outcome::TakenBack) > 0) == endings.contains(&Ending::TakenBack));
        let is_true = if step.is_attempt() {
            count(Outcome::Succeeded) == effective && (is_complete || self.report.had_fault)
        } else {
            outcomes.is_empty() || step == Step::Undo
        };
        require(is_true && count(Outcome::Running) == 0, || {
            format!("the record has {outcomes:?} for commands that ended as {endings:?}")
        })
    }

    fn the_record_says_what_runs(&self, record: &Record) -> Check {
        // After a fault, a failed command may or may not have adopted an edit or created a pod.
        if self.after.is_uncertain() {
            return Ok(());
        }
        let state = match self.after.standing {
            Standing::Current => State::Current,
            Standing::Edited | Standing::Unfinished => State::Changed,
            Standing::Down => State::Down,
        };
        require(record.state == state, || {
            format!("the record says {:?}, not {state:?}", record.state)
        })?;
        let current = record.items.iter().find(|entry| Some(entry.number) == record.current);
        let version = self.after.current().web.version;
        require(current.is_some_and(|entry| entry.source.version == Some(version)), || {
            format!("the current release is {current:?}, not one of {version:?}")
        })
    }

    fn the_error_is_shown(&self) -> Check {
        let report = self.report;
        let is_excused = report.had_fault || report.endings == [Ending::Killed];
        require(report.shows_error || is_excused, || {
            "the command has not printed the program's error".into()
        })
    }

    fn status_says_what_is_wrong(&self, record: &Record) -> Check {
        let findings = &self.seen.status.findings;
        let is_production = |finding: &Finding| finding.object.namespace == "production";
        let is_unfinished = self.after.standing == Standing::Unfinished;
        let is_settled = !is_unfinished && self.after.repair.is_none();
        let is_expected = |finding: &Finding| {
            let is_migration =
                finding.object.name == MIGRATION && self.after.may_have_failed_migration;
            // The lab has no upstream name server. Pods ask it for the name of a service that has no pod.
            finding.severity == "info"
                || finding.evidence.starts_with("UpstreamDNSDown")
                || finding.cause == UNFINISHED
                || (is_production(finding) && (is_migration || !is_settled))
        };
        if let Some(finding) = findings.iter().find(|finding| !is_expected(finding)) {
            let name = &finding.object.name;
            return Err(format!("status has {} {name}: {}", finding.cause, finding.evidence));
        }
        let mut own = findings.iter().filter(|finding| is_production(finding));
        let is_reported = own.any(|finding| finding.cause == UNFINISHED);
        let last = record.items.last().map(|entry| entry.outcome);
        let is_optional =
            self.after.is_uncertain() || (!is_unfinished && last == Some(Outcome::Interrupted));
        require(is_reported == is_unfinished || is_optional, || {
            let verb = if is_reported { "has" } else { "lacks" };
            format!("status {verb} {UNFINISHED}, and production is {:?}", self.after.standing)
        })
    }
}
