//! A deployment, as its command sees it: it has the lease from before its build until its outcome is recorded.

use std::sync::Arc;
use std::time::Duration;

use skiff_records::lease::LeaseId;
use skiff_records::release::{Release, Step};

use super::basis::Basis;
use super::executor::Executor;
use super::failure::Failure;
use super::ledger::Intent;
use super::opening::Purpose;
use super::project::Project;
use super::releasing::{Data, Options, Releasing};
use super::switch::Running;
use super::target::Target;
use super::undo::note_refusal;
use crate::Error;

/// A release in the making.
pub struct Attempt(pub(super) Executor);

impl Attempt {
    /// Records the intent. It waits up to `wait` for another command.
    ///
    /// # Errors
    /// If the project stays busy, or a request fails.
    pub async fn begin(project: &Project, intent: Intent, wait: Duration) -> Result<Self, Error> {
        Ok(Self(Box::pin(Executor::open(project, Purpose::Release(intent), wait)).await?))
    }

    /// The project as the attempt has found it.
    #[must_use]
    pub const fn basis(&self) -> &Basis {
        &self.0.ledger.basis
    }

    /// This attempt's entry in the record.
    #[must_use]
    pub const fn release(&self) -> &Release {
        &self.0.ledger.release
    }

    /// That entry, for what the command finds out before [`Self::run`].
    pub const fn release_mut(&mut self) -> &mut Release {
        &mut self.0.ledger.release
    }

    /// Turns the project's daily restore points on or off, with the attempt's next record.
    pub const fn set_daily_points(&mut self, is_on: bool) {
        self.0.ledger.basis.record.skips_daily_points = !is_on;
    }

    /// The project, with a client whose writes fail once another command has taken over.
    #[must_use]
    pub const fn project(&self) -> &Project {
        self.0.project()
    }

    /// The project's lease.
    #[must_use]
    pub const fn lease(&self) -> &LeaseId {
        self.0.lease()
    }

    /// The step Check. `force` overrides what harms only this project.
    ///
    /// # Errors
    /// Why the target is refused.
    pub async fn check(&mut self, target: &Target, force: bool) -> Result<(), Error> {
        self.release_mut().step = Step::Check;
        // A build takes long enough for someone to scale or restart a service.
        self.refresh().await?;
        self.project().check(self.basis(), target, force).await
    }

    /// Reads the project's objects again.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn refresh(&mut self) -> Result<(), Error> {
        self.0.ledger.basis.live = self.project().objects().await?;
        Ok(())
    }

    /// The steps Migrate, Switch and Watch.
    ///
    /// # Errors
    /// Why the release has failed, and what runs now.
    pub async fn run(
        &mut self,
        target: &Target,
        options: Options,
    ) -> Result<Vec<Running>, Box<Failure>> {
        self.0.run(Releasing::new(Arc::new(target.clone()), options, Data::Keep)).await
    }

    /// Like [`Self::end`], for a refusal. If the project has nothing else, no record of it stays.
    pub async fn withdraw(mut self, message: &str) {
        let is_all = self.basis().record.items.is_empty()
            && self.release().left.is_empty()
            && self.release().step <= Step::Check;
        let Project { client, namespace, .. } = self.project();
        // Without any write, the user's last command would be an earlier one.
        if is_all
            && note_refusal(client, namespace).await.is_ok()
            && self.project().delete_record().await.is_ok()
        {
            self.release_mut().number = 0;
        }
        Box::pin(self.end(message)).await;
    }

    /// Frees the lease. If the attempt has no outcome yet, it has failed for the reason in `message`.
    pub async fn end(self, message: &str) {
        Box::pin(self.0.close(message)).await;
    }
}
