//! Keeps the mounts of replicated volumes in line with pods and volume processes: detaches a volume after its last pod,
//! grows it, and stops the pods of one that has failed. Never mounts; a pod does that when it starts.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use skiff_replication::Opened;
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::reconcile::View;
use super::work::PodServices;
use crate::pod::observed::{group_by_pod, is_running};
use crate::runtime::{PodRef, Runtime};
use crate::volumes::Volumes;
use crate::volumes::replicated::{Attachment, Locked, Replicated, with_volume};

/// Interval between passes while a volume is open, and before a failed step is retried.
const RESYNC: Duration = Duration::from_secs(1);
/// How long a pod that has asked for a volume may be missing from the reconciler's published view.
const VIEW_DELAY: Duration = Duration::from_secs(2);
/// The time that containers get to exit when the host shuts down.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);
/// How long a shutdown waits for the leader. There is none if all hosts shut down.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Look up what an earlier agent has left.
    Adopt,
    /// The mounted file returns only errors: stop the pods, and unmount.
    Recover,
    Detach,
    Grow,
}

/// `opened` is `None` while the state of the volume process is unknown.
fn next_step(volume: &Attachment, opened: Option<Option<&Opened>>) -> Option<Step> {
    if !volume.is_adopted {
        return Some(Step::Adopt);
    }
    match (&volume.mounted, opened?) {
        (Some(name), opened) if opened.is_none_or(|opened| !opened.file.ends_with(name)) => {
            Some(Step::Recover)
        }
        _ if volume.pods.is_empty() => (!volume.is_closed).then_some(Step::Detach),
        (Some(_), Some(opened)) if opened.size_bytes > volume.size_bytes => Some(Step::Grow),
        _ => None,
    }
}

/// Whether a pod has a running container, or may start one.
fn may_run(view: &View, uid: &str, asked: Instant) -> bool {
    let may_start = match view.desired.pods.get(uid) {
        Some(pod) => !pod.terminal && pod.deletion.is_none(),
        None => !view.desired.synced || asked.elapsed() < VIEW_DELAY,
    };
    may_start
        || view
            .observed_pods
            .get(uid)
            .is_some_and(|pod| pod.all().any(is_running))
}

/// Runs until it is dropped. Each step has its own task, which holds the volume's lock.
pub(crate) async fn monitor(tools: Arc<PodServices>, mut view: watch::Receiver<View>) {
    let Ok(replicated) = tools.volumes.replicated() else {
        return std::future::pending().await;
    };
    let supervisor = &replicated.supervisor;
    let (mut changes, mut steps) = (supervisor.changes(), JoinSet::new());
    loop {
        let active = replicated.active();
        for mut volume in active.iter().filter_map(|name| replicated.try_lock(name)) {
            let view = view.borrow().clone();
            volume.pods.retain(|uid, asked| may_run(&view, uid, *asked));
            let status = supervisor.status(&volume.name);
            let absent = (!supervisor.holds(&volume.name)).then_some(None);
            let opened = status.as_ref().map(|status| status.opened.as_ref());
            let Some(step) = next_step(&volume, opened.or(absent)) else {
                continue;
            };
            let (tools, name) = (Arc::clone(&tools), volume.name.clone());
            steps.spawn(async move {
                if let Err(error) = execute(&tools, &view, volume, step).await {
                    tracing::warn!(volume = name, ?step, error = %Chain(&error), "an operation on a replicated volume failed");
                    return false;
                }
                true
            });
        }
        tokio::select! {
            Ok(()) = view.changed() => {}
            Ok(()) = changes.changed() => {}
            Some(Ok(true)) = steps.join_next() => {}
            () = sleep(RESYNC), if !active.is_empty() => {}
            else => return,
        }
        while steps.try_join_next().is_some() {}
    }
}

async fn execute(tools: &PodServices, view: &View, volume: Locked, step: Step) -> io::Result<()> {
    let space = tools
        .runtime
        .mount_space()
        .await
        .map_err(io::Error::other)?;
    let name = volume.name.clone();
    match step {
        Step::Adopt => {
            let volumes = tools.volumes.clone();
            let adopt = move |volume: &mut Attachment| {
                volume.inspect(&space)?;
                add_recorded_pods(&volumes, volume);
                volume.is_adopted = true;
                Ok(())
            };
            with_volume(volume, adopt).await.map(drop)
        }
        Step::Recover => {
            for pod in stop_pods(&*tools.runtime, &volume, Duration::ZERO).await? {
                let message = format!(
                    "Killed the containers, because replicated volume {name} became unavailable: its process exited, \
                     its disk failed, or another node took over"
                );
                tools.events.warn(&pod, "VolumeFailed", message);
            }
            with_volume(volume, move |volume| volume.unmount(&space))
                .await
                .map(drop)
        }
        Step::Detach => tools.volumes.replicated()?.detach(volume, space).await,
        Step::Grow => {
            let status = tools.volumes.replicated()?.supervisor.status(&name);
            let Some(opened) = status.and_then(|status| status.opened) else {
                return Ok(());
            };
            let pods = Vec::from_iter(
                volume
                    .pods
                    .keys()
                    .filter_map(|uid| view.desired.pods.get(&**uid)),
            );
            let grown = with_volume(volume, move |volume| volume.grow(&opened, &space)).await;
            grown.map(drop).inspect_err(|error| {
                for pod in pods {
                    let message = format!("Cannot grow volume {name} while it is mounted; stop its pods and start them again: {error}");
                    tools.events.warn(&pod.pod, "FileSystemResizeFailed", message);
                }
            })
        }
    }
}

