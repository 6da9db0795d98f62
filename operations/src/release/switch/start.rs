//! The writes of a switch. Pure.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::{Kind, Millis};
use skiff_engine::policy::volume::SELECTED_NODE;
use skiff_node_contract::answer::Check;
use skiff_objects::{AnyObject as _, Pod};
use skiff_records::release::{Migration, Step};

use super::Switch;
use crate::objects::write::{Desired, Form};
use crate::release::ledger::Ledger;
use crate::release::machine::{Action, Facts};
use crate::release::target::{Role, Service};
use crate::release::{Stored, dependencies, view};

/// How long to wait for a new claim to be bound. After that, its pods report what is wrong.
const BINDING_WAIT: Duration = Duration::from_secs(30);

impl Switch {
    /// Removes the services that leave, and writes what the others need.
    pub(super) fn write_shared(&self, now: Millis) -> Vec<Action> {
        let is_leaving = |stored: &Stored| {
            self.target.leaving.contains(&stored.0) && !self.awaits_successor(stored)
        };
        let mut actions: Vec<_> = dependencies::deletion_order(&self.live, is_leaving)
            .into_iter()
            .map(|group| self.delete(group, now))
            .collect();
        actions.extend(self.target.shared.iter().cloned().map(Action::Write));
        // Until a new claim has its volume on the chosen node, a pod could take one elsewhere.
        let timeout = self.time_left(now).min(BINDING_WAIT);
        for wanted in &self.target.shared {
            if wanted.value.metadata().annotations().has(SELECTED_NODE) {
                actions.push(Action::AwaitBinding { claim: wanted.key.clone(), timeout });
            }
        }
        actions
    }

    pub(super) fn delete(&self, objects: Vec<&Stored>, now: Millis) -> Action {
        let objects = objects.into_iter().cloned().collect();
        Action::Delete { objects, timeout: self.time_left(now) }
    }

    /// Writes one service.
    pub(super) fn start(&mut self, name: &str, ledger: &mut Ledger, facts: &Facts) -> Vec<Action> {
        let target = Arc::clone(&self.target);
        let Some(service) = target.service(name) else {
            return Vec::new();
        };
        self.pending.remove(name);
        let displaced = self
            .live
            .iter()
            .filter(|stored| service.displaces(stored) && !target.leaving.contains(&stored.0));
        let deletion = self.delete(displaced.collect(), facts.now);
        let mut actions = Vec::new();
        if service.role == Role::Lasting {
            if self.judge.changed.contains_key(name) {
                actions.extend(ledger.reach(Step::Switch));
            }
            if !service.starts_first() {
                actions.extend(self.retire_sites(|successor| successor == name, facts));
            }
            actions.push(deletion);
        } else {
            // An earlier pod of this name goes first, so that its end is never taken for this migration's.
            actions.push(deletion);
            if service.starts_pods(&self.live) {
                ledger.release.step = Step::Migrate;
                let migration = Migration { name: name.to_owned(), ..Migration::default() };
                ledger.release.migrations.push(migration);
                actions.push(ledger.save());
            }
        }
        if self.judge.replaced.contains(name) && service.drops_a_host(&self.live) {
            self.rerouted.insert(name.to_owned());
        }
        actions.extend(self.write(service));
        if let Some(patch) = service.start_patch(&self.live) {
            actions.push(Action::Patch(ledger.key(Kind::Deployment, name), patch));
        }
        actions.extend(self.run_again(service, facts));
        actions.extend(replace_held_pods(name, self.checks.get(name), facts));
        actions
    }

    fn write(&self, service: &Service) -> Vec<Action> {
        let mut actions = Vec::new();
        for wanted in &service.objects {
            let mut wanted = Desired { first_answer: None, ..wanted.clone() };
            if wanted.key.kind == Kind::Deployment {
                wanted.first_answer =
                    self.checks.get(&service.name).map(|check| json!(check).to_string());
            }
            if wanted.key.kind != Kind::Ingress || !self.rerouted.contains(&service.name) {
                actions.push(Action::Write(wanted));
            }
        }
        actions
    }

    /// Replaces the pods of a Deployment that have succeeded, because `up` starts a service that has exited.
    fn run_again(&self, service: &Service, facts: &Facts) -> Vec<Action> {
        let is_from_file = service.workload().is_some_and(|wanted| {
            wanted.key.kind == Kind::Deployment && wanted.form == Form::Generated
        });
        if !is_from_file || service.starts_pods(&self.live) {
            return Vec::new();
        }
        facts.observed.succeeded_pods(&service.name).map(replace).collect()
    }

    /// Writes the Ingresses that were held back, so that a bad version does not cost the site its former host name.
    pub(super) fn reroute(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        for service in &self.target.services {
            if self.is_ready(&service.name) && self.rerouted.remove(&service.name) {
                actions.extend(service.ingresses().cloned().map(Action::Write));
            }
        }
        actions
    }

    /// Takes the checks off the Deployments that have been given one.
    pub(in crate::release) fn remove_checks(&self, ledger: &Ledger) -> Vec<Action> {
        let patch = json!({"metadata": {"annotations": {FIRST_ANSWER: null}}});
        self.written()
            .filter(|service| self.checks.contains_key(&service.name))
            .map(|service| {
                Action::Patch(ledger.key(Kind::Deployment, &service.name), patch.clone())
            })
            .collect()
    }

    /// Lets the pods that the checks hold back start again without one.
    pub(in crate::release) fn free_held_pods(&self, facts: &Facts) -> Vec<Action> {
        self.checks.keys().flat_map(|service| replace_held_pods(service, None, facts)).collect()
    }
}

/// Replaces the pods of this same version that an earlier attempt holds back with another check.
fn replace_held_pods(service: &str, check: Option<&Check>, facts: &Facts) -> Vec<Action> {
    let is_held = |pod: &&Pod| {
        let own: Option<Check> =
            serde_json::from_str(pod.metadata().annotations().text(FIRST_ANSWER)).ok();
        view::answer(pod).is_some_and(|answer| !answer.has_passed) && own.as_ref() != check
    };
    facts.observed.pods(service).into_iter().filter(is_held).map(replace).collect()
}

fn replace(pod: &Pod) -> Action {
    Action::DeletePod(pod.metadata().name().to_owned())
}
