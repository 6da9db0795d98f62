//! The release campaign: a developer takes steps with the example `manifests/django`, some of them during a fault,
//! while a visitor places orders. This file runs and observes the steps, and the model judges them.

mod facts;
mod model;
mod steps;
mod visitor;
mod workstation;

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use self::facts::{Ending, Namespace, Observation, Process, Report, Role};
use self::model::{Intent, Model};
pub(super) use self::steps::Turn;
use self::steps::{Change, Disturbance, STEPS, Step};
use self::visitor::Visitor;
use self::workstation::{Finished, Workstation};
use super::faults::Fault;
use super::lab::{Lab, OUTSIDE};
use super::{Invariant, Options, Violation, plant};
use crate::cluster::{items, text};
use crate::stand_ins::HOST_NAME;
use crate::wait;

/// The time after a step within which everything is as the model says.
const LIMIT: Duration = Duration::from_secs(60);
/// The same after a fault, of which `status` may speak for five minutes.
const LIMIT_AFTER_FAULT: Duration = Duration::from_secs(330);
const POLL: Duration = Duration::from_secs(1);
/// Requests in each observation. The gateway spreads them over both pods of `web`.
const ANSWERS: usize = 4;

struct Campaign<'a> {
    lab: &'a mut Lab,
    workstation: Workstation,
    visitor: Visitor,
    model: Model,
    /// The processes that earlier steps have started.
    started: BTreeSet<Process>,
    /// The machine with the project's volumes.
    primary: usize,
    /// The orders from before the last destructive migration.
    deleted_orders: BTreeSet<String>,
}

/// The names of the steps, one on each line.
pub(super) fn table() -> String {
    STEPS.iter().map(|(name, _)| format!("{name}\n")).collect()
}

/// Returns the number of steps, without those that only prepare another.
pub(super) fn campaign(lab: &mut Lab, options: &Options) -> Result<usize, Violation> {
    let namespace = lab.hosts().namespace_file(OUTSIDE);
    let gateway = SocketAddr::new(lab.virtual_ip().parse().expect("an address"), 80);
    let mut campaign = Campaign {
        workstation: Workstation::start(lab),
        visitor: Visitor::start(&namespace, gateway),
        model: Model::new(),
        started: BTreeSet::new(),
        primary: 0,
        deleted_orders: BTreeSet::new(),
        lab,
    };
    campaign.lab.note("the images are loaded");
    campaign.run(options)
}

