//! Has a node measure, back up or remove the data of one volume. Never starts a task that is no longer due.

use std::io;
use std::time::Duration;

use skiff_api::volume::trailer::Discarded;
use skiff_api::volume::{self, Step};
use skiff_api::{Key, Kind, Object};
use skiff_backup::claim::{self, Copier, Written};
use skiff_diagnosis::alerts;
use skiff_engine::controllers::storage::copies;
use skiff_engine::controllers::storage::tasks::{self, DataLocation, VolumeTask};
use skiff_engine::object::event::{self, Note, Severity};
use skiff_engine::{Draft, State};
use skiff_store::Store;
use tokio::time::Instant;

use crate::http::progress::Progress;
use crate::nodes::volumes::transfer::Transfer;
use crate::nodes::volumes::{perform_step, update};
use crate::util::{now, stamper};

/// Interval between two measurements of a volume.
const MEASURE_EVERY: Duration = Duration::from_secs(60);
/// The shortest interval while an alert target exists, so that an alert on a full volume arrives within 90 seconds.
const MEASURE_FOR_ALERTS: Duration = Duration::from_secs(10);
/// The interval for an anonymous volume without files, whose first file ties its service to the node.
const MEASURE_EMPTY: Duration = Duration::from_secs(3);
/// The shorter interval is at least this multiple of the measurement's duration, to limit the load on the disk.
const PAUSE_FACTOR: u32 = 20;
/// Retry delay after a failed measurement or removal.
const RETRY: Duration = Duration::from_secs(10);
/// Retry delay after a failed backup.
const BACKUP_RETRY: Duration = Duration::from_secs(300);
/// Retry delay after a discarded backup. Each attempt may pause the pods for the whole limit, and uploads all data.
const DISCARDED_RETRY: Duration = Duration::from_secs(3600);

/// A volume and the task to run on it.
pub(super) type VolumeJob = (Key, VolumeTask);

/// The job's volume, if the job is still due.
fn current<'a>(state: &'a State, (key, task): &VolumeJob) -> Option<&'a Object> {
    state.get(key).filter(|volume| tasks::due(state, volume, now()).contains(task))
}

/// Runs a job. Returns the delay after which it may run again.
pub(super) async fn perform(transfer: &Transfer, job: &VolumeJob) -> Duration {
    let store = &transfer.store;
    if current(&store.state(), job).is_none() {
        return Duration::ZERO;
    }
    match &job.1 {
        // A failure is not worth a warning: the directory does not exist until the volume's first pod starts.
        VolumeTask::Measure(data) => return measure(transfer, job, data).await.unwrap_or(RETRY),
        VolumeTask::Remove(data) => {
            if let Err(error) = remove(transfer, job, data).await {
                warn(store, &job.0, "VolumeFailedDelete", &error.to_string()).await;
                return RETRY;
            }
        }
        VolumeTask::Backup(_, claim, to) => {
            let result = back_up(transfer, &job.0, claim, to).await;
            crate::telemetry::record_volume_backup(result.is_ok());
            if let Err(error) = result {
                warn(store, claim, "BackupFailed", &error.to_string()).await;
                return backup_retry(&error);
            }
        }
    }
    Duration::ZERO
}

fn backup_retry(error: &io::Error) -> Duration {
    if error.get_ref().is_some_and(|cause| cause.is::<Discarded>()) {
        DISCARDED_RETRY
    } else {
        BACKUP_RETRY
    }
}

/// The delay until a volume is measured again.
fn measure_interval(took: Duration, has_alerts: bool) -> Duration {
    if has_alerts {
        (took * PAUSE_FACTOR).clamp(MEASURE_FOR_ALERTS, MEASURE_EVERY)
    } else {
        MEASURE_EVERY
    }
}

async fn remove(transfer: &Transfer, job: &VolumeJob, data: &DataLocation) -> io::Result<()> {
    transfer.walk(data, "remove").await?;
    let write = |state: &State| current(state, job).map(tasks::removed);
    update(&transfer.store, write).await
}

