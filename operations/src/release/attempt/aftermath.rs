//! Takes a failed release back where that is safe, and says what runs afterwards.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_engine::policy::release::Outcome;
use skiff_util::Chain;

use super::{Attempt, Options};
use crate::release::back::{self, Restoration};
use crate::release::switch::Switch;
use crate::{Error, Fault, Progress};

/// The least time that the previous release gets to run again, however short the timeout was.
const RETURN_TIME_MIN: Duration = Duration::from_secs(120);

/// A failed release.
#[derive(Debug)]
pub struct Failure {
    /// Its number.
    pub number: u32,
    /// Why it has failed.
    pub error: Error,
    /// What runs now.
    pub aftermath: Aftermath,
    /// The one-time steps that have succeeded or may still do so. Their changes stay.
    pub migrations: Vec<String>,
    /// The command that brings the previous release back.
    pub rollback: String,
}

/// What runs after a failed release.
#[derive(Debug)]
pub enum Aftermath {
    /// It has changed nothing.
    Unchanged,
    /// Nothing ran before, so it stays for inspection.
    First,
    /// The previous release runs again.
    TakenBack {
        /// That release.
        to: u32,
        /// The services that keep their new image.
        kept: BTreeSet<String>,
        /// The services that did not run meanwhile.
        stopped: Vec<String>,
        /// A service that ran before the migrations, and fails since.
        broken: Option<String>,
    },
    /// It serves visitors after a migration, with which the previous release may not work.
    Stays,
    /// A rollback with data has begun to write. It is not taken back, because the data may have been exchanged.
    Unfinished,
    /// Taking it back has failed too.
    NotTakenBack(Box<Error>),
    /// Someone else has changed the project, or the servers do not answer.
    Unknown,
}

impl Failure {
    /// What runs now, and what the user can do, in sentences.
    #[must_use]
    pub fn advice(&self) -> Vec<String> {
        let Self { number, rollback, .. } = self;
        let mut lines = match &self.aftermath {
            Aftermath::Unchanged | Aftermath::Unknown => Vec::new(),
            Aftermath::First => vec![format!(
                "Release {number} stays for inspection, because nothing ran before it."
            )],
            Aftermath::TakenBack { to, broken: Some(service), .. } => vec![format!(
                "Release {number} was taken back, but {service} of release {to} FAILS since the migration. Deploy a fix, or restore the data: {rollback} --with-data --data-before {number}"
            )],
            Aftermath::TakenBack { to, kept, stopped, .. }
                if kept.is_empty() && !stopped.is_empty() =>
            {
                vec![format!(
                    "Release {number} was taken back. The previous version keeps serving: release {to}. Down meanwhile: {}.",
                    stopped.join(", ")
                )]
            }
            Aftermath::TakenBack { to, kept, .. } if kept.is_empty() => vec![format!(
                "Release {number} was taken back. The previous version keeps serving: release {to}."
            )],
            Aftermath::TakenBack { to, kept, .. } => {
                let kept = kept.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
                vec![
                    format!("Release {number} was taken back to release {to}, except for {kept}."),
                    format!(
                        "The failed version stays for {kept}, which may be DOWN. A new image may have changed a service's files, or replaced the older image. To go back anyway: {rollback}"
                    ),
                ]
            }
            Aftermath::Stays => vec![format!(
                "Release {number} stays, because it serves visitors after a migration. If the previous code works with the migrated data: {rollback}"
            )],
            Aftermath::Unfinished => vec![format!(
                "The rollback is unfinished. Repeat it to finish it. If it has restored the data, this returns to before it: {rollback} --with-data"
            )],
            Aftermath::NotTakenBack(error) => vec![format!(
                "Taking release {number} back has failed too: {}. To try again: {rollback}",
                Chain(&**error)
            )],
        };
        if !self.migrations.is_empty() && !lines.is_empty() {
            let names = self.migrations.join(", ");
            lines.push(format!("The data keeps the changes of {names}."));
        }
        lines
    }
}

impl Attempt {
    pub(super) fn failure(&self, error: Error, aftermath: Aftermath) -> Box<Failure> {
        let all = self.release.migrations.iter();
        let applied = all.filter(|migration| migration.succeeded != Some(false));
        let project = self.project();
        let number = self.basis.record.current().map_or(0, |release| release.number);
        Box::new(Failure {
            number: self.release.number,
            error,
            aftermath,
            migrations: applied.map(|migration| migration.name.clone()).collect(),
            rollback: format!(
                "skiff rollback {number} -p {} -n {}",
                project.name, project.namespace
            ),
        })
    }

    pub(super) async fn take_back(
        &mut self,
        error: Error,
        switch: &Switch<'_>,
        options: Options,
    ) -> Box<Failure> {
        if matches!(error, Error::TakenOver) {
            return self.failure(error, Aftermath::Unknown);
        }
        let is_replaced =
            matches!(&error, Error::Service { fault, .. } if *fault == Fault::Replaced);
        let former = self.basis.record.current().map(|release| release.number);
        let has_migrated = !self.release.migrations.is_empty();
        let aftermath = match former.filter(|_| !self.basis.is_down()) {
            _ if is_replaced => Aftermath::Unknown,
            None => Aftermath::First,
            Some(_) if has_migrated && switch.serves_visitors() => Aftermath::Stays,
            Some(to) => match self.return_to(to, switch, options).await {
                Ok(kept) => Aftermath::TakenBack {
                    to,
                    kept,
                    stopped: switch.stopped(),
                    broken: switch.broken_by_migration().await,
                },
                Err(error) => Aftermath::NotTakenBack(Box::new(error)),
            },
        };
        self.note_error(&error);
        if matches!(&aftermath, Aftermath::TakenBack { kept, .. } if kept.is_empty()) {
            self.release.outcome = Outcome::TakenBack;
        }
        // Without a record of its end, the attempt shows as interrupted.
        if let Ok(live) = self.project().objects().await {
            self.basis.live = live;
            drop(self.conclude().await);
        }
        self.failure(error, aftermath)
    }

    /// Brings the current release back. Returns the services that keep their new image.
    async fn return_to(
        &mut self,
        number: u32,
        failed: &Switch<'_>,
        options: Options,
    ) -> Result<BTreeSet<String>, Error> {
        self.project().tell(Progress::TakingBack(number));
        self.basis.live = self.project().objects().await?;
        let basis = &self.basis;
        let mut started = failed.started();
        // What an earlier attempt has left may have run at any time since.
        let earlier = basis.live.iter().filter(|(key, _)| basis.is_left(key));
        started.extend(earlier.map(|(key, _)| key.name.to_string()));
        let kept = back::kept(&basis.snapshot, &basis.live, &started);
        let releases = basis.record.items.iter().chain([&self.release]);
        let restoration = Restoration {
            snapshot: &basis.snapshot,
            namespace: &basis.namespace,
            live: &basis.live,
            replicas: back::replicas_after(releases, number),
            kept: &kept,
        };
        let target = restoration.changes();
        let options = Options {
            timeout: options.timeout.max(RETURN_TIME_MIN),
            watch: Duration::ZERO,
            is_patient: true,
            checks_answers: false,
            takes_point: false,
        };
        let step = self.release.step;
        let mut switch = Switch::prepare(self, &target, options).await?;
        switch.expect(&failed.grades);
        let result = Box::pin(switch.run(self)).await;
        self.release.step = step;
        self.remove_checks(&switch.checked()).await?;
        if result.is_err() {
            // The previous version is the best that there is, even if it no longer answers as it did.
            switch.free_held_pods().await?;
        }
        result.map(|_| kept)
    }
}
