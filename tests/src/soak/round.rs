//! One round of the campaign: injects its faults, watches the cluster, lifts them, and checks the invariants.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::Invariant::{Closed, Heals, Honest, Safe};
use super::Violation;
use super::checks::{Check, require};
use super::claims::{FILES, IDLE};
use super::faults::{Fault, Property};
use super::lab::{Lab, MACHINES, SETUP_MAX};
use super::schedule::Plan;
use crate::cluster::text;
use crate::postgres::Load;
use crate::wait;

/// The time within which a fault is named, the stack fails over, and everything works after a fault.
const LIMIT: Duration = Duration::from_secs(60);
/// The time after healing within which `status` reports nothing.
const QUIET_LIMIT: Duration = Duration::from_secs(300);
/// The time for a fault to take effect.
const SETTLE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_secs(1);

pub(super) struct Round<'a> {
    lab: &'a mut Lab,
    load: &'a Load,
    faults: Vec<(&'static Fault, usize)>,
    job: String,
    /// The first faulty machine's pods, and the run of its `slow`, from before the round.
    worker: Value,
    slow: Value,
    slow_run: String,
}

/// What has happened while the faults last.
#[derive(Default)]
struct Course {
    failing_since: Option<Instant>,
    is_named: bool,
}

impl<'a> Round<'a> {
    pub(super) fn run(
        lab: &'a mut Lab,
        load: &'a Load,
        number: usize,
        plan: &Plan,
    ) -> Result<(), Violation> {
        let machines = wait::until("the volume is in sync", SETUP_MAX, || lab.copies());
        let faults = Vec::from_iter(
            plan.faults
                .iter()
                .map(|(fault, target)| (*fault, machines[*target as usize])),
        );
        lab.spare_operator(&faults);
        let first = faults[0].1;
        let pod = |app: &str| wait::until("the pods run", SETUP_MAX, || lab.pod(app, first));
        let mut round = Self {
            job: format!("once-{number}"),
            worker: pod("worker"),
            slow: pod("slow"),
            slow_run: lab.steps(first).pop().expect("`slow` has written").0,
            lab,
            load,
            faults,
        };
        let pruned = round
            .faults
            .iter()
            .find(|(fault, _)| fault.name == "job-pruned-unseen");
        round
            .lab
            .start_job(&round.job, pruned.map_or(first, |(_, machine)| *machine));
        round.lab.note(&format!("round {number}: {plan}"));
        for (name, machine) in round.claims() {
            round.lab.add_claim(name, machine);
            if name == IDLE {
                round.lab.stop_idle_pod();
            }
        }
        round.lab.inject(&round.faults);
        round.watch(plan.length)?;
        round.lab.lift(&round.faults);
        round.recover()
    }

    /// The StatefulSets that exist only in this round, with their machines.
    fn claims(&self) -> impl Iterator<Item = (&'static str, usize)> {
        [IDLE, FILES].into_iter().filter_map(|name| {
            let mut faults = self.faults.iter();
            let (_, machine) =
                faults.find(|(fault, _)| fault.properties.contains(&Property::Claim(name)))?;
            Some((name, *machine))
        })
    }

    fn any_has(&self, property: Property) -> bool {
        self.faults
            .iter()
            .any(|(fault, _)| fault.properties.contains(&property))
    }

    fn alone_has(&self, property: Property) -> bool {
        self.faults.len() == 1 && self.any_has(property)
    }

    fn watch(&mut self, length: Option<Duration>) -> Result<(), Violation> {
        let began = Instant::now();
        let mut course = Course::default();
        loop {
            let is_settled = self.observe(&mut course, began)?;
            if length.map_or(is_settled && began.elapsed() > SETTLE, |length| {
                began.elapsed() > length
            }) {
                return Ok(());
            }
            self.lab.repeat(&self.faults);
            wait::pause(POLL);
        }
    }

    /// Checks the invariants once. Returns whether the cluster has done all that the faults require of it.
    fn observe(&self, course: &mut Course, began: Instant) -> Result<bool, Violation> {
        let age = began.elapsed();
        let serves = self.lab.serves(self.load, self.lab.operator);
        match (&serves, course.failing_since) {
            (Err(why), None) => self.lab.note(&format!("  the client fails: {why}")),
            (Ok(()), Some(since)) => self.lab.note(&format!(
                "  it is served again after {:.0?}",
                since.elapsed()
            )),
            (Err(_), Some(_)) | (Ok(()), None) => {}
        }
        course.failing_since = serves
            .is_err()
            .then(|| course.failing_since.unwrap_or_else(Instant::now));
        let is_outage = course
            .failing_since
            .is_some_and(|since| since.elapsed() > LIMIT);
        let is_lasting = self.any_has(Property::Lasting);
        let must_be_named = is_outage || (is_lasting && age > LIMIT);
        if must_be_named {
            // An election may fail one request.
            Honest.check(within(SETTLE, || self.cause().map(drop)))?;
        }
        if !course.is_named
            && let Ok(cause) = self.cause()
        {
            course.is_named = true;
            self.lab.note(&format!(
                "  status names {cause} after {:.0?}",
                began.elapsed()
            ));
        }
        Closed.check(self.lab.is_closed(&text(&self.slow["status"]["podIP"])))?;
        let must_serve = self.faults.len() == 1;
        let reacted = self.has_evicted().and_then(|()| self.has_rebuilt());
        if must_serve && is_outage {
            Heals.check(serves.clone().map_err(|why| format!("no failover: {why}")))?;
        }
        if age > LIMIT {
            Heals.check(reacted.clone())?;
        }
        let is_explained = course.is_named || (serves.is_ok() && !is_lasting);
        Ok(is_explained && reacted.is_ok() && (serves.is_ok() || !must_serve))
    }

