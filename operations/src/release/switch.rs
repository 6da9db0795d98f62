//! The steps Migrate, Switch and Watch: writes each service when its dependencies are met, and follows all of them
//! until they are ready or one has failed.

mod former;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::{Key, Kind};
use skiff_client::{Patch, WriteOptions};
use skiff_engine::policy::release::Step;
use skiff_engine::policy::volume::SELECTED_NODE;
use skiff_node_contract::answer::{Check, Grade};
use skiff_objects::{AnyObject as _, Pod};
use tokio::time::{Instant, sleep};

use super::attempt::{Attempt, Options};
use super::judge::{Judge, Verdict};
use super::observe::Observed;
use super::project::Project;
use super::target::{Dependency, Role, Service, Target, Until};
use super::view::{self, is_workload};
use super::{Stored, order};
use crate::objects::write::{Desired, Form, Reach};
use crate::objects::{POLL_INTERVAL, delete, with_retries};
use crate::{Error, Fault, Progress};

/// How long to wait for new claims to be bound. After that, their pods report what is wrong.
const BINDING_WAIT: Duration = Duration::from_secs(30);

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

/// One pass from the stored objects to a target.
pub(super) struct Switch<'a> {
    project: Project,
    target: &'a Target,
    options: Options,
    /// The objects before the first write.
    live: Vec<Stored>,
    /// The UIDs of the changed services' pods at that time.
    former_pods: BTreeSet<String>,
    began: Instant,
    /// The services that have not been written, with what they wait for.
    pending: BTreeMap<&'a str, Vec<Dependency>>,
    verdicts: BTreeMap<&'a str, Verdict>,
    checks: BTreeMap<&'a str, Check>,
    /// The services whose routes worked before, and are therefore watched.
    watched: Vec<&'a Service>,
    /// What the services with a working route had answered before.
    pub(super) grades: BTreeMap<String, Grade>,
    /// What those that keep running through a migration have answered just before it.
    before_migration: BTreeMap<&'a str, Grade>,
    /// The services whose Ingress is written only once they are ready.
    rerouted: Vec<&'a Service>,
    reports: report::Reports,
    pub(super) judge: Judge,
    pub(super) observed: Observed,
}

impl<'a> Switch<'a> {
    /// Notes how the services do before they change.
    pub(super) async fn prepare(
        attempt: &Attempt,
        target: &'a Target,
        options: Options,
    ) -> Result<Self, Error> {
        let basis = attempt.basis();
        let project = attempt.project().clone();
        let mut switch = Self {
            observed: with_retries(|| Observed::read(&project, &target.services)).await?,
            project,
            target,
            options,
            live: basis.live.clone(),
            former_pods: BTreeSet::new(),
            began: Instant::now(),
            pending: BTreeMap::new(),
            verdicts: BTreeMap::new(),
            checks: BTreeMap::new(),
            watched: Vec::new(),
            grades: BTreeMap::new(),
            before_migration: BTreeMap::new(),
            rerouted: Vec::new(),
            reports: report::Reports::default(),
            judge: Judge::default(),
        };
        switch.judge.is_patient = options.is_patient;
        for service in &target.services {
            let workload = service.workload().filter(|_| !service.is_scheduled());
            let is_left = workload.is_some_and(|desired| basis.is_left(&desired.key));
            if service.role == Role::Lasting && (is_left || service.starts_pods(&basis.live)) {
                switch.note_change(service, attempt.now()).await;
            }
        }
        let names = target.services.iter().map(|service| service.name.as_str());
        let waits = order::dependencies(&target.services, &switch.judge.replaced);
        switch.pending = names.zip(waits).collect();
        Ok(switch)
    }

