//! How the version that a switch replaces does before the first write, and what taking a failed switch back must know. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_api::Key;
use skiff_node_contract::answer::{Check, Grade};
use skiff_objects::Pod;

use super::Switch;
use crate::release::basis::Basis;
use crate::release::machine::{Action, Facts};
use crate::release::target::{Role, Service};
use crate::release::view::{self, is_workload};
use crate::release::{Stored, find, order};

#[derive(Default)]
pub(super) struct Baseline {
    /// The UIDs of the changed services' pods.
    pub(super) pods: BTreeSet<String>,
    /// The answer of each replaced service whose route works. These routes are watched.
    pub(super) grades: BTreeMap<String, Grade>,
    /// The services that were asked for their answer.
    asked: BTreeSet<String>,
    /// The sites that keep running through a migration.
    survivors: Vec<Survivor>,
}

/// A site whose former version keeps running through a migration.
#[derive(Clone)]
pub(in crate::release) struct Survivor {
    pub(in crate::release) service: String,
    pub(in crate::release) ingress: Key,
    /// Its request, with its answer just before the migration.
    pub(in crate::release) check: Check,
}

/// How far a failed switch has come.
#[derive(Default)]
pub(in crate::release) struct Summary {
    /// The services whose new version has run.
    pub(in crate::release) started: BTreeSet<String>,
    /// The names of the pods that each service's new version has had.
    pub(in crate::release) pods: BTreeMap<String, BTreeSet<String>>,
    /// The services whose former version was stopped for a new one.
    pub(in crate::release) stopped: Vec<String>,
    /// Whether visitors have reached the new version, and still can at each of its host names. In a project without
    /// those, its published ports count.
    pub(in crate::release) serves_visitors: bool,
    /// What the services with a working route had answered before.
    pub(in crate::release) grades: BTreeMap<String, Grade>,
    /// The sites that only their former version has served.
    pub(in crate::release) survivors: Vec<Survivor>,
}

impl Switch {
    /// Tells the judge which services get new pods, orders them, and asks whether their routes work.
    pub(super) fn note_changes(&mut self, basis: &Basis, facts: &Facts) -> Vec<Action> {
        let target = Arc::clone(&self.target);
        for service in &target.services {
            let is_left = !service.is_scheduled()
                && service.workload().is_some_and(|wanted| basis.is_left(&wanted.key));
            if service.role == Role::Lasting && (is_left || service.starts_pods(&self.live)) {
                self.note_change(service, facts);
            }
        }
        let names = target.services.iter().map(|service| service.name.clone());
        self.pending =
            names.zip(order::dependencies(&target.services, &self.judge.replaced)).collect();
        let routes = target.services.iter().filter_map(|service| self.judged_route(service));
        routes.cloned().map(Action::ReadProblems).collect()
    }

    fn note_change(&mut self, service: &Service, facts: &Facts) {
        let name = &service.name;
        self.judge.changed.insert(name.clone(), service.template().program());
        let pods = facts.observed.all_pods(name);
        self.baseline.pods.extend(pods.map(|pod| pod.metadata().uid().to_owned()));
        let is_running = |(key, object): &Stored| {
            is_workload(key) && *key.name == **name && !Pod::of(object).has_ended()
        };
        let is_successor = self.predecessor_grade(name).is_some();
        if !is_successor && !self.live.iter().any(is_running) {
            return;
        }
        self.judge.replaced.insert(name.clone());
        if facts.observed.is_unstable(name, facts.now) {
            self.judge.unstable.insert(name.clone());
        }
        if (is_successor || self.judged_route(service).is_some()) && !service.starts_first() {
            self.judge.stopped_sites.insert(name.clone());
        }
    }