    /// The cause in `status` that describes one of the faults.
    fn cause(&self) -> Result<String, String> {
        let mut expected = Vec::from_iter(
            self.faults
                .iter()
                .flat_map(|(fault, _)| fault.causes.split(' ')),
        );
        if let [(_, one), (_, other)] = self.faults[..] {
            // Two faults can end the quorum, or keep an agent from starting.
            expected.extend(if one == other {
                ["NodeUnreachable", "QuorumAtRisk"]
            } else {
                ["NoLeader", "ApiUnreachable"]
            });
        }
        let named = Vec::from_iter(self.lab.findings()?.iter().map(|one| text(&one["cause"])));
        let found = named
            .iter()
            .find(|cause| expected.contains(&cause.as_str()));
        found
            .cloned()
            .ok_or(format!("status names {named:?}, and none of {expected:?}"))
    }

    fn has_evicted(&self) -> Check {
        if !self.alone_has(Property::Evicts) {
            return Ok(());
        }
        let worker = self.lab.pod("worker", self.faults[0].1)?;
        require(
            worker["metadata"]["uid"] != self.worker["metadata"]["uid"],
            || "the pod that causes the fault is not evicted".into(),
        )
    }

    fn has_rebuilt(&self) -> Check {
        if !self.alone_has(Property::Claim(IDLE)) {
            return Ok(());
        }
        self.lab.has_rebuilt_idle_copy(self.faults[0].1)
    }

    fn recover(&self) -> Result<(), Violation> {
        let lab = &*self.lab;
        let lifted = Instant::now();
        lab.on_all("rm -f /soak/job");
        Heals.check(within(LIMIT, || {
            lab.has_ended(&self.job).and_then(|()| lab.works(self.load))
        }))?;
        let healed = Instant::now();
        lab.note(&format!(
            "  everything works after {:.0?}",
            lifted.elapsed()
        ));
        let ticks = lab.ticks().unwrap_or_default();
        // A Job that the fault has failed is a true finding.
        lab.insist(&format!("skiff delete job {} --ignore-not-found", self.job));
        Safe.check(self.is_safe())?;
        if self.any_has(Property::Damages) {
            Safe.check(lab.hides_damage())?;
            Safe.check(within(LIMIT, || lab.repairs_damage()))?;
        }
        for (name, _) in self.claims() {
            Safe.check(within(LIMIT, || lab.has_kept_claim(name)))?;
            lab.remove_claim(name);
        }
        Closed.check(lab.is_closed(&text(&self.slow["status"]["podIP"])))?;
        Closed.check(
            MACHINES
                .into_iter()
                .try_for_each(|machine| lab.has_no_other_ports(machine)),
        )?;
        let mut last = String::new();
        Honest.check(within(QUIET_LIMIT, || {
            lab.is_well().inspect_err(|why| last.clone_from(why))
        }))?;
        lab.note(&format!(
            "  all is well after another {:.0?}  {last:.160}",
            healed.elapsed()
        ));
        // The next round must not find a pod that only this one has moved.
        Heals.check(within(LIMIT, || lab.works(self.load)))?;
        if self.any_has(Property::ShiftsTime) {
            let has_run = || {
                require(!lab.ticks()?.is_subset(&ticks), || {
                    "the CronJob does not run".into()
                })
            };
            Heals.check(within(2 * LIMIT, has_run))?;
        }
        Ok(())
    }

    fn is_safe(&self) -> Check {
        let lab = &*self.lab;
        let runs = lab.runs_of(&self.job);
        require(runs == 1, || format!("the one-time Job ran {runs} times"))?;
        lab.has_single_writers()?;
        let steps = lab.steps(self.faults[0].1);
        let has_logged = |step: &str| steps.contains(&(self.slow_run.clone(), step.to_owned()));
        let still_runs = steps.last().is_some_and(|(run, _)| *run == self.slow_run);
        for (property, holds, otherwise) in [
            (Property::Spares, still_runs, "was restarted"),
            (
                Property::Graceful,
                has_logged("finished"),
                "was killed within its grace period",
            ),
            (
                Property::Hooked,
                has_logged("hook"),
                "was stopped without its preStop hook",
            ),
        ] {
            require(holds || !self.alone_has(property), || {
                format!("the pod of `slow` {otherwise}")
            })?;
        }
        // A lost commit stays lost, so repeating the check only passes over broken connections.
        let acknowledged = self.load.acknowledged();
        within(LIMIT, || {
            lab.database(lab.operator).check(&acknowledged).map(drop)
        })
    }
}

/// Repeats a check until it passes, or has failed once after `limit`.
fn within(limit: Duration, mut check: impl FnMut() -> Check) -> Check {
    let began = Instant::now();
    loop {
        let is_last = began.elapsed() > limit;
        let outcome = check();
        if outcome.is_ok() || is_last {
            return outcome;
        }
        wait::pause(POLL);
    }
}
