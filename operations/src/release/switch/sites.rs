//! The sites of a project that a switch does not replace under their name: those that it leaves unchanged, and those whose
//! host name goes to another service. A release answers for both. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::{Key, Kind};
use skiff_node_contract::answer::{Check, Grade};

use super::Switch;
use crate::objects::write::{Desired, Form};
use crate::release::machine::{Action, Facts};
use crate::release::target::{Role, Service};
use crate::release::view::{Route, service_of};
use crate::release::{Stored, find};

/// The pause between the removal of a route and that of its pods. Gateways acknowledge only endpoints, and
/// one that is busy may see the pods stop before it sees their route go.
const ROUTE_PAUSE: Duration = Duration::from_secs(1);

/// A running site.
pub(super) struct Site {
    pub(super) ingress: Key,
    /// Its request, with its answer before the release. `None` if it has turned that off.
    pub(super) check: Option<Check>,
    /// The service that takes its host name over.
    pub(super) successor: Option<String>,
}

impl Site {
    fn former_grade(&self) -> Grade {
        self.check.as_ref().map_or(Grade::NoAnswer, |check| check.former)
    }
}

impl Switch {
    /// The stored sites whose host name stays, and whose pods the target keeps or removes.
    pub(super) fn find_sites(&self) -> BTreeMap<String, Site> {
        let mut sites = BTreeMap::new();
        for (key, ingress) in self.live.iter().filter(|(key, _)| key.kind == Kind::Ingress) {
            let name = key.name.to_string();
            let hosts = Route::of(ingress).hosts;
            let has_host = |service: &&Service| {
                let wanted = service.ingress().map(|wanted| Route::of(&wanted.value).hosts);
                wanted.unwrap_or_default().iter().any(|host| hosts.contains(host))
            };
            let successor = self.target.services.iter().find(has_host).map(|service| &service.name);
            let is_leaving = self.target.leaving.contains(key);
            let is_wanted = match self.target.service(&name) {
                Some(own) => has_host(&own) && !own.starts_pods(&self.live),
                None => !is_leaving || successor.is_some(),
            };
            let workload = Key { kind: Kind::Deployment, ..key.clone() };
            if is_wanted && find(&self.live, &workload).is_some() {
                let objects = vec![Desired::new(key.clone(), ingress.clone(), Form::Copy)];
                let stored = Service { name, objects, after: Vec::new(), role: Role::Lasting };
                let site = Site {
                    ingress: key.clone(),
                    check: stored.first_answer(&self.live, Grade::NoAnswer),
                    successor: if is_leaving { successor.cloned() } else { None },
                };
                sites.insert(stored.name, site);
            }
        }
        sites
    }

    /// Asks how each site does.
    pub(super) fn ask_sites(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for (name, site) in &self.sites {
            actions.push(Action::ReadProblems(site.ingress.clone()));
            let ask = |check| Action::Ask { service: name.clone(), check };
            actions.extend(site.check.clone().map(ask));
        }
        actions
    }

    /// Notes their answers before the first write. One that does not work now cannot fail the release.
    pub(super) fn note_sites(&mut self, facts: &Facts) {
        self.sites.retain(|name, site| {
            site.check = match (site.check.take(), facts.grade(name)) {
                (None, _) | (_, Grade::NoAnswer) => None,
                (Some(check), former) => Some(Check { former, ..check }),
            };
            let is_failing = facts.route_problem(&site.ingress).is_some();
            if is_failing || site.check.is_some() && site.former_grade() < Grade::NoPage {
                self.broken_before.insert(name.clone());
            }
            site.successor.is_some() || !is_failing
        });
    }

    /// The first site that has worked before the release, and fails now.
    pub(super) fn broken_site(&self, facts: &Facts) -> Option<(&String, &Site)> {
        self.sites.iter().find(|(name, site)| {
            facts.route_problem(&site.ingress).is_some()
                || site.check.is_some() && !facts.grade(name).may_replace(site.former_grade())
        })
    }

    /// The answer of the site whose host name a service takes over.
    pub(super) fn predecessor_grade(&self, service: &str) -> Option<Grade> {
        let site = self.sites.values().find(|site| site.successor.as_deref() == Some(service))?;
        Some(site.former_grade())
    }

    /// Whether an object leaves only when the successor of its site starts, or is ready.
    pub(super) fn awaits_successor(&self, (_, object): &Stored) -> bool {
        let site = service_of(object).and_then(|name| self.sites.get(&name));
        site.is_some_and(|site| site.successor.is_some())
    }

    /// Removes the sites whose successor `is_due`. Their routes go first, so that no visitor reaches a pod that stops.
    pub(super) fn retire_sites(
        &mut self,
        is_due: impl Fn(&str) -> bool,
        facts: &Facts,
    ) -> Vec<Action> {
        let is_retired = |site: &Site| site.successor.as_deref().is_some_and(&is_due);
        let (routes, rest): (Vec<_>, Vec<_>) = self
            .live
            .iter()
            .filter(|(key, object)| {
                let site = service_of(object).and_then(|name| self.sites.get(&name));
                self.target.leaving.contains(key) && site.is_some_and(is_retired)
            })
            .partition(|(key, _)| key.kind == Kind::Ingress);
        let mut actions = Vec::new();
        if !routes.is_empty() {
            actions.push(self.delete(routes, facts.now));
            actions.push(Action::Sleep(ROUTE_PAUSE));
        }
        if !rest.is_empty() {
            actions.push(self.delete(rest, facts.now));
        }
        self.sites.retain(|_, site| !is_retired(site));
        actions
    }
}
