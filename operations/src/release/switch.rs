//! The machine of the steps Migrate, Switch and Watch: writes each service when its dependencies are met, and follows
//! all of them until they are ready or one has failed. Pure.

mod baseline;
mod report;
mod sites;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::{Key, Millis};
use skiff_node_contract::answer::Check;
use skiff_objects::Pod;

pub(super) use self::baseline::Summary;
use super::Stored;
use super::judge::{Judge, Verdict};
use super::ledger::Ledger;
use super::machine::{Action, Facts, Machine, Next};
use super::releasing::Options;
use super::target::{Dependency, Service, Target, Until};
use crate::{Error, Fault, Progress};

/// A service after a good release.
#[derive(Debug)]
pub struct Running {
    /// Its Deployment, pod or CronJob.
    pub workload: Key,
    /// Its pods.
    pub pods: Vec<Pod>,
    /// Whether it is scaled to zero.
    pub is_stopped: bool,
}

impl Running {
    pub(super) fn report(&self) -> Progress {
        if self.is_stopped {
            Progress::Note(format!("{} has 0 replicas, so nothing runs.", self.workload.name))
        } else {
            Progress::Ready(self.workload.clone())
        }
    }
}

type Outcome = Result<Vec<Running>, Error>;

/// One pass from the stored objects to a target. Services are known by their names.
pub(super) struct Switch {
    target: Arc<Target>,
    options: Options,
    phase: Phase,
    began: Millis,
    /// The objects before the first write.
    live: Vec<Stored>,
    baseline: baseline::Baseline,
    /// The running sites that it keeps or removes.
    sites: BTreeMap<String, sites::Site>,
    /// The unchanged sites that did not work before it.
    broken_before: BTreeSet<String>,
    /// The first request for each service's new pods.
    checks: BTreeMap<String, Check>,
    /// The services that have not been written, with what they wait for.
    pending: BTreeMap<String, Vec<Dependency>>,
    /// The services whose Ingress is written only once they are ready.
    rerouted: BTreeSet<String>,
    judge: Judge,
    verdicts: BTreeMap<String, Verdict>,
    /// The names of the pods that each service's new version has had.
    new_pods: BTreeMap<String, BTreeSet<String>>,
    reports: report::Reports,
}

/// The first four run once. Then each round goes from `Observe` to `Decide`, and through one of the phases after it.
#[derive(Default)]
enum Phase {
    #[default]
    Start,
    NoteChanges,
    AskFormer,
    WriteShared,
    Observe,
    Judge,
    RecordMigrations(Vec<String>),
    Decide,
    StartServices(Vec<String>),
    Warn {
        asked: Vec<String>,
        awaited: String,
    },
    CheckRoutes,
    Fail(String, Fault),
    Done(Vec<Running>),
}

impl Machine for Switch {
    type Output = Outcome;

    fn next(
        &mut self,
        ledger: &mut Ledger,
        facts: &Facts,
        last: Result<(), Error>,
    ) -> Next<Outcome> {
        if let Err(error) = last {
            return Next::End(Err(error));
        }
        let (phase, actions) = match take(&mut self.phase) {
            Phase::Start => {
                self.began = facts.now;
                self.live.clone_from(&ledger.basis.live);
                self.sites = self.find_sites();
                if !self.options.checks_answers || ledger.release.left.is_empty() {
                    self.sites.retain(|_, site| site.successor.is_some());
                }
                (Phase::NoteChanges, vec![self.read_pods()])
            }
            Phase::NoteChanges => (Phase::AskFormer, self.note_changes(&ledger.basis, facts)),
            Phase::AskFormer => (Phase::WriteShared, self.ask_former(facts)),
            Phase::WriteShared => {
                self.note_sites(facts);
                self.choose_checks(facts);
                (Phase::Observe, self.write_shared(facts.now))
            }
            Phase::Observe => (Phase::Judge, vec![self.read_pods()]),
            Phase::Judge => self.judge_services(ledger, facts),
            Phase::RecordMigrations(names) => (Phase::Decide, self.record(ledger, facts, &names)),
            Phase::Decide => self.decide(ledger, facts),
            Phase::StartServices(mut names) => match names.pop() {
                Some(name) => (Phase::StartServices(names), self.start(&name, ledger, facts)),
                None => (Phase::Observe, Vec::new()),
            },
            Phase::Warn { asked, awaited } => (Phase::Observe, self.warn(&asked, awaited, facts)),
            Phase::CheckRoutes => self.check_routes(facts),
            Phase::Fail(service, fault) => {
                let cause = facts.cause.clone();
                return Next::End(Err(Error::Service { service, fault, cause }));
            }
            Phase::Done(running) => return Next::End(Ok(running)),
        };
        self.phase = phase;
        Next::Do(actions)
    }
}

impl Switch {
    pub(super) fn new(target: Arc<Target>, options: Options) -> Self {
        Self {
            pending: target
                .services
                .iter()
                .map(|service| (service.name.clone(), Vec::new()))
                .collect(),
            target,
            options,
            phase: Phase::Start,
            began: Millis(0),
            live: Vec::new(),
            baseline: baseline::Baseline::default(),
            sites: BTreeMap::new(),
            broken_before: BTreeSet::new(),
            checks: BTreeMap::new(),
            rerouted: BTreeSet::new(),
            judge: Judge::new(options.is_patient),
            verdicts: BTreeMap::new(),
            new_pods: BTreeMap::new(),
            reports: report::Reports::default(),
        }
    }

