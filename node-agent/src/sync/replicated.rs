//! Keeps the mounts of replicated volumes in line with pods and volume processes: detaches a volume after its last pod,
//! grows it, and stops the pods of one that has failed. Never mounts; a pod does that when it starts.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use rustix::process::Signal;
use skiff_replication::{FlushRequest, Opened};
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::reconcile::View;
use super::work::PodServices;
use crate::host::process::signal_containers;
use crate::pod::observed::{ObservedPod, group_by_pod, is_running};
use crate::runtime::Runtime;
use crate::volumes::Volumes;
use crate::volumes::replicated::{Attachment, Locked, Replicated, with_volume};

/// Interval between passes while a volume is open, and before a failed step is retried.
const RESYNC: Duration = Duration::from_secs(1);
/// How long a pod that has asked for a volume may be missing from the reconciler's published view.
const VIEW_DELAY: Duration = Duration::from_secs(2);
/// The longest time that containers get to exit when Docker cannot stop them. Their replacement waits meanwhile.
const ABANDON_GRACE: Duration = Duration::from_secs(10);
/// How long Docker may take to kill a failed volume's pods.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a shutdown waits for the leader. There is none if all hosts shut down.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VolumeAction {
    /// Look up what an earlier agent has left.
    Adopt,
    /// The mounted file returns only errors: stop the pods, and unmount.
    Recover,
    /// Docker is down, and the pods must stop: end their processes, and detach.
    Abandon,
    Detach,
    Grow,
}

/// `opened` is `None` while the state of the volume process is unknown.
fn next_step(volume: &Attachment, opened: Option<Option<&Opened>>) -> Option<VolumeAction> {
    if !volume.is_adopted {
        return Some(VolumeAction::Adopt);
    }
    match (&volume.mounted, opened?) {
        (Some(name), opened) if opened.is_none_or(|opened| !opened.file.ends_with(name)) => {
            Some(VolumeAction::Recover)
        }
        _ if volume.pods.is_empty() => (!volume.is_closed).then_some(VolumeAction::Detach),
        (Some(_), Some(opened)) if opened.size_bytes > volume.size_bytes => {
            Some(VolumeAction::Grow)
        }
        _ => None,
    }
}

/// Whether a pod may start a container.
fn may_start(view: &View, uid: &str, asked: Instant) -> bool {
    match view.desired.pods.get(uid) {
        Some(pod) => !pod.terminal && pod.deletion.is_none() && !view.desired.is_halting,
        None => !view.desired.synced || asked.elapsed() < VIEW_DELAY,
    }
}

/// Whether a pod has a running container, or may start one.
fn may_run(view: &View, uid: &str, asked: Instant) -> bool {
    may_start(view, uid, asked)
        || view.observed_pods.get(uid).is_some_and(|pod| pod.all().any(is_running))
}

fn must_abandon(view: &View, volume: &Attachment) -> bool {
    view.is_docker_down
        && !volume.is_closed
        && !volume.pods.iter().any(|(uid, asked)| may_start(view, uid, *asked))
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
            if let Some(damaged) = opened.flatten().filter(|opened| volume.is_damaged(opened)) {
                supervisor.report_damage(&volume.name, damaged);
            }
            let abandon = must_abandon(&view, &volume).then_some(VolumeAction::Abandon);
            let Some(step) = next_step(&volume, opened.or(absent)).or(abandon) else {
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

/// Answers the gateways' questions until it is dropped.
pub(crate) async fn flush_for_gateways(volumes: Volumes) {
    let Ok(replicated) = volumes.replicated() else {
        return std::future::pending().await;
    };
    let answer = async |FlushRequest { pod, volume, mut reply }| {
        tokio::select! {
            answer = replicated.flush(&volume, &pod) => { reply.send(answer).ok(); }
            () = reply.closed() => {}
        }
    };
    let mut answers = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(request) = replicated.supervisor.next_flush() => answers.push(answer(request)),
            Some(()) = answers.next() => {}
            else => return,
        }
    }
}

