//! The machine that follows a failed switch: it brings the current release back where that is safe, and records what
//! runs afterwards. It never returns data. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::finding::Cause;
use skiff_records::release::Outcome;
use skiff_util::Chain;

use super::back::{self, Restoration};
use super::failure::{Aftermath, Failure};
use super::ledger::Ledger;
use super::machine::{Action, Facts, Machine, Next};
use super::releasing::Options;
use super::switch::{Summary, Switch};
use crate::{Error, Fault, Progress};
use skiff_node_contract::answer::Grade;

/// The least time that the previous release gets to run again, however short the timeout was.
const RETURN_TIME_MIN: Duration = Duration::from_secs(120);

pub(super) struct TakingBack {
    /// Why the release has failed. It moves into the output.
    error: Option<Error>,
    /// How far the failed switch has come.
    failed: Summary,
    timeout: Duration,
    /// The release that it returns to.
    to: u32,
    /// The services that keep their new image.
    kept: BTreeSet<String>,
    phase: Phase,
}

#[derive(Default)]
enum Phase {
    #[default]
    Decide,
    Refuse(Aftermath),
    Inspect,
    Plan,
    Switch(Box<Switch>),
    AskFormer,
    Record(Aftermath),
    Done(Aftermath),
}

impl Machine for TakingBack {
    type Output = Box<Failure>;

    fn next(
        &mut self,
        ledger: &mut Ledger,
        facts: &Facts,
        last: Result<(), Error>,
    ) -> Next<Box<Failure>> {
        if let Some(error) = &self.error
            && ledger.release.outcome == Outcome::Running
        {
            ledger.note_failure(&Chain(error).to_string());
        }
        match (take(&mut self.phase), last) {
            (Phase::Decide, _) => self.decide(ledger),
            (Phase::Refuse(aftermath), _) => self.record(aftermath, Vec::new()),
            (Phase::Inspect, Ok(())) => self.inspect(ledger),
            (Phase::Plan, Ok(())) => {
                let switch = self.plan(ledger, facts);
                self.go(Phase::Switch(Box::new(switch)), Vec::new())
            }
            (Phase::Switch(mut switch), last) => match switch.next(ledger, facts, last) {
                Next::Do(actions) => self.go(Phase::Switch(switch), actions),
                Next::End(Ok(_)) => self.ask_former(switch.remove_checks(ledger)),
                Next::End(Err(error)) => {
                    let mut actions = switch.remove_checks(ledger);
                    // The previous version is the best that there is, even if it no longer answers as it did.
                    actions.extend(switch.free_held_pods(facts));
                    self.record(Aftermath::NotTakenBack(Box::new(error)), actions)
                }
            },
            (Phase::AskFormer, Ok(())) => {
                if self.kept.is_empty() {
                    ledger.release.outcome = Outcome::TakenBack;
                }
                let aftermath = Aftermath::TakenBack {
                    to: self.to,
                    kept: take(&mut self.kept),
                    stopped: take(&mut self.failed.stopped),
                    broken: self.broken_by_migration(facts),
                };
                self.record(aftermath, Vec::new())
            }
            (Phase::Inspect | Phase::Plan | Phase::AskFormer, Err(error)) => {
                self.record(Aftermath::NotTakenBack(Box::new(error)), Vec::new())
            }
            (Phase::Record(aftermath), Ok(())) => {
                self.go(Phase::Done(aftermath), vec![Action::SaveRecord(ledger.settled())])
            }
            // Without a record of its end, the attempt shows as interrupted.
            (Phase::Record(aftermath), Err(_)) | (Phase::Done(aftermath), _) => {
                let error = self.error.take().unwrap_or(Error::TakenOver);
                let mut failure = Failure::new(ledger, error, aftermath);
                failure.has_point = facts.taken.is_some();
                Next::End(failure)
            }
        }
    }
}

impl TakingBack {
    pub(super) fn new(error: Error, failed: Summary, timeout: Duration) -> Self {
        let kept = BTreeSet::new();
        Self { error: Some(error), failed, timeout, to: 0, kept, phase: Phase::Decide }
    }

    /// One that only records the failure.
    pub(super) fn refused(error: Error, aftermath: Aftermath) -> Self {
        let phase = Phase::Refuse(aftermath);
        Self { phase, ..Self::new(error, Summary::default(), Duration::ZERO) }
    }

    fn go(&mut self, phase: Phase, actions: Vec<Action>) -> Next<Box<Failure>> {
        self.phase = phase;
        Next::Do(actions)
    }

