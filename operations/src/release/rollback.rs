//! Plans a return to an earlier release, and carries it out as a release of its own. Also removes a project's services.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_api::Kind;
use skiff_diagnosis::plan::Plan;
use skiff_records::release::{Outcome, Release};

use super::Stored;
use super::back::{Goal, Return};
use super::back_with_data::{self, DataGoal};
use super::basis::Basis;
use super::executor::Executor;
use super::failure::Failure;
use super::opening::Purpose;
use super::project::Project;
use super::returning::{Decision, Removing, Returning, RollbackOptions};
use super::snapshot::Snapshot;
use super::target::Target;
use crate::{Error, Refusal};

const NOTHING: &str = "The failed release has left nothing to take back.";

/// What a rollback would do.
#[derive(Debug)]
pub struct Rollback {
    /// What to carry out.
    pub decision: Decision,
    /// The leader's forecast. Its notes say what happens to the data and the variables.
    pub plan: Plan,
}

impl Decision {
    /// Names the code and the data of a rollback with data.
    fn code_and_data(&self, number: u32) -> String {
        match self.data.and_then(|choice| choice.at) {
            Some(at) => format!("the code of release {number} and the data of {}", at.rfc3339()),
            None => format!("the code and the data of release {number}"),
        }
    }

    /// What to ask before it is carried out.
    #[must_use]
    pub fn question(&self, project: &str) -> String {
        match self.to {
            Return::To(number) if self.data.is_some() => {
                format!("Return {project} to {}?", self.code_and_data(number))
            }
            Return::To(number) => format!("Return {project} to release {number}?"),
            Return::Removal => format!("Remove the services of {project}?"),
            Return::Nothing => NOTHING.to_owned(),
        }
    }
}

impl Project {
    /// Forecasts a rollback. It writes nothing.
    ///
    /// # Errors
    /// If there is nothing to return to, or a request fails.
    pub async fn plan_rollback(&self, goal: Goal) -> Result<Rollback, Error> {
        let basis = Box::pin(self.preview()).await?;
        let mut rollback = Box::pin(self.plan_code(&basis, goal)).await?;
        if let Return::To(number) = rollback.decision.to {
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

    /// Forecasts a rollback with data.
    ///
    /// # Errors
    /// If there is no such release or point.
    pub async fn plan_data_rollback(&self, goal: DataGoal) -> Result<Rollback, Error> {
        let basis = Box::pin(self.preview()).await?;
        if basis.record.items.is_empty() {
            return Err(Refusal::NoRelease(self.namespace.clone()).into());
        }
        let points = self.restore_points().await?;
        let choice = back_with_data::choose(&basis.record, &points, goal)?;
        let mut rollback = Box::pin(self.plan_code(&basis, Goal::Number(choice.to))).await?;
        let now = self.now().await?;
        rollback.plan.notes.extend(choice.describe(&basis, &points, now));
        rollback.decision.data = Some(choice);
        Ok(rollback)
    }

    async fn plan_code(&self, basis: &Basis, goal: Goal) -> Result<Rollback, Error> {
        let decision = Decision::new(basis, goal)?;
        let mut notes = Vec::new();
        let target = match decision.to {
            Return::To(number) => {
                let earlier = basis.release(number)?;
                // An adopted release is not stored yet.
                let snapshot = if basis.record.current() == Some(earlier) {
                    basis.snapshot.clone()
                } else {
                    self.snapshot(&earlier.content).await?
                };
                let (renewed, kept) = basis.renewed(&snapshot);
                notes = returning_variables(&Snapshot::of(&basis.live), &renewed);
                if !kept.is_empty() {
                    let kept = kept.into_iter().collect::<Vec<_>>().join(", ");
                    notes.push(format!("It uses today's values of {kept}, from `skiff env`."));
                }
                notes.extend(snapshot.guarded(&basis.guards()).1);
                basis.restoration(&snapshot, number)
            }
            Return::Removal => {
                let mut leaving: Vec<_> = basis.live.iter().map(|(key, _)| key.clone()).collect();
                leaving.retain(|key| key.kind != Kind::PersistentVolumeClaim);
                Target { leaving, ..Target::default() }
            }
            Return::Nothing => Target::default(),
        };
        let mut plan = self.forecast(basis, &target).await?;
        plan.notes.extend(notes);
        Ok(Rollback { decision, plan })
    }

    /// Carries out a rollback. Returns what it has come to, and that as a sentence.
    ///
    /// # Errors
    /// Why it has failed, and what runs now.
    pub async fn carry_out(
        &self,
        decision: Decision,
        options: RollbackOptions,
    ) -> Result<(Return, String), Box<Failure>> {
        if decision.to == Return::Nothing {
            return Ok((Return::Nothing, NOTHING.to_owned()));
        }
        let opened = Box::pin(Executor::open(self, Purpose::Return, options.timeout)).await;
        let mut executor = opened.map_err(Failure::before_lease)?;
        let result = executor.run(Returning::new(decision, options)).await;
        let own = executor.ledger.release.number;
        let message = result.as_ref().err().map(|failure| failure.error.to_string());
        Box::pin(executor.close(&message.unwrap_or_default())).await;
        let name = &self.name;
        let done = result?;
        let sentence = match done {
            Return::To(number) if decision.data.is_some() => format!(
                "{name} runs {}, as release {own}. `skiff rollback --with-data` takes that back.",
                decision.code_and_data(number)
            ),
            Return::To(number) => {
                format!("{name} runs the code and settings of release {number}, as release {own}.")
            }
            Return::Removal => format!("The services of {name} are removed. Its data stays."),
            Return::Nothing => NOTHING.to_owned(),
        };
        Ok((done, sentence))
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
        let mut executor = Box::pin(Executor::open(self, Purpose::Return, timeout)).await?;
        let found = executor.ledger.basis.live.clone();
        let removing = Removing::new(&executor.ledger.basis, is_kept, timeout);
        let removed = executor.run(removing).await;
        Box::pin(executor.close("")).await;
        removed.map(|()| found)
    }
}

/// A note for each service whose variables get other values. It names no value.
pub(super) fn returning_variables(running: &Snapshot, earlier: &Snapshot) -> Vec<String> {
    let mut notes = Vec::new();
    let before = earlier.variables();
    for (service, now) in running.variables() {
        let Some(then) = before.get(&service) else {
            continue;
        };
        let names: BTreeSet<_> = now.keys().chain(then.keys()).map(String::as_str).collect();
        let changed: Vec<_> =
            names.into_iter().filter(|name| now.get(*name) != then.get(*name)).collect();
        if !changed.is_empty() {
            notes.push(format!(
                "It takes back these variables of {service}: {}.",
                changed.join(", ")
            ));
        }
    }
    notes
}

/// A note about the one-time steps since a release.
fn lasting_migrations(basis: &Basis, number: u32) -> Option<String> {
    let releases = &basis.record.items;
    let since = releases
        .iter()
        .rfind(|release| release.data_before.is_some() && release.returns_to <= Some(number))
        .filter(|release| release.outcome == Outcome::Succeeded)
        .map_or(number, |release| release.number.max(number));
    let mut applied = Vec::new();
    for release in releases.iter().filter(|release| release.number > since) {
        for migration in &release.migrations {
            if migration.succeeded != Some(false) {
                applied.push(format!("{} in release {}", migration.name, release.number));
            }
        }
    }
    (!applied.is_empty()).then(|| format!("The data keeps the changes of {}.", applied.join(", ")))
}