impl Campaign<'_> {
    fn run(&mut self, options: &Options) -> Result<usize, Violation> {
        self.lab.note("the first release");
        self.take(Step::Release(Change::Good), None)?;
        self.primary = self.machine_of_database();
        let mut taken = Vec::new();
        for turn in self.turns(options) {
            taken.push(turn.to_string());
            self.take_turn(taken.len(), &turn).inspect_err(|_| {
                let replay = format!("to repeat it: --releases --step {}", taken.join(","));
                self.lab.note(&replay);
            })?;
        }
        Ok(taken.len())
    }

    /// Plants the bug, if there is one, and lists the steps that this Skiff can take.
    fn turns(&self, options: &Options) -> Vec<Turn> {
        let mut named: Vec<_> = options.steps.iter().map(String::as_str).collect();
        if let Some(bug) = options.plant.and_then(plant::in_releases) {
            self.workstation.wrap_skiff(&bug.script);
            named.extend(bug.steps);
        }
        let mut turns: Vec<Turn> = if named.is_empty() {
            steps::random(options.seed).take(options.step_count).collect()
        } else {
            named.iter().map(|text| text.parse().expect("a step")).collect::<Vec<_>>()
        };
        for turn in &mut turns {
            turn.disturbance.take_if(|_| options.is_without_faults);
        }
        turns
    }

    fn machine_of_database(&self) -> usize {
        let pods = self.lab.query("get pods -n production -l app=db");
        let node = text(&pods.expect("the database's pod")["items"][0]["spec"]["nodeName"]);
        node[1..].parse().expect("a machine")
    }

    fn take_turn(&mut self, number: usize, turn: &Turn) -> Result<(), Violation> {
        while let Some(step) = self.model.preparation(turn.step) {
            self.lab.note(&format!("before step {number}: {step}"));
            self.take(step, None)?;
        }
        self.lab.note(&format!("step {number}: {turn}"));
        self.take(turn.step, turn.disturbance.as_ref())?;
        if let Some(again @ Step::DataBack(_)) = self.model.preparation(Step::Up) {
            self.lab.note(&format!("step {number} again"));
            self.take(again, None)?;
        }
        Ok(())
    }

    fn take(&mut self, step: Step, disturbance: Option<&Disturbance>) -> Result<(), Violation> {
        if step.change() == Change::DestructiveMigration {
            self.deleted_orders = self.visitor.orders();
        }
        let intent = self.model.begin(step);
        let commands = self.workstation.prepare(&intent);
        let finished = match disturbance {
            Some(disturbance) => self.run_disturbed(step, &commands, disturbance),
            None => self.workstation.run(step, &commands),
        };
        let report = Report::new(step.change(), &finished, disturbance.is_some());
        for (ending, (_, output)) in report.endings.iter().zip(&finished) {
            let last = output.lines().last().unwrap_or_default();
            self.lab.note(&format!("  {ending:?}: {last:.160}"));
        }
        self.settle(&intent, &report)
    }

    fn run_disturbed(
        &mut self,
        step: Step,
        commands: &[(&str, String)],
        disturbance: &Disturbance,
    ) -> Vec<Finished> {
        let Disturbance { delay, plan } = disturbance;
        let placed = plan.faults.iter().map(|(fault, target)| {
            (*fault, (self.primary + *target as usize) % self.lab.machines.count())
        });
        let faults: Vec<(&Fault, usize)> = placed.collect();
        let lab = &mut *self.lab;
        lab.spare_operator(&faults);
        if delay.is_zero() {
            lab.inject(&faults);
        }
        thread::scope(|scope| {
            let running = scope.spawn(|| self.workstation.run(step, commands));
            if !delay.is_zero() {
                wait::pause(*delay);
                lab.inject(&faults);
            }
            let began = Instant::now();
            let is_over = || match plan.length {
                Some(length) => began.elapsed() > length,
                None => running.is_finished(),
            };
            while !is_over() {
                lab.repeat(&faults);
                wait::pause(POLL);
            }
            lab.lift(&faults);
            running.join().expect("the commands end")
        })
    }

    /// Observes until the model accepts what it sees, or the time is up.
    fn settle(&mut self, intent: &Intent, report: &Report) -> Result<(), Violation> {
        let began = Instant::now();
        let limit = if report.had_fault { LIMIT_AFTER_FAULT } else { LIMIT };
        // The command has waited for its result, so not even the first answer after it may be a wrong one.
        let is_prompt = intent.step != Step::Undo
            && !report.had_fault
            && !report.endings.contains(&Ending::Killed);
        let mut seen = Observation::default();
        let mut last = String::new();
        self.model = loop {
            let is_last = began.elapsed() > limit;
            seen.answers.retain(|_| is_prompt);
            let observed = Invariant::Heals.check(self.observe(intent.step, &mut seen));
            match observed.and_then(|()| self.model.judge(intent, report, &seen)) {
                Ok(next) => break self.accept(next, &seen),
                Err(violation) if is_last || !violation.invariant.can_recover() => {
                    return Err(violation);
                }
                Err(violation) => last = violation.evidence,
            }
            wait::pause(POLL);
        };
        let failed = seen.visits.iter().filter(|visit| visit.is_err()).count();
        self.lab.note(&format!(
            "  holds after {:.0?}; {failed} of {} requests failed  {last:.160}",
            began.elapsed(),
            seen.visits.len()
        ));
        Ok(())
    }

    fn accept(&mut self, next: Model, seen: &Observation) -> Model {
        self.started.extend(&seen.starts);
        if self.model.may_lose_orders() {
            self.visitor.forget_orders();
        }
        next
    }

    /// Adds to the answers and the visits of an observation, and renews the rest.
    fn observe(&self, step: Step, seen: &mut Observation) -> Result<(), String> {
        let visitor = &self.visitor;
        seen.record = self.workstation.record()?;
        seen.status = self.workstation.query("status")?;
        seen.answers.extend((0..ANSWERS).map(|_| visitor.ask(HOST_NAME)));
        seen.lost_orders = visitor.lost_orders();
        if matches!(step, Step::DataBack(_)) {
            seen.unrestored_orders = visitor.missing(&self.deleted_orders);
        }
        seen.has_receipt = visitor.gets_receipt();
        if step == Step::IntoClone {
            seen.clone = Some(visitor.ask(&format!("staging.clone.{HOST_NAME}")));
        }
        if step == Step::ForgottenNamespace {
            let line = "get deployments,pods,pvc,ingresses -n default";
            let all: Value = self.workstation.query(line)?;
            let names = items(&all).map(|object| text(&object["metadata"]["name"]));
            seen.strays = names.collect();
        }
        let all = self.processes();
        let is_worker = |process: &&Process| {
            process.role == Role::Worker && process.namespace == Namespace::Production
        };
        seen.worker = all.iter().rfind(is_worker).map(|process| process.program);
        seen.starts = all.difference(&self.started).copied().collect();
        seen.visits.extend(visitor.take_visits());
        Ok(())
    }

    /// The processes that have logged their start to any volume of uploads. A clone's log begins as a copy.
    fn processes(&self) -> BTreeSet<Process> {
        let volumes = self.lab.numbers().flat_map(|number| self.lab.volumes(number));
        let logs = volumes.filter_map(|volume| fs::read(volume.join("starts")).ok());
        let parse = |log: Vec<u8>| {
            let lines = log.split(|byte| *byte == b'\n');
            lines
                .filter_map(|line| serde_json::from_slice::<Process>(line).ok())
                .collect::<Vec<_>>()
        };
        logs.flat_map(parse).collect()
    }
}

impl Drop for Campaign<'_> {
    fn drop(&mut self) {
        self.lab.keep("commands.txt", &self.workstation.transcript);
    }
}
