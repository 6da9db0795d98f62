//! Returns a project to an earlier release, as a release of its own, or removes its services.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_api::Kind;
use skiff_diagnosis::plan::Plan;
use skiff_engine::policy::release::{Action, Outcome, Release};
use tokio::time::Instant;

use super::Stored;
use super::attempt::{Aftermath, Attempt, Failure, Intent, Options};
use super::back::{self, Goal, Restoration, Return};
use super::basis::Basis;
use super::project::Project;
use super::target::Target;
use crate::objects::delete;
use crate::{Error, Refusal};

const NOTHING: &str = "The failed release has left nothing to take back.";

/// What a rollback would do.
#[derive(Debug)]
pub struct Rollback {
    /// Where it returns to.
    pub to: Return,
    /// The leader's forecast. Its notes name the migrations whose changes stay.
    pub plan: Plan,
}

impl Return {
    /// What to ask before it is carried out.
    #[must_use]
    pub fn question(self, project: &str) -> String {
        match self {
            Self::To(number) => format!("Return {project} to release {number}?"),
            Self::Removal => format!("Remove the services of {project}?"),
            Self::Nothing => NOTHING.to_owned(),
        }
    }
}

fn is_data((key, _): &Stored) -> bool {
    key.kind == Kind::PersistentVolumeClaim
}

impl Project {
    /// Forecasts a rollback. It writes nothing.
    ///
    /// # Errors
    /// If there is nothing to return to, or a request fails.
    pub async fn plan_rollback(&self, goal: Goal) -> Result<Rollback, Error> {
        let basis = Box::pin(self.preview()).await?;
        let mut rollback = Box::pin(self.plan_code(&basis, goal)).await?;
        if let Return::To(number) = rollback.to {
            rollback.plan.notes.extend(lasting_migrations(&basis, number));
            let is_later_with_data =
                |release: &Release| release.number > number && release.data_before.is_some();
            if basis.record.current().is_some_and(is_later_with_data) {
                let note = "The data stays as the last rollback has restored it; --with-data returns it too.";
                rollback.plan.notes.push(note.to_owned());
            }
        }
        Ok(rollback)
    }

    pub(super) async fn plan_code(&self, basis: &Basis, goal: Goal) -> Result<Rollback, Error> {
        let to = back::choose(basis, goal)?;
        let target = match to {
            Return::To(number) => self.restoration(basis, number).await?.1,
            Return::Removal => {
                let leaving = basis.live.iter().filter(|stored| !is_data(stored));
                Target {
                    leaving: leaving.map(|(key, _)| key.clone()).collect(),
                    ..Target::default()
                }
            }
            Return::Nothing => Target::default(),
        };
        let plan = self.forecast(basis, &target).await?;
        Ok(Rollback { to, plan })
    }

    async fn restoration(&self, basis: &Basis, number: u32) -> Result<(Release, Target), Error> {
        let release = basis.record.good().find(|release| release.number == number);
        let release = release.ok_or(Refusal::NoSuchRelease(number))?;
        let snapshot = if basis.record.current() == Some(release) {
            basis.snapshot.clone()
        } else {
            self.snapshot(release).await?
        };
        let restoration = Restoration {
            snapshot: &snapshot,
            namespace: &self.namespace,
            live: &basis.live,
            replicas: back::replicas_after(basis.record.items.iter(), number),
            kept: &BTreeSet::new(),
        };
        Ok((release.clone(), restoration.target()))
    }

    /// Carries out a rollback, and returns its result as a sentence. `force` skips the checks.
    ///
    /// # Errors
    /// Why it has failed, and what runs now.
    pub async fn carry_out(
        &self,
        to: Return,
        timeout: Duration,
        force: bool,
    ) -> Result<String, Box<Failure>> {
        let name = &self.name;
        match to {
            Return::To(number) => {
                let own = Box::pin(self.roll_back(number, timeout, force)).await?;
                Ok(format!(
                    "{name} runs the code and settings of release {number}, as release {own}."
                ))
            }
            Return::Removal => {
                Box::pin(self.remove(timeout, is_data)).await.map_err(unchanged)?;
                Ok(format!("The services of {name} are removed. Its data stays."))
            }
            Return::Nothing => Ok(NOTHING.to_owned()),
        }
    }