    async fn note_change(&mut self, service: &'a Service, now: skiff_api::Millis) {
        let name = &service.name;
        let program = service.template().program();
        self.judge.changed.insert(name.clone(), program);
        let pods = self.observed.all_pods(name);
        self.former_pods.extend(pods.map(|pod| pod.metadata().uid().to_owned()));
        let is_running = |(key, object): &Stored| {
            is_workload(key) && *key.name == **name && !Pod::of(object).has_ended()
        };
        let mut former = Grade::NoAnswer;
        if self.live.iter().any(is_running) {
            self.judge.replaced.insert(name.clone());
            if self.observed.is_unstable(name, now) {
                self.judge.unstable.insert(name.clone());
            }
            if self.has_working_route(service).await {
                self.watched.push(service);
                let grade = self.former_answer(service).await;
                self.grades.insert(name.clone(), grade);
                former = if service.starts_first() {
                    self.answer_before_migration(service, grade).await
                } else {
                    grade
                };
            }
        }
        let check = service.first_answer(&self.live, former);
        if let Some(check) = check.filter(|_| self.options.checks_answers) {
            self.checks.insert(name, check);
        }
    }

    async fn has_working_route(&self, service: &Service) -> bool {
        let ingress = service.ingress().map(|desired| &desired.key);
        match ingress.filter(|key| super::find(&self.live, key).is_some()) {
            Some(key) if self.options.checks_answers => {
                self.project.route_problem(key).await.is_none()
            }
            Some(_) | None => false,
        }
    }

    /// Makes the pods of a returning release answer as well as they did before the failed one.
    pub(super) fn expect(&mut self, grades: &BTreeMap<String, Grade>) {
        for service in &self.target.services {
            let check = grades.get(&service.name);
            let check = check.and_then(|grade| service.first_answer(&self.live, *grade));
            self.checks.extend(check.map(|check| (service.name.as_str(), check)));
        }
    }

    /// Gives a service's new pods this check.
    pub(super) fn check_with(&mut self, service: &'a str, check: Check) {
        self.checks.insert(service, check);
    }

    /// Lets the pods that the checks hold back start again without one.
    pub(super) async fn free_held_pods(&self) -> Result<(), Error> {
        for service in self.checks.keys() {
            self.replace_held_pods(service, None).await?;
        }
        Ok(())
    }

    fn deadline(&self) -> Instant {
        self.began + self.options.timeout
    }

