//! Watches the cluster while a round's faults last, and checks the invariants that hold meanwhile.

use std::time::{Duration, Instant};

use super::Invariant::{Closed, Heals, Honest};
use super::Violation;
use super::checks::{Check, require};
use super::claims::IDLE;
use super::faults::Property;
use super::lab::SETUP_MAX;
use super::naming::{TARGETS, Truth, WITHOUT_LEADER};
use super::risks::Forecast;
use super::round::{LIMIT, POLL, Round, within};
use super::schedule::{Plan, draw};
use super::visits::{Stopwatch, Visits};
use crate::{given, wait};

/// The time for a fault to take effect.
const SETTLE: Duration = Duration::from_secs(10);
/// How long a flapping fault lasts, and then stays away. Neither reaches a limit by itself.
const FLAP: (Duration, Duration) = (Duration::from_secs(40), Duration::from_secs(15));
/// The time from when an alert is due until it has arrived. The leader scans every few seconds, and may change.
const DELIVERY_MAX: Duration = Duration::from_secs(30);
/// The time until a lost copy of the volume is replaced: the delay of five minutes, and the rebuild.
const REBUILD_MAX: Duration = Duration::from_secs(380);
/// The names in `tasks.sh`.
const TASKS: [&str; 6] = ["restart", "scale", "inspect", "namespace", "restore", "image"];

/// What has happened while the faults last.
pub(super) struct Course {
    began: Instant,
    truth: Truth,
    visits: Visits,
    is_flapping: bool,
    is_named: bool,
    /// The time for which a leader has named a fault.
    known: Stopwatch,
    has_had_two_copies: bool,
    task: Option<&'static str>,
    /// Only for a power cut that leaves a quorum.
    forecast: Option<Forecast>,
}

impl Course {
    /// Call it before the faults are injected.
    pub(super) fn new(round: &Round<'_>, plan: &Plan, number: usize) -> Self {
        let lab = &*round.lab;
        let is_spared = |number: &usize| round.faults.iter().all(|(_, at)| at != number);
        let has_task = round.must_serve() && round.any_has(Property::Lasting) && !plan.is_flapping;
        let task = draw(lab.seed, "task", number, u16::MAX);
        let is_forecast =
            has_task && round.faults.iter().all(|(fault, _)| fault.name == "power-cut");
        let read = || Forecast::read(lab, round.faults[0].1);
        Self {
            forecast: is_forecast.then(|| wait::until("the risks", SETUP_MAX, read)),
            began: Instant::now(),
            truth: Truth::of(lab, &round.faults),
            visits: Visits::new(lab, lab.numbers().filter(is_spared)),
            is_flapping: plan.is_flapping,
            is_named: false,
            known: Stopwatch::new(),
            has_had_two_copies: false,
            task: has_task.then_some(TASKS[usize::from(task) % TASKS.len()]),
        }
    }
}

