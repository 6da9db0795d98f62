//! Tries a release on a clone with production's data: runs its migrations, checks the old code on the result, and then
//! the new code. The server creates and deletes the clone. Everything else is done with the user's rights in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::{Key, Kind};
use skiff_backup::wire::{Rehearsal, ReleaseData};
use skiff_engine::policy::backup::clones::{TEMPORARY_CLONE_PROGRAM, shared};
use skiff_node_contract::answer::{Check, Grade};
use skiff_objects::Pod;
use tokio::time::{Instant, sleep};

use super::attempt::Attempt;
use super::ledger::Intent;
use super::observe::Observed;
use super::project::Project;
use super::releasing::Options;
use super::switch::Switch;
use super::target::{Role, Service, Target};
use super::{find, view};
use crate::data::{DataFailure, restore};
use crate::objects::write::Desired;
use crate::objects::{POLL_INTERVAL, delete, ready};
use crate::{Error, Observer, Progress};

/// How long a ready pod may take to answer as it should. A program may open its port before it has loaded.
const ANSWER_TIME: Duration = Duration::from_secs(15);
/// How long the old code may take to start again after the migrations.
const RESTART_TIME: Duration = Duration::from_secs(60);

/// A target as it is written into the clone. Pure.
#[derive(Debug, Default)]
struct Parts {
    /// The one-time steps, and what they need.
    migrations: Target,
    /// The other services.
    code: Target,
    /// The services that the clone does not run, with the reasons.
    omitted: BTreeMap<String, String>,
}

fn adapted(wanted: &Desired, clone: &str) -> Desired {
    let mut copy = wanted.clone();
    copy.key = restore::adapt(&wanted.key, &mut copy.value, clone);
    copy
}

impl Parts {
    /// `changes` says whether the release changes a service in production. The clone has the others already.
    fn of(
        target: &Target,
        clone: &str,
        existing: &[Key],
        changes: impl Fn(&Service) -> bool,
    ) -> Self {
        let mut parts = Self::default();
        let once: Vec<_> =
            target.services.iter().filter(|service| service.role != Role::Lasting).collect();
        let early = super::order::needed_by(&target.services, &once);
        for service in target.services.iter().filter(|service| !service.is_scheduled()) {
            let pod = service.workload().map(|desired| view::pod(&desired.value));
            if let Some(cause) = pod.and_then(|pod| shared(Pod::of(pod).spec())) {
                parts.omitted.insert(service.name.clone(), cause.to_string());
                continue;
            }
            let is_cloned = service
                .workload()
                .is_some_and(|desired| existing.iter().any(|key| key.name == desired.key.name));
            if is_cloned && service.role == Role::Lasting && !changes(service) {
                continue;
            }
            let objects =
                service.objects.iter().filter(|desired| desired.key.kind != Kind::Ingress);
            let copy = Service {
                objects: objects.map(|desired| adapted(desired, clone)).collect(),
                ..service.clone()
            };
            if early.contains(service.name.as_str()) {
                parts.migrations.services.push(copy)
            } else {
                parts.code.services.push(copy)
            }
        }
        let shared = target.shared.iter().map(|desired| adapted(desired, clone));
        // A claim of the clone has another class than its original.
        let is_written = |desired: &Desired| {
            desired.key.kind != Kind::PersistentVolumeClaim || !existing.contains(&desired.key)
        };
        parts.migrations.shared = shared.filter(is_written).collect();
        for part in [&mut parts.migrations, &mut parts.code] {
            let names: BTreeSet<_> =
                part.services.iter().map(|service| service.name.clone()).collect();
            for service in &mut part.services {
                service.after.retain(|other| names.contains(&other.name));
            }
        }
        parts
    }
}

/// Passes on why something fails, but not each object of the clone.
fn quiet(observer: Observer) -> Observer {
    Arc::new(move |progress| {
        let is_of_object = matches!(
            progress,
            Progress::Written(..)
                | Progress::Deleted(_)
                | Progress::Ready(_)
                | Progress::Adopted(_)
        );
        if let Progress::Waiting(why) = progress {
            observer(Progress::Waiting(format!("Rehearsal: {why}")));
        } else if !is_of_object {
            observer(progress);
        }
    })
}

