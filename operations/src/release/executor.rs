//! Runs a release's state machine under the project's lease: performs its actions, and hands it what they have read.
//! It decides nothing.

use std::time::Duration;

use serde_json::Value;
use skiff_api::Key;
use skiff_backup::wire::ReleaseData;
use skiff_client::{Patch, WriteOptions};
use skiff_objects::PersistentVolumeClaim;
use skiff_records::lease::LeaseId;
use skiff_records::release::Release;
use tokio::time::{Instant, sleep};

use super::basis::Basis;
use super::lease::Held;
use super::ledger::Ledger;
use super::machine::{Action, Facts, Machine, Next};
use super::observe::Observed;
use super::opening::{Opening, Purpose};
use super::project::Project;
use crate::data::DataFailure;
use crate::data::replace::Replaced;
use crate::objects::write::Reach;
use crate::objects::{Pace, blocking, delete, with_retries};
use crate::{Error, Progress};

/// A command that has a project's lease.
pub(super) struct Executor {
    held: Held,
    pub(super) ledger: Ledger,
    pace: Pace,
}

impl Executor {
    /// Takes the lease, and runs [`Opening`]. It waits up to `wait` for other commands and their migrations.
    pub(super) async fn open(
        project: &Project,
        purpose: Purpose,
        wait: Duration,
    ) -> Result<Self, Error> {
        let deadline = Instant::now() + wait;
        let held = project.hold(deadline).await?;
        let now = held.clock.now();
        let release = Release {
            user: held.user.clone(),
            time: now.rfc3339(),
            namespace: project.namespace.clone(),
            revision: held.revision,
            ..Release::default()
        };
        let ledger = Ledger { project: project.name.clone(), basis: Basis::default(), release };
        let mut executor = Self { held, ledger, pace: Pace::default() };
        let deadline = now.after(deadline.saturating_duration_since(Instant::now()));
        match executor.run(Opening::new(purpose, deadline)).await {
            Ok(()) => Ok(executor),
            Err(error) => {
                executor.held.free().await;
                Err(error)
            }
        }
    }

    /// The project, with a client whose writes fail once another command has taken over.
    pub(super) const fn project(&self) -> &Project {
        &self.held.project
    }

    pub(super) const fn lease(&self) -> &LeaseId {
        &self.held.id
    }

    /// Runs a machine to its end.
    pub(super) async fn run<M: Machine>(&mut self, mut machine: M) -> M::Output {
        self.pace = Pace::default();
        let mut facts = Facts::default();
        let mut last = Ok(());
        loop {
            facts.now = self.held.clock.now();
            match machine.next(&mut self.ledger, &facts, last) {
                Next::Do(actions) => last = Box::pin(self.perform_all(actions, &mut facts)).await,
                Next::End(output) => return output,
            }
        }
    }

    /// Frees the lease. If the command has no outcome yet, it has failed for the reason in `message`.
    pub(super) async fn close(mut self, message: &str) {
        let actions = self.ledger.abandon(message).into_iter().collect();
        // If this fails, the attempt shows as interrupted.
        drop(Box::pin(self.perform_all(actions, &mut Facts::default())).await);
        self.held.free().await;
    }