    /// Gives these services' new pods these checks, whatever the running version answers.
    pub(super) fn with_checks(self, checks: BTreeMap<String, Check>) -> Self {
        Self { checks, ..self }
    }

    fn read_pods(&self) -> Action {
        let written = self.target.services.iter().map(|service| &service.name);
        Action::ReadPods(written.chain(self.sites.keys()).cloned().collect())
    }

    fn time_left(&self, now: Millis) -> Duration {
        self.options.timeout.saturating_sub(now.since(self.began))
    }

    fn written(&self) -> impl Iterator<Item = &Service> {
        self.target.services.iter().filter(|service| !self.pending.contains_key(&service.name))
    }

    /// Judges each written service, and reads the output of the migrations that have just ended.
    fn judge_services(&mut self, ledger: &Ledger, facts: &Facts) -> (Phase, Vec<Action>) {
        let elapsed = facts.now.since(self.began);
        for service in &self.target.services {
            if !self.pending.contains_key(&service.name) {
                let verdict =
                    self.judge.judge(&service.name, &facts.observed.see(service), elapsed);
                self.verdicts.insert(service.name.clone(), verdict);
                let pods = facts.observed.pods(&service.name);
                let names = pods.iter().map(|pod| pod.metadata().name().to_owned());
                self.new_pods.entry(service.name.clone()).or_default().extend(names);
            }
        }
        let ended: Vec<_> = ledger
            .release
            .unfinished_migrations()
            .filter(|name| {
                matches!(self.verdicts.get(*name), Some(Verdict::Ready | Verdict::Failed(_)))
            })
            .map(str::to_owned)
            .collect();
        if ended.is_empty() {
            return (Phase::Decide, Vec::new());
        }
        let reads = ended.iter().cloned().map(Action::ReadOutput).collect();
        (Phase::RecordMigrations(ended), reads)
    }

    fn record(&self, ledger: &mut Ledger, facts: &Facts, migrations: &[String]) -> Vec<Action> {
        for name in migrations {
            let output = facts.outputs.get(name).map_or("", String::as_str);
            ledger.release.end_migration(name, self.is_ready(name), output);
        }
        vec![ledger.save()]
    }

    fn is_ready(&self, service: &str) -> bool {
        self.verdicts.get(service) == Some(&Verdict::Ready)
    }

    fn decide(&mut self, ledger: &mut Ledger, facts: &Facts) -> (Phase, Vec<Action>) {
        let rerouting = self.reroute();
        if !rerouting.is_empty() {
            return (Phase::Decide, rerouting);
        }
        let startable = self.startable(facts);
        if !startable.is_empty() {
            return (Phase::StartServices(startable), Vec::new());
        }
        let limit = self.options.timeout + self.reports.watched_for(facts.now);
        let is_late = facts.now.since(self.began) >= limit;
        // In a first release, a failure does not keep the services from starting that do not depend on it.
        let may_start_more = !self.pending.is_empty() && self.judge.replaced.is_empty() && !is_late;
        match (self.failure(), self.awaited()) {
            (Some((service, fault)), awaited) if awaited.is_none() || !may_start_more => {
                report::fail(service, fault)
            }
            (_, Some((service, why))) if is_late => {
                report::fail(service, Fault::Timeout(self.options.timeout, why))
            }
            (_, Some((_, why))) => self.ask_for_problems(why, facts),
            (_, None) if self.sites.values().any(|site| site.successor.is_some()) => {
                (Phase::Observe, self.retire_sites(|_| true, facts))
            }
            (_, None) => self.watch(ledger, facts),
        }
    }

    /// The pending services whose dependencies are met, last first. Nothing more starts once a release that can be
    /// taken back has failed.
    fn startable(&self, facts: &Facts) -> Vec<String> {
        if self.failure().is_some() && !self.judge.replaced.is_empty() {
            return Vec::new();
        }
        let has_started = |name: &str| {
            self.target.service(name).is_some_and(|service| facts.observed.see(service).has_started)
        };
        let is_met = |dependency: &Dependency| match self.verdicts.get(&dependency.name) {
            None => false,
            Some(_) if dependency.until == Until::Started && has_started(&dependency.name) => true,
            Some(Verdict::Ready) => true,
            Some(Verdict::Waiting(_)) => false,
            Some(Verdict::Failed(_)) => !dependency.is_required,
        };
        self.target
            .services
            .iter()
            .rev()
            .map(|service| service.name.clone())
            .filter(|name| self.pending.get(name).is_some_and(|after| after.iter().all(is_met)))
            .collect()
    }

    /// The first service that has failed.
    fn failure(&self) -> Option<(&Service, Fault)> {
        self.written().find_map(|service| match self.verdicts.get(&service.name)? {
            Verdict::Failed(fault) => Some((service, fault.clone())),
            Verdict::Ready | Verdict::Waiting(_) => None,
        })
    }

    /// The first service that is on its way.
    fn awaited(&self) -> Option<(&Service, String)> {
        self.written().find_map(|service| match self.verdicts.get(&service.name)? {
            Verdict::Waiting(why) => Some((service, why.clone())),
            Verdict::Ready | Verdict::Failed(_) => None,
        })
    }
}