    /// Performs the last actions as far as they work, and reads what is left.
    fn record(&mut self, aftermath: Aftermath, last: Vec<Action>) -> Next<Box<Failure>> {
        let mut actions: Vec<_> = last.into_iter().map(Action::ignoring_failure).collect();
        actions.push(Action::ReadObjects);
        self.go(Phase::Record(aftermath), actions)
    }

    fn decide(&mut self, ledger: &Ledger) -> Next<Box<Failure>> {
        if matches!(self.error, Some(Error::TakenOver)) {
            return self.go(Phase::Done(Aftermath::Unknown), Vec::new());
        }
        if matches!(self.error, Some(Error::Service { fault: Fault::Replaced, .. })) {
            return self.record(Aftermath::Unknown, Vec::new());
        }
        let (Some(current), false) = (ledger.basis.record.current(), ledger.basis.is_down()) else {
            return self.record(Aftermath::First, Vec::new());
        };
        if !ledger.release.migrations.is_empty() && self.failed.serves_visitors {
            return self.record(Aftermath::Stays, Vec::new());
        }
        self.to = current.number;
        self.go(
            Phase::Inspect,
            vec![Action::Tell(Progress::TakingBack(self.to)), Action::ReadObjects],
        )
    }

    /// Asks whether the services that may be databases have changed their files. A migration may have done that for them.
    fn inspect(&mut self, ledger: &Ledger) -> Next<Box<Failure>> {
        let basis = &ledger.basis;
        let mut reads = Vec::new();
        if ledger.release.migrations.is_empty() {
            for service in back::kept(&basis.snapshot, &basis.live, &self.failed.started) {
                let pods = self.failed.pods.get(&service).into_iter().flatten().cloned();
                reads.extend(pods.map(|pod| Action::ReadWrites(pod).ignoring_failure()));
            }
        }
        self.go(Phase::Plan, reads)
    }

    /// The switch to the current release. Its pods must answer as well as they did before the failed one.
    fn plan(&mut self, ledger: &Ledger, facts: &Facts) -> Switch {
        let basis = &ledger.basis;
        let mut started = take(&mut self.failed.started);
        let is_untouched =
            |pods: &BTreeSet<String>| !pods.is_empty() && pods.is_subset(&facts.untouched);
        started.retain(|service| !self.failed.pods.get(service).is_some_and(is_untouched));
        // What an earlier attempt has left may have run at any time since.
        let earlier = basis.live.iter().filter(|(key, _)| basis.is_left(key));
        started.extend(earlier.map(|(key, _)| key.name.to_string()));
        self.kept = back::kept(&basis.snapshot, &basis.live, &started);
        let releases = basis.record.items.iter().chain([&ledger.release]);
        let restoration = Restoration {
            snapshot: &basis.snapshot,
            namespace: &basis.namespace,
            live: &basis.live,
            replicas: back::replicas_after(releases, self.to),
            kept: &self.kept,
            migrations: ledger.release.unfinished_migrations().collect(),
        };
        let target = restoration.changes();
        let checks: BTreeMap<_, _> = target
            .services
            .iter()
            .filter_map(|service| {
                let grade = self.failed.grades.get(&service.name)?;
                Some((service.name.clone(), service.first_answer(&basis.live, *grade)?))
            })
            .collect();
        let options = Options::returning(self.timeout.max(RETURN_TIME_MIN));
        Switch::new(Arc::new(target), options).with_checks(checks)
    }

    /// Asks the services that have kept running through the migrations whether they still work.
    fn ask_former(&mut self, mut actions: Vec<Action>) -> Next<Box<Failure>> {
        let survivors = &self.failed.survivors;
        actions.push(Action::ReadPods(survivors.iter().map(|site| site.service.clone()).collect()));
        for site in survivors {
            actions.push(Action::Ask { service: site.service.clone(), check: site.check.clone() });
            actions.push(Action::ReadProblems(site.ingress.clone()));
        }
        self.go(Phase::AskFormer, actions)
    }

    fn broken_by_migration(&self, facts: &Facts) -> Option<String> {
        let broken = self.failed.survivors.iter().find(|site| {
            let grade = facts.grade(&site.service);
            let problem = facts.route_problem(&site.ingress);
            (grade != Grade::NoAnswer && !grade.may_replace(site.check.former))
                || problem.is_some_and(|problem| problem.cause == Cause::RouteFailing)
        })?;
        Some(broken.service.clone())
    }
}