async fn measure(
    transfer: &Transfer,
    job: &VolumeJob,
    data: &DataLocation,
) -> io::Result<Duration> {
    let started = Instant::now();
    let answer = transfer.walk(data, "measure").await?;
    let mut found: tasks::Measurement = serde_json::from_value(answer)?;
    let state = transfer.store.state();
    found.is_empty &=
        current(&state, job).is_some_and(|object| tasks::is_anonymous(&state, object));
    let write = |state: &State| tasks::measured(current(state, job)?, found.clone());
    update(&transfer.store, write).await?;
    if found.is_empty {
        return Ok(MEASURE_EMPTY);
    }
    let has_alerts = !alerts::targets(&transfer.store.state()).is_empty();
    Ok(measure_interval(started.elapsed(), has_alerts))
}

async fn back_up(transfer: &Transfer, volume: &Key, claim: &Key, to: &str) -> io::Result<()> {
    let store = &transfer.store;
    let from = format!("pv/{}", volume.name);
    let (location, written) = claim::back_up(&OnLeader { transfer, claim }, &from, to).await?;
    let defect =
        written.warning.map(|warning| format!("the backup at {location} is incomplete: {warning}"));
    if let Some(millis) = written.paused_millis.filter(|millis| *millis > 0) {
        // Whole seconds, so that repeated backups share one Event.
        let message =
            format!("a backup paused the claim's writers for at most {}s", millis.div_ceil(1000));
        note(store, claim, Severity::Normal, "BackupPaused", &message).await;
    }
    let earlier = incomplete_copies(&store.state(), claim);
    for message in defect.into_iter().chain(earlier) {
        warn(store, claim, "BackupIncomplete", &message).await;
    }
    Ok(())
}

pub(super) struct OnLeader<'a> {
    pub transfer: &'a Transfer,
    pub claim: &'a Key,
}

impl Copier for OnLeader<'_> {
    type Error = io::Error;

    async fn step(&self, step: Step) -> io::Result<String> {
        let written = perform_step(&self.transfer.store, self.claim, &step).await?;
        Ok(written.name.to_string())
    }

    async fn transfer(&self, from: &str, to: &str) -> io::Result<Written> {
        let progress = Progress::new();
        let source = Box::pin(self.transfer.open(from, &progress)).await?;
        Box::pin(self.transfer.write(to, source, &progress)).await
    }

    async fn annotate(&self, copy: &str, name: &str, value: &str) -> io::Result<()> {
        let write = |state: &State| {
            let mut draft = Draft::of(state.get(&Key::cluster(Kind::PersistentVolume, copy))?);
            draft.annotate(name, Some(value));
            draft.write()
        };
        update(&self.transfer.store, write).await
    }

    async fn abandon(&self, copy: &str) {
        let key = Key::cluster(Kind::PersistentVolume, copy);
        let write = |state: &State| copies::delete(state, state.get(&key)?, &mut stamper());
        if let Err(error) = update(&self.transfer.store, write).await {
            tracing::warn!(copy, %error, "cannot delete an incomplete backup");
        }
    }
}

fn incomplete_copies(state: &State, claim: &Key) -> Vec<String> {
    let volumes = state.list(Kind::PersistentVolume, None);
    volumes.filter_map(|copy| volume::leftover_warning(&copy.to_value(), claim)).collect()
}

async fn warn(store: &Store, about: &Key, reason: &str, message: &str) {
    note(store, about, Severity::Warning, reason, message).await;
}

async fn note(store: &Store, about: &Key, severity: Severity, reason: &str, message: &str) {
    let record = |state: &State| {
        let note = Note {
            about: state.get(about)?,
            severity,
            reason,
            message,
            source: "persistentvolume-controller",
        };
        Some(event::record(state, &note, &mut stamper()))
    };
    if let Err(error) = update(store, record).await {
        tracing::warn!(%error, message, "cannot record a volume event");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_shorten_the_interval_unless_measuring_is_slow() {
        let cases = [
            ("no alert target", 5, false, 60),
            ("few files", 5, true, 10),
            ("many files", 1500, true, 30),
            ("very many files", 9000, true, 60),
        ];
        for (name, took_millis, has_alerts, seconds) in cases {
            let interval = measure_interval(Duration::from_millis(took_millis), has_alerts);
            assert_eq!(interval.as_secs(), seconds, "{name}");
        }
    }
}