impl Attempt {
    /// Rehearses a target, and reports what it has seen. `unguarded` is the project with the user's plain connection.
    ///
    /// # Errors
    /// If the release fails in the clone, or cannot be tried there.
    pub async fn rehearse(
        &self,
        unguarded: &Project,
        target: &Target,
        options: Options,
    ) -> Result<(), Error> {
        let project = self.project();
        project.tell(Progress::Waiting("Cloning the project for a rehearsal...".to_owned()));
        let cloned = project.on_server::<Rehearsal>(&ReleaseData::BeginRehearsal).await;
        let result = match cloned {
            Ok(clone) if clone.claims == 0 && target.migrates(&self.basis().live) => {
                Err(not_rehearsed(DataFailure::NothingToClone.into()))
            }
            Ok(clone) => {
                let clone = Project {
                    client: unguarded.client.for_command(TEMPORARY_CLONE_PROGRAM),
                    namespace: clone.namespace,
                    observer: quiet(project.observer.clone()),
                    ..unguarded.clone()
                };
                Box::pin(self.rehearse_in(&clone, target, options)).await
            }
            Err(error) => Err(not_rehearsed(error)),
        };
        if let Err(error) = project.on_server::<()>(&ReleaseData::EndRehearsal).await {
            project.tell(Progress::Warning(format!(
                "the rehearsal's clone stays until it expires: {error}"
            )));
        }
        if matches!(result, Err(Error::Rehearsal(_))) {
            let namespace = &project.namespace;
            project.tell(Progress::Note(format!(
                "The rehearsal's clone is deleted. To examine the failure, deploy into one from `skiff clone {namespace} NEW`."
            )));
        }
        result
    }

    async fn rehearse_in(
        &self,
        clone: &Project,
        target: &Target,
        options: Options,
    ) -> Result<(), Error> {
        let live = &self.basis().live;
        let existing: Vec<_> = clone.objects().await?.into_iter().map(|(key, _)| key).collect();
        let parts =
            Parts::of(target, &clone.namespace, &existing, |service| service.starts_pods(live));
        for (service, cause) in &parts.omitted {
            clone.tell(Progress::Warning(format!("{service} is not rehearsed, because {cause}")));
        }
        let is_lasting = |key: &Key| matches!(key.kind, Kind::Deployment | Kind::Pod);
        let old: Vec<_> = existing.into_iter().filter(is_lasting).collect();
        let started = ready::until(&clone.client, &old, options.timeout, &clone.observer).await;
        started.map_err(not_rehearsed)?;
        let mut checks = BTreeMap::new();
        for service in
            target.services.iter().filter(|service| !parts.omitted.contains_key(&service.name))
        {
            let Some(mut check) = service.first_answer(live, Grade::NoAnswer) else {
                continue;
            };
            if service.workload().is_some_and(|desired| find(live, &desired.key).is_some()) {
                check.former = clone.best_answer(service, &check, Grade::Answered).await?;
                if check.former < Grade::NoPage {
                    clone.tell(Progress::Warning(format!(
                        "the answers of {} are not rehearsed: {} fails in the clone before any change. The clone reaches nothing outside its namespace",
                        service.name,
                        check.url()
                    )));
                }
            }
            checks.insert(service.name.as_str(), (service, check));
        }
        let mut attempt =
            Box::pin(Attempt::begin(clone, Intent::default(), options.timeout)).await?;
        let mut trial = Trial { attempt: &mut attempt, clone, checks, options };
        let result = Box::pin(trial.run(&parts, &old)).await;
        attempt.end("").await;
        result.map_err(|error| Error::Rehearsal(Box::new(error)))
    }
}

fn not_rehearsed(error: Error) -> Error {
    Error::NotRehearsed(Box::new(error))
}

/// The release in the clone.
struct Trial<'a> {
    attempt: &'a mut Attempt,
    clone: &'a Project,
    /// Each service's request with production's host name, and what the old code has answered before the migrations.
    checks: BTreeMap<&'a str, (&'a Service, Check)>,
    options: Options,
}