fn add_recorded_pods(volumes: &Volumes, volume: &mut Attachment) {
    let recorded = volumes
        .stored()
        .into_iter()
        .filter(|uid| volumes.has_claim(uid, &volume.name));
    volume
        .pods
        .extend(recorded.map(|uid| (uid, Instant::now())));
}

/// Stops a volume's pods, and returns them. Without their sandboxes they restart as after a reboot: with their init
/// containers, and without a back-off.
async fn stop_pods(
    runtime: &dyn Runtime,
    volume: &Attachment,
    grace: Duration,
) -> io::Result<Vec<PodRef>> {
    let observed = group_by_pod(runtime.list().await.map_err(io::Error::other)?);
    let pods = Vec::from_iter(volume.pods.keys().filter_map(|uid| observed.get(&**uid)));
    let mut stops = Vec::new();
    for pod in &pods {
        stops.extend(
            pod.all()
                .filter(|one| is_running(one))
                .map(|one| runtime.stop_container(&one.id, grace)),
        );
    }
    join_all(stops)
        .await
        .into_iter()
        .collect::<Result<(), _>>()
        .map_err(io::Error::other)?;
    for pod in &pods {
        for sandbox in &pod.sandboxes {
            runtime
                .remove_sandbox(&sandbox.id)
                .await
                .map_err(io::Error::other)?;
        }
    }
    Ok(pods.iter().map(|pod| pod.pod.clone()).collect())
}

/// Stops a volume's pods and detaches it for a shutdown of the host. Returns once the leader has recorded that.
pub(crate) async fn hand_over(
    runtime: &dyn Runtime,
    volumes: &Volumes,
    name: &str,
) -> io::Result<()> {
    let replicated: &Replicated = volumes.replicated()?;
    let mut volume = replicated.lock(name).await;
    add_recorded_pods(volumes, &mut volume);
    // Docker may have stopped already, and the containers with it.
    if let Err(error) = stop_pods(runtime, &volume, SHUTDOWN_GRACE).await {
        tracing::warn!(volume = name, error = %Chain(&error), "cannot stop the pods of a replicated volume");
    }
    let space = runtime.mount_space().await.unwrap_or_default();
    replicated.detach(volume, space).await?;
    let mut changes = replicated.supervisor.changes();
    let is_writer = || {
        let report = replicated.supervisor.status(name)?.report;
        Some(report.placement?.writer? == report.run?)
    };
    let recorded = async { while is_writer() == Some(true) && changes.changed().await.is_ok() {} };
    Ok(tokio::time::timeout(CLOSE_TIMEOUT, recorded).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_stopped_only_when_their_file_is_known_to_have_failed() {
        let opened = |name: &str, size_bytes| {
            let file = format!("/proc/1/fd/3/{name}").into();
            Some(Some(Opened {
                file,
                id: 0,
                size_bytes,
            }))
        };
        let cases = [
            ("in use", Some("a"), true, opened("a", 0), None),
            (
                "the process has not answered yet",
                Some("a"),
                true,
                None,
                None,
            ),
            ("demoted", Some("a"), true, Some(None), Some(Step::Recover)),
            (
                "opened again",
                Some("a"),
                true,
                opened("b", 0),
                Some(Step::Recover),
            ),
            (
                "expanded",
                Some("a"),
                true,
                opened("a", 9),
                Some(Step::Grow),
            ),
            (
                "the last pod stopped",
                Some("a"),
                false,
                opened("a", 9),
                Some(Step::Detach),
            ),
            ("a pod waits", None, true, Some(None), None),
            (
                "the waiting pod is gone",
                None,
                false,
                Some(None),
                Some(Step::Detach),
            ),
        ];
        for (name, mounted, has_pod, opened, expected) in cases {
            let mut volume = Attachment::default();
            (volume.is_adopted, volume.mounted) = (true, mounted.map(Into::into));
            volume
                .pods
                .extend(has_pod.then(|| ("uid".into(), Instant::now())));
            assert_eq!(
                next_step(&volume, opened.as_ref().map(Option::as_ref)),
                expected,
                "{name}"
            );
        }
    }
}
