//! One round of the campaign: injects its faults, and checks the invariants once they are lifted. `course` watches meanwhile.

use std::time::{Duration, Instant};

use http::Method;
use serde_json::Value;

use super::Invariant::{Closed, Heals, Honest, Safe};
use super::Violation;
use super::checks::{Check, require};
use super::claims::{FILES, IDLE};
use super::course::Course;
use super::faults::{Fault, Property};
use super::lab::{Lab, SETUP_MAX};
use super::neighbour::Inside;
use super::schedule::{Plan, Target};
use crate::cluster::text;
use crate::postgres::Load;
use crate::visitors::Visitors;
use crate::wait;

/// The time within which a fault is named, the stack fails over, and everything works after a fault.
pub(super) const LIMIT: Duration = Duration::from_secs(60);
/// The time after healing within which `status` reports nothing.
const QUIET_LIMIT: Duration = Duration::from_secs(300);
/// A node that stays unreachable for five minutes loses its pods.
const TOLERATED: Duration = Duration::from_secs(280);
/// How many write to the site that never syncs. More would leave the cluster too little of the processors.
const VISITORS: usize = 2;
pub(super) const POLL: Duration = Duration::from_secs(1);

pub(super) struct Round<'a> {
    pub lab: &'a mut Lab,
    pub load: &'a Load,
    pub faults: Vec<(&'static Fault, usize)>,
    /// The first faulty machine's `worker`, its pod of `slow`, and the run of that, from before the round.
    pub worker: Value,
    pub inside: Inside,
    slow_run: String,
    job: String,
}

impl<'a> Round<'a> {
    /// Returns the number of faults that have hit something.
    pub(super) fn run(
        lab: &'a mut Lab,
        load: &'a Load,
        number: usize,
        plan: &Plan,
    ) -> Result<usize, Violation> {
        let mut round = Self::prepare(lab, load, number, plan);
        round.lab.note(&format!("round {number}: {plan}"));
        for (name, machine) in round.claims() {
            round.lab.add_claim(name, machine);
            if name == IDLE {
                round.lab.stop_idle_pod();
            }
        }
        let course = Course::new(&round, plan, number);
        let gateway = round.lab.hosts().address(round.lab.operator);
        let visitors = Visitors::start(&gateway, VISITORS, &Method::POST);
        let began = Instant::now();
        let hits = round.lab.inject(&round.faults);
        round.watch(course, if hits == 0 { Some(POLL) } else { plan.length })?;
        round.recover(began.elapsed(), visitors)?;
        Ok(hits)
    }

    fn prepare(lab: &'a mut Lab, load: &'a Load, number: usize, plan: &Plan) -> Self {
        let machines = wait::until("the volume is in sync", SETUP_MAX, || lab.copies());
        let place =
            |(fault, target): &(&'static Fault, Target)| (*fault, machines[*target as usize]);
        let faults: Vec<_> = plan.faults.iter().map(place).collect();
        lab.spare_operator(&faults);
        let first = faults[0].1;
        lab.route_neighbour(first);
        let pod = |app: &str| wait::until("the pods run", SETUP_MAX, || lab.pod(app, first));
        let service = wait::until("a Service", SETUP_MAX, || lab.query("get service site"));
        let address = |value: &Value| text(value).parse().expect("an address");
        let inside = Inside {
            pod: address(&pod("slow")["status"]["podIP"]),
            service: address(&service["spec"]["clusterIP"]),
        };
        let job = format!("once-{number}");
        let pruned = faults.iter().find(|(fault, _)| fault.name == "job-pruned-unseen");
        lab.start_job(&job, pruned.map_or(first, |(_, machine)| *machine));
        Self {
            worker: pod("worker"),
            slow_run: lab.steps(first).pop().expect("`slow` has written").0,
            inside,
            job,
            lab,
            load,
            faults,
        }
    }

    /// The StatefulSets that exist only in this round, with their machines.
    fn claims(&self) -> impl Iterator<Item = (&'static str, usize)> {
        [IDLE, FILES].into_iter().filter_map(|name| {
            let (_, machine) = self
                .faults
                .iter()
                .find(|(fault, _)| fault.properties.contains(&Property::Claim(name)))?;
            Some((name, *machine))
        })
    }

    pub(super) fn any_has(&self, property: Property) -> bool {
        self.faults.iter().any(|(fault, _)| fault.has(property))
    }

    pub(super) fn alone_has(&self, property: Property) -> bool {
        self.faults.len() == 1 && self.any_has(property)
    }

    /// The faults of the first faulty machine.
    fn on_first(&self) -> Vec<&'static Fault> {
        let own = self.faults.iter().filter(|(_, at)| *at == self.faults[0].1);
        own.map(|(fault, _)| *fault).collect()
    }

