//! Watches the routes of a release, and says what was seen: problems on the way, the answers, and a failure's cause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use skiff_api::Kind;
use skiff_api::json::annotation;
use skiff_diagnosis::Problem;
use skiff_engine::policy::release::Step;
use skiff_node_contract::answer::Grade;
use skiff_objects::Pod;
use tokio::time::Instant;

use super::{Running, Switch};
use crate::objects::blocking;
use crate::objects::merge::LAST_APPLIED;
use crate::objects::write::Desired;
use crate::release::attempt::Attempt;
use crate::release::judge::Verdict;
use crate::release::target::Service;
use crate::release::view::{self, Template};
use crate::{Error, Fault, Progress};

/// How long a route must fail. The gateways report every two seconds, so a shorter failure may be the old version's.
const ROUTE_FAILURE_MIN: Duration = Duration::from_secs(5);

/// When the leader is asked next.
#[derive(Default)]
pub(super) struct Reports {
    /// For each service; `None` after its warning.
    problems_due: BTreeMap<String, Option<Instant>>,
    /// The services whose last diagnosis had a problem.
    suspects: BTreeSet<String>,
    routes_due: Option<Instant>,
    watching_since: Option<Instant>,
    failing_since: Option<Instant>,
}

impl Reports {
    pub(super) fn watched_for(&self) -> Duration {
        let since = self.watching_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Switch<'_> {
    /// Warns once about each service that has a problem twice in a row. A pod may wait a moment for its predecessor.
    pub(super) async fn warn_of_problems(&mut self) {
        for service in &self.target.services {
            let name = &service.name;
            let is_awaited = matches!(self.verdicts.get(name.as_str()), Some(Verdict::Waiting(_)));
            let due = self.reports.problems_due.entry(name.clone());
            let due = due.or_insert(Some(Instant::now()));
            let is_due = due.is_some_and(|due| Instant::now() >= due);
            let has_pods = !self.observed.pods(name).is_empty();
            let Some(workload) = service.workload().filter(|_| is_awaited && is_due && has_pods)
            else {
                continue;
            };
            let problem = blocking::first(&self.project.client, &workload.key).await;
            let problem = problem.filter(|problem| problem.is_alarming());
            let was_suspect = self.reports.suspects.remove(name);
            self.reports.suspects.extend(problem.as_ref().map(|_| name.clone()));
            let Some(problem) = problem.filter(|_| was_suspect) else {
                *due = Some(Instant::now() + blocking::INTERVAL);
                continue;
            };
            *due = None;
            self.project.tell(Progress::Problem {
                service: name.clone(),
                problem: Box::new(problem),
                has_completed: self.observed.has_completed(name),
            });
        }
    }

    /// Whether the services, which are all ready, have been watched for long enough.
    pub(super) async fn watch(&mut self, attempt: &mut Attempt) -> Result<bool, Error> {
        let time = self.options.watch;
        if self.reports.watching_since.is_none() && !time.is_zero() {
            attempt.reach(Step::Watch).await?;
        }
        self.reports.watching_since.get_or_insert_with(Instant::now);
        let is_over = self.reports.watched_for() >= time;
        let is_suspect = self.reports.failing_since.is_some();
        let is_due = self.reports.routes_due.is_none_or(|due| Instant::now() >= due);
        if is_due || is_over && !is_suspect {
            self.reports.routes_due = Some(Instant::now() + blocking::INTERVAL);
            self.check_routes().await?;
        }
        if is_over && self.reports.failing_since.is_none() {
            return Ok(true);
        }
        let watching = "Watching the new version for errors and restarts...";
        self.project.tell(Progress::Waiting(watching.to_owned()));
        Ok(false)
    }

    async fn check_routes(&mut self) -> Result<(), Error> {
        for service in self.watched.clone() {
            let Some(ingress) = service.ingress() else {
                continue;
            };
            if self.project.route_problem(&ingress.key).await.is_some() {
                let since = self.reports.failing_since.get_or_insert_with(Instant::now);
                return if since.elapsed() >= ROUTE_FAILURE_MIN {
                    Err(self.fail(service, Fault::RouteFailing).await)
                } else {
                    Ok(())
                };
            }
        }
        self.reports.failing_since = None;
        Ok(())
    }

    /// Reports what a failed service's pods show.
    pub(super) async fn fail(&self, service: &Service, fault: Fault) -> Error {
        let subject = match fault {
            Fault::RouteFailing => service.ingress(),
            // The diagnosis knows no more than the fault says.
            Fault::BadAnswer(_) | Fault::Restarted | Fault::Replaced => None,
            Fault::Reported(_) | Fault::KeepsExiting | Fault::Timeout(..) => service.workload(),
        };
        let subject = subject.map(|desired| &desired.key);
        let pod = self.observed.worst_pod(&service.name);
        // An old pod can delay a release, but is never why the new version exits.
        let own = self.observed.pods(&service.name);
        let is_own = |name: &String| own.iter().any(|pod| pod.metadata().name() == name);
        let is_relevant = |problem: &Problem| {
            let mut pods = problem.chain.iter().filter(|reference| reference.kind == "Pod");
            fault != Fault::KeepsExiting || pods.all(|pod| is_own(&pod.name))
        };
        let diagnosis = self.project.diagnose(subject, pod, &is_relevant).await;
        let problems = diagnosis.explanation.iter();
        let cause = problems.flat_map(|found| &found.problems).next();
        let cause = cause.map(blocking::line);
        self.project.tell(Progress::Failing(Box::new(diagnosis)));
        Error::Service { service: service.name.clone(), fault, cause }
    }

    /// The services after the release. Fails if one that has become ready is not the one that was written.
    pub(super) fn running(&self) -> Result<Vec<Running>, Error> {
        let mut all = Vec::new();
        for service in &self.target.services {
            let name = &service.name;
            if let Some(scheduled) = service.workload().filter(|_| service.is_scheduled()) {
                all.push(Running {
                    workload: scheduled.key.clone(),
                    pods: Vec::new(),
                    is_stopped: false,
                });
                continue;
            }
            let Some((wanted, (_, live))) = service.workload().zip(self.observed.workload(name))
            else {
                continue;
            };
            if is_replaced(wanted, live) {
                return Err(Error::Service {
                    service: name.clone(),
                    fault: Fault::Replaced,
                    cause: None,
                });
            }
            let is_stopped = view::replicas(live) == Some(0);
            if wanted.key.kind == Kind::Deployment && !is_stopped {
                self.report_answer(service);
            }
            all.push(Running {
                workload: wanted.key.clone(),
                pods: self.observed.pods(name).into_iter().cloned().collect(),
                is_stopped,
            });
        }
        Ok(all)
    }

    fn report_answer(&self, service: &Service) {
        let name = &service.name;
        let pods = self.observed.pods(name);
        let is_new = |pod: &&Pod| !self.former_pods.contains(pod.metadata().uid());
        if !self.checks.contains_key(name.as_str()) || !pods.iter().any(is_new) {
            return;
        }
        match self.observed.see(service).answer {
            Some(answer) if answer.grade >= Grade::Answered => {}
            Some(answer) => self
                .project
                .tell(Progress::BadAnswer { service: name.clone(), message: answer.message }),
            None => self.project.tell(Progress::Unchecked(format!(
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
