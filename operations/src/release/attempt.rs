//! One attempt at a release, from its first record to its outcome. It records each step before it takes it, and takes
//! back what has failed.

mod aftermath;

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::{Key, Kind, Millis};
use skiff_client::{Patch, WriteOptions};
use skiff_engine::policy::backup::release_points::ReleaseId;
use skiff_engine::policy::release::{Action, Migration, Outcome, Record, Release, Source, Step};
use skiff_objects::Pod;
use skiff_util::Chain;
use tokio::time::{Instant, sleep};

pub use self::aftermath::{Aftermath, Failure};
use super::basis::Basis;
use super::lease::Held;
use super::project::Project;
use super::snapshot::Snapshot;
use super::switch::{Running, Switch};
use super::target::Target;
use super::view::service_of;
use crate::objects::{POLL_INTERVAL, with_retries};
use crate::{Error, Progress};

/// The most characters of a failure's message that are recorded.
const MESSAGE_MAX: usize = 1000;

/// What a command is about to do.
#[derive(Clone, Debug, Default)]
pub struct Intent {
    /// What kind of command it is.
    pub action: Action,
    /// Where it runs.
    pub source: Source,
}

/// How a release is carried out.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How long the services may take to become ready.
    pub timeout: Duration,
    /// How long they are watched after that.
    pub watch: Duration,
    /// Whether a service that is new may exit until another one has started, as in a Compose file.
    pub is_patient: bool,
    /// Whether first answers and routes can fail the release.
    pub checks_answers: bool,
    /// Whether a restore point is taken before data may change.
    pub takes_point: bool,
}

/// A release in the making. It has the project's lease.
pub struct Attempt {
    held: Held,
    /// The project without this attempt.
    basis: Basis,
    /// This attempt's entry in the record.
    pub release: Release,
}

impl Project {
    /// Takes the lease, waits for the migration of an earlier command, and records what others have changed.
    pub(super) async fn open(&self, wait: Duration) -> Result<(Held, Basis), Error> {
        let deadline = Instant::now() + wait;
        let held = self.hold(deadline).await?;
        match Box::pin(held.settle(deadline)).await {
            Ok(basis) => Ok((held, basis)),
            Err(error) => {
                held.free().await;
                Err(error)
            }
        }
    }
}

impl Held {
    async fn settle(&self, deadline: Instant) -> Result<Basis, Error> {
        let project = &self.project;
        let mut basis = project.basis().await?;
        let attempts = basis.record.items.iter_mut().rev();
        let attempts = attempts.take_while(|release| release.outcome != Outcome::Succeeded);
        let migrations = attempts.flat_map(|release| &mut release.migrations);
        let mut has_waited = false;
        for migration in migrations.filter(|migration| migration.succeeded.is_none()) {
            self.until_migrated(migration, deadline).await?;
            has_waited = true;
        }
        if has_waited {
            basis.live = project.objects().await?;
            basis.settle();
        }
        let adopted = Release {
            time: self.clock.now().rfc3339(),
            revision: self.revision,
            ..Release::default()
        };
        let number = basis.next_number();
        if basis.adopt(&project.own_key(Kind::ConfigMap).name, adopted) {
            project.save_snapshot(&basis.snapshot).await?;
            project.tell(Progress::Adopted(number));
        }
        Ok(basis)
    }