    /// The stored Ingress of a service that is replaced, if its answers can fail the release.
    fn judged_route<'a>(&self, service: &'a Service) -> Option<&'a Key> {
        let key = &service.ingress()?.key;
        let is_judged = self.options.checks_answers && self.judge.replaced.contains(&service.name);
        (is_judged && find(&self.live, key).is_some()).then_some(key)
    }

    /// Notes what each working site has answered at its own release, and asks those for which that is not enough.
    pub(super) fn ask_former(&mut self, facts: &Facts) -> Vec<Action> {
        let target = Arc::clone(&self.target);
        let migrates = target.migrates(&self.live);
        let mut actions = self.ask_sites();
        for service in &target.services {
            if self.judged_route(service).is_none_or(|key| facts.route_problem(key).is_some()) {
                continue;
            }
            let recorded = recorded_answer(service, facts);
            self.baseline.grades.insert(service.name.clone(), recorded.unwrap_or_default());
            let must_ask = if service.starts_first() {
                // A new pod's node asks the former version itself, but by then a migration or another service may have broken it.
                let is_alone = self.judge.changed.keys().all(|name| *name == service.name);
                (migrates || !is_alone) && recorded != Some(Grade::NoAnswer)
            } else {
                // Its pods have started without a check, as after a failover.
                recorded.is_none()
            };
            if must_ask && let Some(check) = service.first_answer(&self.live, Grade::NoAnswer) {
                self.baseline.asked.insert(service.name.clone());
                actions.push(Action::Ask { service: service.name.clone(), check });
            }
        }
        actions
    }

    /// Decides how well each changed service's new pods must answer.
    pub(super) fn choose_checks(&mut self, facts: &Facts) {
        let target = Arc::clone(&self.target);
        for service in &target.services {
            let own = self.former_answer(service, facts);
            let former = self.predecessor_grade(&service.name).unwrap_or(own);
            if self.options.checks_answers
                && self.judge.changed.contains_key(&service.name)
                && let Some(check) = service.first_answer(&self.live, former)
            {
                self.checks.entry(service.name.clone()).or_insert(check);
            }
        }
    }

    /// The answer that a service's new pods must reach, besides that of the pods that still run then.
    fn former_answer(&mut self, service: &Service, facts: &Facts) -> Grade {
        let name = &service.name;
        let recorded = self.baseline.grades.get(name).copied().unwrap_or_default();
        let current = facts.grade(name);
        match (service.starts_first(), self.baseline.asked.contains(name)) {
            (false, false) => recorded,
            (true, false) => Grade::NoAnswer,
            (false, true) => {
                self.baseline.grades.insert(name.clone(), current);
                current
            }
            (true, true) => {
                let check = service.first_answer(&self.live, current);
                if let Some((ingress, check)) = service.ingress().zip(check)
                    && self.target.migrates(&self.live)
                {
                    let ingress = ingress.key.clone();
                    self.baseline.survivors.push(Survivor {
                        service: name.clone(),
                        ingress,
                        check,
                    });
                }
                match (recorded, current) {
                    (Grade::NoAnswer, only) | (only, Grade::NoAnswer) => only,
                    _ => recorded.min(current),
                }
            }
        }
    }

    pub(in crate::release) fn summary(&self, facts: &Facts) -> Summary {
        let name = |service: &Service| service.name.clone();
        let was_stopped = |service: &&Service| {
            self.judge.replaced.contains(&service.name) && !service.starts_first()
        };
        let has_started = |service: &&Service| facts.observed.see(service).has_started;
        let mut survivors = self.baseline.survivors.clone();
        // The errors of a new version that has served would be taken for the former one's.
        survivors.retain(|site| !self.judge.has_served(&site.service));
        Summary {
            started: self.written().filter(has_started).map(name).collect(),
            pods: self.new_pods.clone(),
            stopped: self.written().filter(was_stopped).map(name).collect(),
            serves_visitors: self.serves_visitors(facts),
            grades: self.baseline.grades.clone(),
            survivors,
        }
    }

    fn serves_visitors(&self, facts: &Facts) -> bool {
        let services = &self.target.services;
        let has_host_names = services.iter().any(|service| service.ingress().is_some());
        let is_public = |service: &&Service| {
            if has_host_names { service.ingress().is_some() } else { service.publishes_a_port() }
        };
        let changed: Vec<_> = services
            .iter()
            .filter(is_public)
            .filter(|service| self.judge.changed.contains_key(&service.name))
            .collect();
        let serves = |service: &&Service| {
            self.judge.has_served(&service.name) && facts.observed.see(service).is_serving
        };
        !changed.is_empty() && changed.iter().all(serves)
    }
}

/// The best answer with which a running pod of a service has passed its own release.
fn recorded_answer(service: &Service, facts: &Facts) -> Option<Grade> {
    facts
        .observed
        .all_pods(&service.name)
        .filter_map(view::answer)
        .filter(|answer| answer.has_passed && answer.grade != Grade::HealthCheck)
        .map(|answer| answer.grade)
        .max()
}