async fn execute(
    tools: &PodServices,
    view: &View,
    volume: Locked,
    step: VolumeAction,
) -> io::Result<()> {
    let space = match tools.runtime.mount_space().await {
        Err(error) if matches!(step, VolumeAction::Adopt | VolumeAction::Grow) => {
            return Err(io::Error::other(error));
        }
        // Removing the mount point in the agent's namespace also unmounts it in Docker's.
        space => space.unwrap_or_default(),
    };
    let name = volume.name.clone();
    match step {
        VolumeAction::Adopt => {
            let volumes = tools.volumes.clone();
            let adopt = move |volume: &mut Attachment| {
                volume.inspect(&space)?;
                add_recorded_pods(&volumes, volume);
                volume.is_adopted = true;
                Ok(())
            };
            with_volume(volume, adopt).await.map(drop)
        }
        VolumeAction::Recover => {
            kill_users(tools, view, &volume).await?;
            with_volume(volume, move |volume| volume.unmount(&space)).await.map(drop)
        }
        VolumeAction::Abandon => {
            end_processes(view, &volume, ABANDON_GRACE).await;
            tools.volumes.replicated()?.detach(volume, space).await
        }
        VolumeAction::Detach => tools.volumes.replicated()?.detach(volume, space).await,
        VolumeAction::Grow => {
            let status = tools.volumes.replicated()?.supervisor.status(&name);
            let Some(opened) = status.and_then(|status| status.opened) else {
                return Ok(());
            };
            let pods: Vec<_> =
                volume.pods.keys().filter_map(|uid| view.desired.pods.get(&**uid)).collect();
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

/// Kills the pods of a volume that has failed, and says why.
async fn kill_users(tools: &PodServices, view: &View, volume: &Attachment) -> io::Result<()> {
    let name = &volume.name;
    let pods: Vec<_> = pods_of(view, volume).map(|pod| pod.pod.clone()).collect();
    if view.is_docker_down {
        end_processes(view, volume, Duration::ZERO).await;
    } else {
        tokio::time::timeout(DOCKER_TIMEOUT, kill_pods(&*tools.runtime, volume)).await??;
    }
    for pod in pods {
        let message = format!(
            "Killed the containers, because replicated volume {name} became unavailable: its process exited, \
                     its disk or file system failed, or another node took over"
        );
        tools.events.warn(&pod, "VolumeFailed", message);
    }
    Ok(())
}

fn add_recorded_pods(volumes: &Volumes, volume: &mut Attachment) {
    let recorded = volumes.stored().into_iter().filter(|uid| volumes.has_claim(uid, &volume.name));
    volume.pods.extend(recorded.map(|uid| (uid, Instant::now())));
}

fn pods_of<'a>(view: &'a View, volume: &'a Attachment) -> impl Iterator<Item = &'a ObservedPod> {
    volume.pods.keys().filter_map(|uid| view.observed_pods.get(&**uid))
}

/// Ends the processes of a volume's pods without Docker.
async fn end_processes(view: &View, volume: &Attachment, grace: Duration) {
    let send = |signal: Signal| {
        signal_containers(pods_of(view, volume).flat_map(ObservedPod::running_ids), signal)
    };
    let until = Instant::now() + grace;
    send(Signal::TERM);
    while Instant::now() < until && send(Signal::CONT) {
        sleep(RESYNC).await;
    }
    send(Signal::KILL);
}

/// Kills a volume's pods. Without their sandboxes they restart as after a reboot: with their init containers, and
/// without a back-off.
async fn kill_pods(runtime: &dyn Runtime, volume: &Attachment) -> io::Result<()> {
    let observed = group_by_pod(runtime.list().await.map_err(io::Error::other)?);
    let pods: Vec<_> = volume.pods.keys().filter_map(|uid| observed.get(&**uid)).collect();
    let mut stops = Vec::new();
    for pod in &pods {
        stops.extend(
            pod.all()
                .filter(|container| is_running(container))
                .map(|container| runtime.stop_container(&container.id, Duration::ZERO)),
        );
    }
    join_all(stops).await.into_iter().collect::<Result<(), _>>().map_err(io::Error::other)?;
    for pod in &pods {
        for sandbox in pod.sandboxes.iter().filter(|sandbox| sandbox.running) {
            runtime.remove_sandbox(&sandbox.id).await.map_err(io::Error::other)?;
        }
    }
    Ok(())
}

/// Detaches a volume at the end of a shutdown of the host. Returns once the leader has recorded that.
pub(crate) async fn hand_over(
    runtime: &dyn Runtime,
    view: &View,
    volumes: &Volumes,
    name: &str,
) -> io::Result<()> {
    let replicated: &Replicated = volumes.replicated()?;
    let mut volume = replicated.lock(name).await;
    add_recorded_pods(volumes, &mut volume);
    // Pods still run only if they could not be stopped in order.
    end_processes(view, &volume, ABANDON_GRACE).await;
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
            Some(Some(Opened { file, id: 0, size_bytes }))
        };
        let cases = [
            ("in use", Some("a"), true, opened("a", 0), None),
            ("the process has not answered yet", Some("a"), true, None, None),
            ("demoted", Some("a"), true, Some(None), Some(VolumeAction::Recover)),
            ("opened again", Some("a"), true, opened("b", 0), Some(VolumeAction::Recover)),
            ("expanded", Some("a"), true, opened("a", 9), Some(VolumeAction::Grow)),
            ("the last pod stopped", Some("a"), false, opened("a", 9), Some(VolumeAction::Detach)),
            ("a pod waits", None, true, Some(None), None),
            ("the waiting pod is gone", None, false, Some(None), Some(VolumeAction::Detach)),
        ];
        for (name, mounted, has_pod, opened, expected) in cases {
            let mut volume = Attachment::default();
            (volume.is_adopted, volume.mounted) = (true, mounted.map(Into::into));
            if has_pod {
                volume.pods.insert("uid".into(), Instant::now());
            }
            assert_eq!(next_step(&volume, opened.as_ref().map(Option::as_ref)), expected, "{name}");
        }
    }
}