impl Round<'_> {
    /// Returns when the faults have been lifted.
    pub(super) fn watch(
        &mut self,
        mut course: Course,
        length: Option<Duration>,
    ) -> Result<(), Violation> {
        course.began = Instant::now();
        let mut is_present = true;
        let mut changed = course.began;
        loop {
            let is_settled = self.observe(&mut course)? && course.began.elapsed() > SETTLE;
            if let Some(forecast) = course.forecast.take_if(|_| is_settled) {
                course.known.record(false);
                Honest.check(within(LIMIT, || forecast.has_come_true(self.lab)))?;
                self.lab.note(&format!("  as --risks has said: {}", forecast.summary()));
            }
            if let Some(task) = course.task.take_if(|_| is_settled) {
                course.known.record(false);
                Heals.check(self.does(task))?;
            }
            if length.map_or(is_settled, |length| course.began.elapsed() > length) {
                break;
            }
            let phase = if is_present { FLAP.0 } else { FLAP.1 };
            if course.is_flapping && changed.elapsed() > phase {
                // Nobody asks `status` while a machine boots.
                course.known.record(false);
                if is_present {
                    self.lab.lift(&self.faults)
                } else {
                    self.lab.inject_again(&self.faults)
                }
                (is_present, changed) = (!is_present, Instant::now());
            }
            if is_present {
                self.lab.repeat(&self.faults);
            }
            wait::pause(POLL);
        }
        self.lab.note(&format!("  {}", course.visits.summary()));
        if is_present {
            self.lab.lift(&self.faults);
        }
        Ok(())
    }

    /// Checks the invariants once. Returns whether the cluster has done all that the faults require of it.
    fn observe(&self, course: &mut Course) -> Result<bool, Violation> {
        let serves = course.visits.sample(self.lab, self.load);
        course.forecast.iter_mut().for_each(|forecast| forecast.sample(self.lab));
        let is_outage = course.visits.failing.sum() > LIMIT;
        let is_told = self.is_told(course, is_outage && serves.is_err())?;
        // Whoever flushes the firewall opens the machine, until the agent has restored its rules.
        let is_closed = || self.lab.is_closed(self.inside);
        Closed.check(if self.any_has(Property::Flushes) {
            within(LIMIT, is_closed)
        } else {
            is_closed()
        })?;
        if self.must_serve() && is_outage {
            let evidence = |why| format!("no failover: {why}; {}", course.visits.summary());
            Heals.check(serves.clone().map_err(evidence))?;
        }
        let reacted = self.has_evicted().and_then(|()| self.has_rebuilt());
        if course.began.elapsed() > LIMIT && !course.is_flapping {
            Heals.check(reacted.clone())?;
            Heals.check(self.regains_copies(course))?;
        }
        let is_explained = is_told || (serves.is_ok() && !self.any_has(Property::Lasting));
        Ok(is_explained && reacted.is_ok() && (serves.is_ok() || !self.must_serve()))
    }

    /// Checks `status` and the alerts. Returns whether both have said what they can.
    fn is_told(&self, course: &mut Course, is_outage: bool) -> Result<bool, Violation> {
        let lab = &*self.lab;
        if !lab.machines.is_on(lab.operator) {
            // Nobody is left to ask.
            course.is_named = true;
            return Ok(true);
        }
        let age = course.began.elapsed();
        let cause = course.truth.cause(lab);
        if let (Ok(cause), false) = (&cause, course.is_named) {
            course.is_named = true;
            lab.note(&format!("  status names {cause} after {age:.0?}"));
        }
        let is_due = is_outage || (self.any_has(Property::Lasting) && age > LIMIT);
        if is_due && cause.is_err() && !(course.is_flapping && course.is_named) {
            // An election may fail one request.
            Honest.check(within(SETTLE, || course.truth.cause(lab).map(drop)))?;
        }
        let is_known = cause.is_ok_and(|cause| !WITHOUT_LEADER.contains(&&*cause));
        course.known.record(is_known);
        let mut is_alerted = false;
        for (target, delay) in TARGETS {
            let has_arrived = course.truth.has_alerted(lab, target, course.began);
            let is_late = course.known.sum() > delay + DELIVERY_MAX;
            Honest.check(require(has_arrived || !is_late, || {
                format!("the alert target `{target}` was not told")
            }))?;
            is_alerted |= has_arrived;
        }
        Ok(course.is_named && (is_alerted || !is_known))
    }

    fn has_evicted(&self) -> Check {
        if !self.alone_has(Property::Evicts) {
            return Ok(());
        }
        let worker = self.lab.pod("worker", self.faults[0].1)?;
        require(worker["metadata"]["uid"] != self.worker["metadata"]["uid"], || {
            "the pod that causes the fault is not evicted".into()
        })
    }

    fn has_rebuilt(&self) -> Check {
        if !self.alone_has(Property::Claim(IDLE)) {
            return Ok(());
        }
        self.lab.has_rebuilt_idle_copy(self.faults[0].1)
    }

    /// Whether two healthy machines have given PostgreSQL its second copy back in time.
    fn regains_copies(&self, course: &mut Course) -> Check {
        if course.has_had_two_copies || !self.must_serve() {
            return Ok(());
        }
        let copies = self.lab.copies().map(drop);
        course.has_had_two_copies = copies.is_ok();
        if course.began.elapsed() > REBUILD_MAX { copies } else { Ok(()) }
    }

    /// Does daily work on the degraded cluster.
    fn does(&self, task: &str) -> Check {
        let lab = &*self.lab;
        let began = Instant::now();
        let script = format!("timeout 150 sh -x /soak/tasks.sh {task} {} >&2", given::BUSYBOX);
        lab.shell(lab.operator, &script).result()?;
        lab.note(&format!("  `{task}` works, in {:.0?}", began.elapsed()));
        Ok(())
    }
}