    /// Makes a release with the code and settings of an earlier one, and returns its number.
    async fn roll_back(
        &self,
        number: u32,
        timeout: Duration,
        force: bool,
    ) -> Result<u32, Box<Failure>> {
        let intent = Intent { action: Action::Rollback, ..Intent::default() };
        let begun = Box::pin(Attempt::begin(self, intent, timeout)).await;
        let mut attempt = begun.map_err(unchanged)?;
        let options = Options {
            timeout,
            watch: Duration::ZERO,
            is_patient: true,
            checks_answers: !force,
            takes_point: true,
        };
        let result = match Box::pin(prepare(&mut attempt, number, force)).await {
            Ok(target) => Box::pin(attempt.run(&target, options)).await,
            Err(error) => Err(unchanged(error)),
        };
        let own = attempt.release.number;
        let message = result.as_ref().err().map(|failure| failure.error.to_string());
        attempt.end(&message.unwrap_or_default()).await;
        result.map(|_| own)
    }

    /// Deletes the project's objects, except those that `is_kept`. Its releases stay. Returns all that it has found.
    ///
    /// # Errors
    /// If the project stays busy, or an object still exists after `timeout`.
    pub async fn remove(
        &self,
        timeout: Duration,
        is_kept: impl Fn(&Stored) -> bool,
    ) -> Result<Vec<Stored>, Error> {
        let (held, mut basis) = self.open(timeout).await?;
        let project = &held.project;
        let found = basis.live.clone();
        let removed = async {
            if !basis.record.items.is_empty() {
                project.save_record(&basis.record).await?;
            }
            let deadline = Instant::now() + timeout;
            for leaving in super::dependencies::deletion_order(&found, |stored| !is_kept(stored)) {
                delete::all(&project.client, &leaving, deadline, &project.observer).await?;
            }
            if basis.record.unfinished().is_some() {
                basis.live.retain(&is_kept);
                basis.settle();
                project.save_record(&basis.record).await?;
            }
            Ok(())
        };
        let removed: Result<(), Error> = Box::pin(removed).await;
        held.free().await;
        removed.map(|()| found)
    }
}

pub(super) fn unchanged(error: Error) -> Box<Failure> {
    Box::new(Failure {
        number: 0,
        error,
        aftermath: Aftermath::Unchanged,
        migrations: Vec::new(),
        rollback: String::new(),
    })
}

pub(super) async fn prepare(
    attempt: &mut Attempt,
    number: u32,
    force: bool,
) -> Result<Target, Error> {
    attempt.release.returns_to = Some(number);
    let basis = attempt.basis();
    back::choose(basis, Goal::Number(number))?;
    let (earlier, target) = attempt.project().restoration(basis, number).await?;
    let current = basis.images();
    let is_replaced = |name: &String| {
        let images = earlier.images.get(name).zip(current.get(name));
        images.is_some_and(|(then, now)| then.name == now.name && then.digest != now.digest)
    };
    let mut images = earlier.images.iter();
    if let Some((_, image)) = images.find(|(name, _)| !force && is_replaced(name)) {
        return Err(Refusal::ImageReplaced(image.name.clone()).into());
    }
    attempt.release.source = earlier.source;
    attempt.release.migrate = earlier.migrate;
    attempt.release.images = earlier.images;
    attempt.check(&target, force).await?;
    Ok(target)
}

/// A note about the one-time steps since a release.
fn lasting_migrations(basis: &Basis, number: u32) -> Option<String> {
    let mut newest_first = basis.record.items.iter().rev();
    let is_restored =
        |release: &&Release| release.data_before.is_some() && release.returns_to <= Some(number);
    let restored =
        newest_first.find(is_restored).filter(|release| release.outcome == Outcome::Succeeded);
    let since = restored.map_or(number, |release| release.number.max(number));
    let later = basis.record.items.iter().filter(|release| release.number > since);
    let applied = later.flat_map(|release| {
        let all = release.migrations.iter();
        let applied = all.filter(|migration| migration.succeeded != Some(false));
        applied.map(|migration| format!("{} in release {}", migration.name, release.number))
    });
    let applied = applied.into_iter().collect::<Vec<_>>().join(", ");
    (!applied.is_empty()).then(|| format!("The data keeps the changes of {applied}."))
}
