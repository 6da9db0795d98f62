//! Watches the routes of a switch, and says what was seen: problems on the way, the answers, and a failure's cause. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use skiff_api::json::annotation;
use skiff_api::{Key, Kind, Millis};
use skiff_node_contract::answer::Grade;
use skiff_objects::Pod;
use skiff_records::release::Step;

use super::{Phase, Running, Switch};
use crate::objects::blocking;
use crate::objects::merge::LAST_APPLIED;
use crate::objects::write::Desired;
use crate::release::judge::Verdict;
use crate::release::ledger::Ledger;
use crate::release::machine::{Action, Facts};
use crate::release::target::Service;
use crate::release::view::{self, Template};
use crate::{Fault, Progress};

/// How long a route must fail. The gateways report every two seconds, so a shorter failure may be the old version's.
const ROUTE_FAILURE_MIN: Duration = Duration::from_secs(5);

/// The same for a site that was not changed. It may need a while to reconnect to what was.
const SITE_FAILURE_MIN: Duration = Duration::from_secs(15);

/// When the leader is asked next.
#[derive(Default)]
pub(super) struct Reports {
    problems_due: BTreeMap<String, Millis>,
    /// The services whose last diagnosis had a problem.
    suspects: BTreeSet<String>,
    /// The services that have had their warning.
    warned: BTreeSet<String>,
    routes_due: Millis,
    watching_since: Option<Millis>,
    failing_since: Option<Millis>,
}