    /// Whether two healthy machines are left, and may take over.
    pub(super) fn must_serve(&self) -> bool {
        let is_held = self.faults.len() > 1 && self.any_has(Property::KeepsLeases);
        self.lab.machines.count() == 3
            && self.on_first().len() == self.faults.len()
            && !self.any_has(Property::Everywhere)
            && !is_held
    }

    fn recover(&self, length: Duration, visitors: Visitors) -> Result<(), Violation> {
        let lab = &*self.lab;
        let lifted = Instant::now();
        lab.on_all("rm -f /soak/job");
        Heals.check(within(LIMIT, || {
            lab.has_ended(&self.job).and_then(|()| lab.works(self.load))
        }))?;
        let healed = Instant::now();
        lab.note(&format!("  everything works after {:.0?}", lifted.elapsed()));
        let ticks = lab.ticks().unwrap_or_default();
        // A Job that the fault has failed is a true finding.
        lab.insist(&format!("skiff delete job {} --ignore-not-found", self.job));
        Safe.check(self.is_safe())?;
        Safe.check(self.has_kept_visitors_writes(visitors))?;
        Safe.check(self.was_gentle(length))?;
        if self.any_has(Property::Damages) {
            Safe.check(lab.hides_damage())?;
            Safe.check(within(LIMIT, || lab.repairs_damage()))?;
        }
        for (name, _) in self.claims() {
            Safe.check(within(LIMIT, || lab.has_kept_claim(name)))?;
            lab.remove_claim(name);
        }
        Closed.check(lab.is_closed(self.inside))?;
        Closed.check(lab.has_no_other_ports())?;
        let mut last = String::new();
        Honest
            .check(within(QUIET_LIMIT, || lab.is_well().inspect_err(|why| last.clone_from(why))))?;
        lab.note(&format!("  all is well after another {:.0?}  {last:.160}", healed.elapsed()));
        // The next round must not find a pod that only this one has moved.
        Heals.check(within(LIMIT, || lab.works(self.load)))?;
        if self.any_has(Property::ShiftsTime) {
            let has_run =
                || require(!lab.ticks()?.is_subset(&ticks), || "the CronJob does not run".into());
            Heals.check(within(2 * LIMIT, has_run))?;
        }
        Ok(())
    }

    fn is_safe(&self) -> Check {
        let lab = &*self.lab;
        let runs = lab.runs_of(&self.job);
        require(runs == 1, || format!("the one-time Job ran {runs} times"))?;
        lab.has_single_writers()?;
        // A lost commit stays lost, so repeating the check only passes over broken connections.
        let acknowledged = self.load.acknowledged();
        within(LIMIT, || lab.database(lab.operator).check(&acknowledged).map(drop))
    }

    /// One machine has no copies, and loses unsynced writes in a power cut as Docker does.
    fn has_kept_visitors_writes(&self, visitors: Visitors) -> Check {
        let seen = visitors.finish();
        self.lab.note(&format!("  visitors: {seen}"));
        require(seen.missing.is_empty() || self.lab.machines.count() == 1, || {
            format!("the site has lost the confirmed numbers {:?}", seen.missing)
        })
    }

    /// Whether the first faulty machine's pod of `slow` was treated as its faults allow.
    fn was_gentle(&self, length: Duration) -> Check {
        let steps = self.lab.steps(self.faults[0].1);
        let has_logged = |step: &str| steps.contains(&(self.slow_run.clone(), step.to_owned()));
        let still_runs = steps.last().is_some_and(|(run, _)| *run == self.slow_run);
        let faults = self.on_first();
        let all_have = |property| faults.iter().all(|fault| fault.has(property));
        let is_spared = all_have(Property::Spares) && length < TOLERATED;
        for (is_promised, holds, otherwise) in [
            (is_spared, still_runs, "was restarted"),
            (
                all_have(Property::Graceful),
                has_logged("finished"),
                "was killed within its grace period",
            ),
            (
                all_have(Property::Hooked),
                has_logged("hook"),
                "was stopped without its preStop hook",
            ),
        ] {
            require(holds || !is_promised, || format!("the pod of `slow` {otherwise}"))?;
        }
        Ok(())
    }
}

/// Repeats a check until it passes, or has failed once after `limit`.
pub(super) fn within(limit: Duration, mut check: impl FnMut() -> Check) -> Check {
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