    async fn perform_all(&mut self, actions: Vec<Action>, facts: &mut Facts) -> Result<(), Error> {
        for action in actions {
            Box::pin(self.perform(action, facts)).await?;
        }
        Ok(())
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each action")]
    async fn perform(&mut self, action: Action, facts: &mut Facts) -> Result<(), Error> {
        let project = &self.held.project;
        let client = &project.client;
        match action {
            Action::Tell(progress) => project.tell(progress),
            Action::Pause => self.pace.pause().await,
            Action::Sleep(time) => sleep(time).await,
            Action::Try(action) => drop(Box::pin(self.perform(*action, facts)).await),
            Action::ReadBasis => self.ledger.basis = project.basis().await?,
            Action::ReadObjects => self.ledger.basis.live = project.objects().await?,
            // A command that only waits makes no write that would tell it.
            Action::ReadPods(_) if self.held.is_lost() => return Err(Error::TakenOver),
            Action::ReadPods(services) => {
                facts.observed = with_retries(|| Observed::read(project, &services)).await?;
            }
            Action::ReadOutput(pod) => {
                let output = project.output(&pod).await;
                facts.outputs.insert(pod, output);
            }
            Action::ReadSnapshot(secrets) => facts.snapshot = project.snapshot(&secrets).await?,
            Action::ReadPoints => facts.points = project.restore_points().await?,
            Action::ReadProblems(key) => {
                let problems = blocking::all(client, &key).await;
                facts.problems.insert(key, problems);
            }
            Action::ReadWrites(pod) => {
                if project.on_server(&ReleaseData::IsUntouched(pod.clone())).await? {
                    facts.untouched.insert(pod);
                }
            }
            Action::Ask { service, check } => {
                let grade = project.ask(&facts.observed, &service, &check).await;
                facts.grades.insert(service, grade);
            }
            Action::Diagnose { service, subject, is_about_new_pods } => {
                let observed = &facts.observed;
                let diagnosis =
                    project.diagnose(observed, &service, subject.as_ref(), is_about_new_pods).await;
                let mut problems = diagnosis.explanation.iter().flat_map(|found| &found.problems);
                facts.cause = problems.next().map(blocking::line);
                project.tell(Progress::Failing(Box::new(diagnosis)));
            }
            Action::Check { target, force } => {
                project.check(&self.ledger.basis, &target, force).await?;
            }
            Action::AwaitBinding { claim, timeout } => {
                project.await_binding(&claim, timeout).await?
            }
            Action::SaveRecord(record) => project.save_record(&record).await?,
            Action::SaveSnapshot(parts) => project.save_snapshot(parts).await?,
            Action::CollectSnapshots(record) => project.collect(&record).await?,
            Action::Write(wanted) => {
                let written = with_retries(|| wanted.write(client, Reach::Store)).await;
                let change = written.map_err(|error| Error::writing(&wanted.key, error))?;
                project.tell(Progress::Written(wanted.key, change));
            }
            Action::Patch(key, patch) => {
                let patch = Patch::Merge(patch);
                let options = WriteOptions::default();
                with_retries(|| client.patch::<Value>(&key, None, &patch, &options)).await?;
            }
            Action::Delete { objects, timeout } => {
                let objects: Vec<_> = objects.iter().collect();
                delete::all(client, &objects, Instant::now() + timeout, &project.observer).await?;
            }
            Action::DeletePod(name) => project.delete_pod(&name).await?,
            Action::TakePoint { before, claims, pause_max, timeout } => {
                let pause_max_millis =
                    pause_max.and_then(|pause| pause.as_millis().try_into().ok());
                let step = ReleaseData::Take { before, claims, pause_max_millis };
                let taken = tokio::time::timeout(timeout, project.on_server(&step)).await;
                facts.taken = taken.map_err(|_| DataFailure::Late(timeout.as_secs()))??;
            }
            Action::StagePoint(point) => project.on_server(&ReleaseData::Stage(point)).await?,
            Action::Exchange { point, by, writes, timeout } => {
                let replaced: Replaced =
                    project.on_server(&ReleaseData::Switch { point, by, writes }).await?;
                project.tell(Progress::Note("The data is restored.".to_owned()));
                project.session().until_gone(&replaced, timeout).await?;
            }
        }
        Ok(())
    }
}

impl Project {
    async fn await_binding(&self, claim: &Key, timeout: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + timeout;
        let mut pace = Pace::default();
        while Instant::now() < deadline {
            let stored: PersistentVolumeClaim = with_retries(|| self.client.get(claim)).await?;
            if stored.status().phase() == "Bound" {
                break;
            }
            self.tell(Progress::Waiting(format!("Waiting for the volume of {}...", claim.name)));
            pace.pause().await;
        }
        Ok(())
    }
}