    /// Writes the target, and waits until its services are ready.
    pub(super) async fn run(&mut self, attempt: &mut Attempt) -> Result<Vec<Running>, Error> {
        let is_leaving = |(key, _): &Stored| self.target.leaving.contains(key);
        for leaving in super::dependencies::deletion_order(&self.live, is_leaving) {
            self.delete(leaving).await?;
        }
        for wanted in &self.target.shared {
            self.write(wanted).await?;
        }
        self.until_bound().await?;
        loop {
            self.observe(attempt).await?;
            self.reroute().await?;
            let startable = self.startable();
            for service in &startable {
                self.start(service, attempt).await?;
            }
            if startable.is_empty() {
                if self.has_ended(attempt).await? {
                    return self.running();
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn write(&self, wanted: &Desired) -> Result<(), Error> {
        let written = with_retries(|| wanted.write(&self.project.client, Reach::Store)).await;
        let change = written.map_err(|error| Error::writing(&wanted.key, error))?;
        self.project.tell(Progress::Written(wanted.key.clone(), change));
        Ok(())
    }

    async fn delete(&self, objects: Vec<&Stored>) -> Result<(), Error> {
        let Project { client, observer, .. } = &self.project;
        delete::all(client, &objects, self.deadline(), observer).await
    }

    /// Waits until the new claims have their volumes on the chosen node. Before that, a pod could take one elsewhere.
    async fn until_bound(&self) -> Result<(), Error> {
        let deadline = self.deadline().min(Instant::now() + BINDING_WAIT);
        let is_placed = |desired: &&Desired| {
            let annotations = desired.value.metadata().annotations();
            annotations.has(SELECTED_NODE)
        };
        for claim in self.target.shared.iter().filter(is_placed) {
            while Instant::now() < deadline {
                let stored: skiff_objects::PersistentVolumeClaim =
                    with_retries(|| self.project.client.get(&claim.key)).await?;
                if stored.status().phase() == "Bound" {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn observe(&mut self, attempt: &mut Attempt) -> Result<(), Error> {
        attempt.check_lease()?;
        let services = &self.target.services;
        self.observed = with_retries(|| Observed::read(&self.project, services)).await?;
        for service in services {
            let name = service.name.as_str();
            if self.pending.contains_key(name) {
                continue;
            }
            let seen = self.observed.see(service);
            let verdict = self.judge.judge(name, &seen, self.began.elapsed());
            if !matches!(verdict, Verdict::Waiting(_)) {
                attempt.end_migration(name, verdict == Verdict::Ready).await?;
            }
            self.verdicts.insert(name, verdict);
        }
        Ok(())
    }

    /// The pending services whose dependencies are met. Nothing more starts once a release that can be taken back has
    /// failed.
    fn startable(&self) -> Vec<&'a Service> {
        if self.failure().is_some() && !self.judge.replaced.is_empty() {
            return Vec::new();
        }
        let services = &self.target.services;
        let has_started = |name: &str| {
            let service = services.iter().find(|service| service.name == name);
            service.is_some_and(|service| self.observed.see(service).has_started)
        };
        let is_met = |dependency: &Dependency| match self.verdicts.get(dependency.name.as_str()) {
            None => false,
            Some(_) if dependency.until == Until::Started && has_started(&dependency.name) => true,
            Some(Verdict::Ready) => true,
            Some(Verdict::Waiting(_)) => false,
            Some(Verdict::Failed(_)) => !dependency.is_required,
        };
        let is_free = |service: &&Service| {
            let after = self.pending.get(service.name.as_str());
            after.is_some_and(|after| after.iter().all(is_met))
        };
        services.iter().filter(is_free).collect()
    }

    async fn start(&mut self, service: &'a Service, attempt: &mut Attempt) -> Result<(), Error> {
        let name = service.name.as_str();
        self.pending.remove(name);
        match service.role {
            Role::Lasting if self.judge.changed.contains_key(name) => {
                attempt.reach(Step::Switch).await?
            }
            Role::OneTime | Role::PreStart if service.starts_pods(&self.live) => {
                attempt.begin_migration(name).await?;
            }
            Role::Lasting | Role::OneTime | Role::PreStart => {}
        }
        let displaced = self
            .live
            .iter()
            .filter(|stored| service.displaces(stored) && !self.target.leaving.contains(&stored.0));
        self.delete(displaced.collect()).await?;
        let check = self.checks.get(name);
        let is_rerouted = self.judge.replaced.contains(name) && service.drops_a_host(&self.live);
        self.rerouted.extend(is_rerouted.then_some(service));
        let is_due = |wanted: &&Desired| !is_rerouted || wanted.key.kind != Kind::Ingress;
        for wanted in service.objects.iter().filter(is_due) {
            let check = check.filter(|_| wanted.key.kind == Kind::Deployment);
            let wanted = Desired {
                first_answer: check.map(|check| json!(check).to_string()),
                ..wanted.clone()
            };
            self.write(&wanted).await?;
        }
        if let Some(patch) = service.start_patch(&self.live).map(Patch::Merge) {
            let key = self.project.key(Kind::Deployment, name);
            let options = WriteOptions::default();
            with_retries(|| self.project.client.patch::<Value>(&key, None, &patch, &options))
                .await?;
        }
        self.run_again(service).await?;
        self.replace_held_pods(name, check).await
    }

    /// Deletes the pods of a Deployment that have succeeded, because `up` starts a service that has exited.
    async fn run_again(&self, service: &Service) -> Result<(), Error> {
        let workload = service.workload();
        let is_unchanged = !service.starts_pods(&self.live);
        if workload.is_some_and(|desired| {
            desired.key.kind == Kind::Deployment && desired.form == Form::Generated
        }) && is_unchanged
        {
            for pod in self.observed.succeeded_pods(&service.name) {
                self.project.delete_pod(pod).await?;
            }
        }
        Ok(())
    }

    /// Writes the Ingresses that were held back, so that a bad version does not cost the site its former host name.
    async fn reroute(&mut self) -> Result<(), Error> {
        for service in std::mem::take(&mut self.rerouted) {
            let is_ready = self.verdicts.get(service.name.as_str()) == Some(&Verdict::Ready);
            if !is_ready {
                self.rerouted.push(service);
                continue;
            }
            for ingress in service.ingresses() {
                self.write(ingress).await?;
            }
        }
        Ok(())
    }

    /// Deletes the pods of this same version that an earlier attempt holds back with another check.
    async fn replace_held_pods(&self, service: &str, check: Option<&Check>) -> Result<(), Error> {
        let is_held = |pod: &&Pod| {
            let own: Option<Check> =
                serde_json::from_str(pod.metadata().annotations().text(FIRST_ANSWER)).ok();
            view::answer(pod).is_some_and(|answer| !answer.has_passed) && own.as_ref() != check
        };
        for pod in self.observed.pods(service).into_iter().filter(is_held) {
            self.project.delete_pod(pod).await?;
        }
        Ok(())
    }

    /// The first service that has failed.
    fn failure(&self) -> Option<(&'a Service, Fault)> {
        self.target.services.iter().find_map(|service| {
            match self.verdicts.get(service.name.as_str())? {
                Verdict::Failed(fault) => Some((service, fault.clone())),
                Verdict::Ready | Verdict::Waiting(_) => None,
            }
        })
    }

    /// The first service that is on its way.
    fn awaited(&self) -> Option<(&'a Service, String)> {
        self.target.services.iter().find_map(|service| {
            match self.verdicts.get(service.name.as_str())? {
                Verdict::Waiting(why) => Some((service, why.clone())),
                Verdict::Ready | Verdict::Failed(_) => None,
            }
        })
    }

    /// Whether all services are ready and have been watched.
    async fn has_ended(&mut self, attempt: &mut Attempt) -> Result<bool, Error> {
        let is_late = Instant::now() >= self.deadline() + self.reports.watched_for();
        // In a first release, a failure does not keep the services from starting that do not depend on it.
        let may_start_more = !self.pending.is_empty() && self.judge.replaced.is_empty() && !is_late;
        match (self.failure(), self.awaited()) {
            (Some((service, fault)), awaited) if awaited.is_none() || !may_start_more => {
                Err(self.fail(service, fault).await)
            }
            (_, Some((service, why))) if is_late => {
                let fault = Fault::Timeout(self.options.timeout, why);
                Err(self.fail(service, fault).await)
            }
            (_, Some((_, why))) => {
                self.warn_of_problems().await;
                self.project.tell(Progress::Waiting(why));
                Ok(false)
            }
            (_, None) => self.watch(attempt).await,
        }
    }

    /// The services whose new version has run.
    pub(super) fn started(&self) -> BTreeSet<String> {
        let written = self.target.services.iter();
        let written = written.filter(|service| !self.pending.contains_key(service.name.as_str()));
        let started = written.filter(|service| self.observed.see(service).has_started);
        started.map(|service| service.name.clone()).collect()
    }

    /// Whether visitors have reached the new version, and still can at each of its host names. In a project without
    /// those, its published ports count.
    pub(super) fn serves_visitors(&self) -> bool {
        let services = &self.target.services;
        let has_host_names = services.iter().any(|service| service.ingress().is_some());
        let is_public = |service: &&Service| {
            if has_host_names { service.ingress().is_some() } else { service.publishes_a_port() }
        };
        let is_changed = |service: &&Service| self.judge.changed.contains_key(&service.name);
        let routed: Vec<_> = services.iter().filter(is_public).filter(is_changed).collect();
        let serves = |service: &&Service| {
            self.judge.has_served(&service.name) && self.observed.see(service).is_serving
        };
        !routed.is_empty() && routed.iter().all(serves)
    }

    /// The Deployments that have been given a check.
    pub(super) fn checked(&self) -> Vec<Key> {
        let names = self.checks.keys();
        let written = names.filter(|name| !self.pending.contains_key(*name));
        let keys = written.map(|name| self.project.key(Kind::Deployment, name));
        keys.collect()
    }
}