    /// Waits for the pod of a migration whose end is not recorded, and notes that end.
    async fn until_migrated(
        &self,
        migration: &mut Migration,
        deadline: Instant,
    ) -> Result<(), Error> {
        let project = &self.project;
        let name = &migration.name;
        let key = project.key(Kind::Pod, name);
        while let Some(pod) = with_retries(|| project.client.get_opt::<Pod>(&key)).await? {
            if pod.has_ended() {
                migration.succeeded = Some(pod.status().phase() == "Succeeded");
                migration.output = project.output(name).await;
            }
            if pod.status().phase() != "Running" || pod.spec().restart_policy() != "Never" {
                break;
            }
            if Instant::now() >= deadline {
                return Err(Error::Migrating(name.clone(), project.namespace.clone()));
            }
            let waiting =
                format!("Waiting for the migration {name} of an earlier command to end...");
            project.tell(Progress::Waiting(waiting));
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Attempt {
    /// Records the intent. It waits up to `wait` for another command.
    ///
    /// # Errors
    /// If the project stays busy, or a request fails.
    pub async fn begin(project: &Project, intent: Intent, wait: Duration) -> Result<Self, Error> {
        let (held, basis) = project.open(wait).await?;
        let inherited = basis.inherited();
        let release = Release {
            number: basis.next_number(),
            action: intent.action,
            user: held.user.clone(),
            time: held.clock.now().rfc3339(),
            namespace: project.namespace.clone(),
            revision: held.revision,
            source: intent.source,
            migrate: inherited.map(|release| release.migrate.clone()).unwrap_or_default(),
            ..Release::default()
        };
        let attempt = Self { held, basis, release };
        if let Err(error) = attempt.save().await {
            attempt.held.free().await;
            return Err(error);
        }
        Ok(attempt)
    }

    /// The project as the attempt has found it.
    #[must_use]
    pub const fn basis(&self) -> &Basis {
        &self.basis
    }

    /// The project, with a client whose writes fail once another command has taken over.
    #[must_use]
    pub const fn project(&self) -> &Project {
        &self.held.project
    }

    /// The step Check. `force` overrides what harms only this project.
    ///
    /// # Errors
    /// Why the target is refused.
    pub async fn check(&mut self, target: &Target, force: bool) -> Result<(), Error> {
        self.release.step = Step::Check;
        // A build takes long enough for someone to scale or restart a service.
        self.basis.live = self.project().objects().await?;
        self.project().check_objects(&self.basis, target).await?;
        if !force {
            self.basis.check_data(target)?;
            self.project().check_plan(&self.basis, target).await?;
        }
        Ok(())
    }

    /// The steps Migrate, Switch and Watch. The outcome is recorded either way.
    ///
    /// # Errors
    /// Why the release has failed, and what runs now.
    pub async fn run(
        &mut self,
        target: &Target,
        options: Options,
    ) -> Result<Vec<Running>, Box<Failure>> {
        let limit = options.takes_point.then_some(options.timeout);
        Box::pin(self.take_point(target, limit)).await;
        let mut switch = match self.prepare(target, options).await {
            Ok(switch) => switch,
            Err(error) => return Err(self.failure(error, Aftermath::Unchanged)),
        };
        let result = Box::pin(switch.run(self)).await;
        // A check that stays has no effect on a version that has passed it, so a failure here is no failed release.
        drop(self.remove_checks(&switch.checked()).await);
        match result {
            Ok(running) => match self.succeed(target).await {
                Ok(()) => {
                    let ready = running.iter().map(|running| running.workload.clone());
                    ready.for_each(|key| self.project().tell(Progress::Ready(key)));
                    Ok(running)
                }
                Err(error) => Err(self.failure(error, Aftermath::Unknown)),
            },
            Err(error) => Err(Box::pin(self.take_back(error, &switch, options)).await),
        }
    }

    /// Like [`Self::run`], but exchanges the data for that of a staged point, and takes nothing back.
    pub(super) async fn run_with_data(
        &mut self,
        target: &Target,
        options: Options,
        point: Option<ReleaseId>,
    ) -> Result<(), Box<Failure>> {
        self.release.step = Step::Switch;
        if let Err(error) = self.prepare(target, options).await {
            return Err(self.failure(error, Aftermath::Unchanged));
        }
        let steps = async {
            if let Some(point) = point {
                self.exchange(target, point, options.timeout).await?;
            }
            self.refresh().await?;
            let mut switch = Switch::prepare(self, target, options).await?;
            let running = Box::pin(switch.run(self)).await?;
            self.succeed(target).await?;
            Ok(running)
        };
        match Box::pin(steps).await {
            Ok(running) => {
                let ready = running.into_iter().map(|running| running.workload);
                ready.for_each(|key| self.project().tell(Progress::Ready(key)));
                Ok(())
            }
            Err(error) => {
                // Without the objects, the record would deny what the attempt has left.
                drop(self.refresh().await);
                Err(self.failure(error, Aftermath::Unfinished))
            }
        }
    }

    /// Reads the project's objects again.
    pub(super) async fn refresh(&mut self) -> Result<(), Error> {
        self.basis.live = self.project().objects().await?;
        Ok(())
    }

    async fn prepare<'a>(
        &mut self,
        target: &'a Target,
        options: Options,
    ) -> Result<Switch<'a>, Error> {
        let switch = Switch::prepare(self, target, options).await?;
        self.release.images.extend(target.images());
        self.release.left = target.marks(&self.basis.live);
        self.release.replicas_before = target.replicas_before(&self.basis.live);
        self.save().await?;
        Ok(switch)
    }

    async fn remove_checks(&self, deployments: &[Key]) -> Result<(), Error> {
        let patch = Patch::Merge(json!({"metadata": {"annotations": {FIRST_ANSWER: null}}}));
        let options = WriteOptions::default();
        let client = &self.project().client;
        for key in deployments {
            with_retries(|| client.patch::<Value>(key, None, &patch, &options)).await?;
        }
        Ok(())
    }

    async fn succeed(&mut self, target: &Target) -> Result<(), Error> {
        self.basis.live = self.project().objects().await?;
        // The services that the target does not name, such as those of another profile, keep their images.
        let exists = |name: &String| {
            let mut services = self.basis.live.iter().map(|(_, object)| service_of(object));
            services.any(|service| service.as_ref() == Some(name))
        };
        let mut images = self.basis.images();
        images.retain(|name, _| exists(name));
        images.append(&mut self.release.images);
        let once = target.services.iter().filter(|service| service.role != super::Role::Lasting);
        let once: Vec<_> = once.filter_map(|service| Some(&service.workload()?.key)).collect();
        let lasting = self.basis.live.iter().filter(|(key, _)| !once.contains(&key));
        let snapshot = Snapshot::of(&lasting.cloned().collect::<Vec<_>>());
        self.release.content = self.project().save_snapshot(&snapshot).await?;
        self.release.images = images;
        self.release.services = snapshot.services();
        self.release.outcome = Outcome::Succeeded;
        self.release.step = self.release.step.max(Step::Switch);
        self.basis.snapshot = snapshot;
        let record = self.conclude().await?;
        // The next release tries again.
        drop(self.project().collect(&record).await);
        Ok(())
    }

    /// Records the outcome, with what is really left according to the basis's objects.
    async fn conclude(&mut self) -> Result<Record, Error> {
        let mut after = self.basis.clone();
        after.record.items.push(self.release.clone());
        after.settle();
        self.project().save_record(&after.record).await?;
        Ok(after.record)
    }

    pub(super) async fn save(&self) -> Result<(), Error> {
        let mut record = self.basis.record.clone();
        record.items.push(self.release.clone());
        self.project().save_record(&record).await
    }

    /// Frees the lease. If the attempt has no outcome yet, it has failed for the reason in `message`.
    pub async fn end(mut self, message: &str) {
        if self.release.outcome == Outcome::Running {
            self.note_failure(message);
            // Without this, it shows as interrupted.
            drop(self.conclude().await);
        }
        self.held.free().await;
    }

    fn note_failure(&mut self, message: &str) {
        self.release.outcome = Outcome::Failed;
        self.release.message = message.chars().take(MESSAGE_MAX).collect();
    }

    fn note_error(&mut self, error: &Error) {
        self.note_failure(&Chain(error).to_string());
    }

    pub(super) fn now(&self) -> Millis {
        self.held.clock.now()
    }

    pub(super) fn check_lease(&self) -> Result<(), Error> {
        if self.held.is_lost() { Err(Error::TakenOver) } else { Ok(()) }
    }

    pub(super) async fn reach(&mut self, step: Step) -> Result<(), Error> {
        if self.release.step == step || self.release.outcome != Outcome::Running {
            return Ok(());
        }
        self.release.step = step;
        self.save().await
    }

    pub(super) async fn begin_migration(&mut self, name: &str) -> Result<(), Error> {
        self.release.step = Step::Migrate;
        self.release.migrations.push(Migration { name: name.to_owned(), ..Migration::default() });
        self.save().await
    }

    /// Records the end of a service, if it is a migration of this attempt.
    pub(super) async fn end_migration(&mut self, name: &str, succeeded: bool) -> Result<(), Error> {
        let mut all = self.release.migrations.iter_mut();
        let Some(migration) =
            all.find(|migration| migration.name == name && migration.succeeded.is_none())
        else {
            return Ok(());
        };
        migration.succeeded = Some(succeeded);
        migration.output = self.held.project.output(name).await;
        self.save().await
    }
}