impl Reports {
    pub(super) fn watched_for(&self, now: Millis) -> Duration {
        self.watching_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

/// Ends the switch, after showing what the failed service's pods have to say.
pub(super) fn fail(service: &Service, fault: Fault) -> (Phase, Vec<Action>) {
    let subject = match fault {
        Fault::RouteFailing | Fault::Broken => service.ingress(),
        // The diagnosis knows no more than the fault says.
        Fault::BadAnswer(_) | Fault::PageGone(_) | Fault::Restarted | Fault::Replaced => None,
        Fault::Reported(_) | Fault::KeepsExiting | Fault::Timeout(..) => service.workload(),
    };
    let diagnosis = Action::Diagnose {
        service: service.name.clone(),
        subject: subject.map(|wanted| wanted.key.clone()),
        // An old pod can delay a release, but is never why the new version exits.
        is_about_new_pods: fault == Fault::KeepsExiting,
    };
    (Phase::Fail(service.name.clone(), fault), vec![diagnosis])
}

impl Switch {
    /// Asks now and then why the awaited services are not ready.
    pub(super) fn ask_for_problems(
        &mut self,
        awaited: String,
        facts: &Facts,
    ) -> (Phase, Vec<Action>) {
        let mut asked = Vec::new();
        let mut actions = Vec::new();
        for service in &self.target.services {
            let name = &service.name;
            let is_due = !self.reports.warned.contains(name)
                && self.reports.problems_due.get(name).is_none_or(|due| facts.now >= *due);
            if is_due
                && matches!(self.verdicts.get(name), Some(Verdict::Waiting(_)))
                && !facts.observed.pods(name).is_empty()
                && let Some(workload) = service.workload()
            {
                self.reports.problems_due.insert(name.clone(), facts.now.after(blocking::INTERVAL));
                asked.push(name.clone());
                actions.push(Action::ReadProblems(workload.key.clone()));
            }
        }
        (Phase::Warn { asked, awaited }, actions)
    }

    /// Warns once about each service that has a problem twice in a row. A pod may wait a moment for its predecessor.
    pub(super) fn warn(&mut self, asked: &[String], awaited: String, facts: &Facts) -> Vec<Action> {
        let mut actions = Vec::new();
        for name in asked {
            let problem = self
                .target
                .service(name)
                .and_then(|service| facts.problems.get(&service.workload()?.key)?.first())
                .filter(|problem| problem.is_alarming());
            let Some(problem) = problem else {
                self.reports.suspects.remove(name);
                continue;
            };
            let is_first_time = self.reports.suspects.insert(name.clone());
            if !is_first_time {
                self.reports.warned.insert(name.clone());
                actions.push(Action::Tell(Progress::Problem {
                    service: name.clone(),
                    problem: Box::new(problem.clone()),
                    has_completed: facts.observed.has_completed(name),
                }));
            }
        }
        actions.extend(Action::wait(awaited));
        actions
    }

    /// The services whose routes worked before, with their Ingresses.
    fn watched_routes(&self) -> impl Iterator<Item = (&Service, &Key)> {
        self.written()
            .filter(|service| self.baseline.grades.contains_key(&service.name))
            .filter_map(|service| Some((service, &service.ingress()?.key)))
    }

    /// One round of the step Watch, in which all services are ready.
    pub(super) fn watch(&mut self, ledger: &mut Ledger, facts: &Facts) -> (Phase, Vec<Action>) {
        let mut actions = Vec::new();
        if self.reports.watching_since.is_none() && !self.options.watch.is_zero() {
            actions.extend(ledger.reach(Step::Watch));
        }
        self.reports.watching_since.get_or_insert(facts.now);
        let may_end = self.reports.watched_for(facts.now) >= self.options.watch
            && self.reports.failing_since.is_none();
        if may_end || facts.now >= self.reports.routes_due {
            self.reports.routes_due = facts.now.after(blocking::INTERVAL);
            actions.extend(self.watched_routes().map(|(_, key)| Action::ReadProblems(key.clone())));
            actions.extend(self.ask_sites());
        }
        (Phase::CheckRoutes, actions)
    }

    pub(super) fn check_routes(&mut self, facts: &Facts) -> (Phase, Vec<Action>) {
        let since = self.reports.failing_since.unwrap_or(facts.now);
        let failing = self.watched_routes().find(|(_, key)| facts.route_problem(key).is_some());
        match (failing, self.broken_site(facts)) {
            (Some((service, _)), _) if facts.now.since(since) >= ROUTE_FAILURE_MIN => {
                return fail(service, Fault::RouteFailing);
            }
            (_, Some((name, site))) if facts.now.since(since) >= SITE_FAILURE_MIN => {
                let subject = Some(site.ingress.clone());
                let diagnosis =
                    Action::Diagnose { service: name.clone(), subject, is_about_new_pods: false };
                return (Phase::Fail(name.clone(), Fault::Broken), vec![diagnosis]);
            }
            (Some(_), _) | (_, Some(_)) => self.reports.failing_since = Some(since),
            (None, None) if self.reports.watched_for(facts.now) >= self.options.watch => {
                return self.finish(facts);
            }
            (None, None) => self.reports.failing_since = None,
        }
        let watching = "Watching the new version for errors and restarts...".to_owned();
        (Phase::Observe, Action::wait(watching))
    }

    /// Lists the services after the release. Fails if one that has become ready is not the one that was written.
    fn finish(&self, facts: &Facts) -> (Phase, Vec<Action>) {
        let mut running = Vec::new();
        let mut actions = Vec::new();
        for service in &self.target.services {
            let name = &service.name;
            let Some(wanted) = service.workload() else {
                continue;
            };
            let workload = wanted.key.clone();
            if service.is_scheduled() {
                running.push(Running { workload, pods: Vec::new(), is_stopped: false });
            } else if let Some((_, live)) = facts.observed.workload(name) {
                if is_replaced(wanted, live) {
                    return (Phase::Fail(name.clone(), Fault::Replaced), Vec::new());
                }
                let is_stopped = view::replicas(live) == Some(0);
                if workload.kind == Kind::Deployment && !is_stopped {
                    let doubt = self.doubt_about_answer(service, facts);
                    let is_bad = matches!(doubt, Some(Progress::BadAnswer { .. }));
                    actions.extend(doubt.map(Action::Tell));
                    if is_bad || self.broken_before.contains(name) {
                        actions.push(Action::Diagnose {
                            service: name.clone(),
                            subject: service.ingress().map(|wanted| wanted.key.clone()),
                            is_about_new_pods: false,
                        });
                    }
                }
                let pods = facts.observed.pods(name).into_iter().cloned().collect();
                running.push(Running { workload, pods, is_stopped });
            }
        }
        (Phase::Done(running), actions)
    }

    fn doubt_about_answer(&self, service: &Service, facts: &Facts) -> Option<Progress> {
        let name = &service.name;
        let is_new = |pod: &Pod| !self.baseline.pods.contains(pod.metadata().uid());
        if !self.checks.contains_key(name) || !facts.observed.pods(name).into_iter().any(is_new) {
            return None;
        }
        match facts.observed.see(service).answer {
            Some(answer) if answer.grade >= Grade::NoPage => None,
            Some(answer) => {
                Some(Progress::BadAnswer { service: name.clone(), message: answer.message })
            }
            None => Some(Progress::Unchecked(format!(
                "the first answer of {name} was not checked: its node has not reported it"
            ))),
        }
    }
}

fn is_replaced(wanted: &Desired, live: &Value) -> bool {
    let spec = |manifest: &str| {
        let manifest: Value = serde_json::from_str(manifest).unwrap_or_default();
        manifest.get("spec").cloned()
    };
    let own = Template::of(&wanted.value);
    // A webhook may rewrite the name of an image that is pulled.
    let policy = own.container().image_pull_policy();
    let has_other_image = own.image().name != Template::of(live).image().name;
    policy == "Never" && has_other_image
        || spec(annotation(live, LAST_APPLIED)) != spec(&wanted.last_applied())
}