impl Trial<'_> {
    async fn run(&mut self, parts: &Parts, old: &[Key]) -> Result<(), Error> {
        let began = Instant::now();
        self.write(&parts.migrations).await?;
        let migrations = self.attempt.release().migrations.iter();
        let names =
            migrations.map(|migration| migration.name.clone()).collect::<Vec<_>>().join(", ");
        if !names.is_empty() {
            let seconds = began.elapsed().as_secs_f32();
            self.tell(format!("{names} has succeeded on production's data, in {seconds:.1}s."));
            match self.harm_to_old_code(parts, old).await? {
                None => self.tell("the old code works on the migrated data.".to_owned()),
                Some(harm) => self.clone.tell(Progress::Warning(format!(
                    "the migration is UNSAFE for the old code: {harm}. Requests may fail until the new code runs, and a rollback needs --with-data"
                ))),
            }
        }
        self.write(&parts.code).await?;
        self.tell("the new code is ready.".to_owned());
        Ok(())
    }

    fn tell(&self, what: String) {
        self.clone.tell(Progress::Note(format!("Rehearsal: {what}")));
    }

    async fn write(&mut self, target: &Target) -> Result<(), Error> {
        self.attempt.refresh().await?;
        let options = Options { watch: Duration::ZERO, ..self.options };
        let checks = self
            .checks
            .values()
            .filter(|(service, _)| {
                options.checks_answers && target.service(&service.name).is_some()
            })
            .map(|(service, check)| (service.name.clone(), check.clone()))
            .collect();
        let switch = Switch::new(Arc::new(target.clone()), options).with_checks(checks);
        self.attempt.0.run(switch).await.map(drop)
    }

    /// Starts the old code again, as a rollback would. Returns how it fails on the migrated data.
    async fn harm_to_old_code(&self, parts: &Parts, old: &[Key]) -> Result<Option<String>, Error> {
        let Project { client, observer, .. } = self.clone;
        let deadline = Some(Instant::now() + self.options.timeout);
        let names: Vec<_> =
            parts.code.services.iter().map(|service| service.name.clone()).collect();
        let observed = Observed::read(self.clone, &names).await?;
        let is_controlled = |service: &&Service| {
            service.workload().is_some_and(|own| own.key.kind == Kind::Deployment)
        };
        let mut pods = Vec::new();
        for service in parts.code.services.iter().filter(is_controlled) {
            pods.extend(observed.all_pods(&service.name));
        }
        for pod in &pods {
            self.clone.delete_pod(pod.metadata().name()).await?;
        }
        for pod in &pods {
            let key = self.clone.key(Kind::Pod, pod.metadata().name());
            delete::until_gone(client, &key, "", deadline).await?;
        }
        match ready::until(client, old, RESTART_TIME.min(self.options.timeout), observer).await {
            Err(error @ (Error::NotReady { .. } | Error::WorkloadFailed(_))) => {
                return Ok(Some(error.to_string()));
            }
            result => result?,
        }
        for (service, check) in
            self.checks.values().filter(|(_, check)| check.former != Grade::NoAnswer)
        {
            let answer = self.clone.best_answer(service, check, check.former).await?;
            if !answer.may_replace(check.former) {
                return Ok(Some(format!(
                    "{} no longer answers {} ({})",
                    service.name,
                    check.url(),
                    answer.reason()
                )));
            }
        }
        Ok(None)
    }
}

impl Project {
    /// Asks a service until its answer is as good as `wanted`, or the time is up.
    async fn best_answer(
        &self,
        service: &Service,
        check: &Check,
        wanted: Grade,
    ) -> Result<Grade, Error> {
        let deadline = Instant::now() + ANSWER_TIME;
        loop {
            let observed = Observed::read(self, std::slice::from_ref(&service.name)).await?;
            let answer = self.ask(&observed, &service.name, check).await;
            if answer.may_replace(wanted) || Instant::now() >= deadline {
                return Ok(answer);
            }
            sleep(POLL_INTERVAL * 4).await;
        }
    }
}
