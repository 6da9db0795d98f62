//! Reads the termination message or the last log lines of exited containers. They are read once per exit, for the pod's
//! status and the `BackOff` Event.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use skiff_api::Millis;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;

use crate::pod::observed::ObservedPods;
use crate::pod::transient::{TerminationMessage, TerminationMessages};
use crate::runtime::{ContainerId, LogOptions, ObservedContainer, Runtime};
use crate::servers::desired::Desired;
use crate::servers::events::EventType;
use crate::sync::actions::{awaits_restart, exit_code, restart_due};
use crate::sync::work::PodServices;

/// Maximum size of a termination message in bytes, as in Kubernetes.
const MESSAGE_MAX: usize = 4096;

/// Maximum lines and bytes of the log tail, as in Kubernetes.
const LINES: u64 = 80;
const LOG_MAX: usize = 2048;

/// Timeout for reading a termination message file or a log. Short, because the reconcile pass waits for the read.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of exited containers whose messages are read in one reconcile pass. The rest wait for the next pass.
const EXITS_MAX: usize = 32;

/// Caches the termination messages of exited containers.
#[derive(Default)]
pub(super) struct TerminationCache(TerminationMessages);

impl TerminationCache {
    /// All cached messages.
    pub(super) fn all(&self) -> &TerminationMessages {
        &self.0
    }

    /// Reads the messages of containers that exited since the last pass, and records Events for crashes.
    pub(super) async fn gather(
        &mut self,
        tools: &PodServices,
        desired: &Desired,
        observed_pods: &ObservedPods,
        now: Millis,
    ) {
        let exists = |id: &ContainerId| observed_pods.values().any(|pod| pod.by_id(id).is_some());
        self.0.retain(|id, _| exists(id));
        let new: Vec<&ObservedContainer> = observed_pods
            .values()
            .flat_map(|observed| observed.all())
            .filter(|container| exit_code(container).is_some())
            .filter(|container| !self.0.contains_key(&container.id))
            .take(EXITS_MAX)
            .collect();
        let read = join_all(new.iter().map(|container| read(tools, container))).await;
        for (container, output) in new.iter().zip(read) {
            record_back_off(tools, desired, observed_pods, container, now);
            self.0.insert(container.id.clone(), output);
        }
    }
}

async fn read(tools: &PodServices, container: &ObservedContainer) -> TerminationMessage {
    let id = &container.container;
    let file = tools.volumes.message_file(&id.pod.uid, &id.name, id.attempt);
    let left = tokio::time::timeout(READ_TIMEOUT, message(file)).await;
    let message = left.ok().and_then(Result::ok).unwrap_or_default();
    let mut log = String::new();
    if message.is_empty() && exit_code(container) != Some(0) {
        let tail = tail(&*tools.runtime, &container.id);
        log = tokio::time::timeout(READ_TIMEOUT, tail).await.unwrap_or_default();
    }
    TerminationMessage { message: message.into(), log: log.into() }
}

/// Reads a termination message file. The container controls its size, so at most `MESSAGE_MAX` bytes are read.
async fn message(path: PathBuf) -> io::Result<String> {
    let mut kept = Vec::new();
    File::open(path).await?.take(MESSAGE_MAX as u64).read_to_end(&mut kept).await?;
    Ok(String::from_utf8_lossy(&kept).trim_end().to_owned())
}

async fn tail(runtime: &dyn Runtime, id: &ContainerId) -> String {
    let options = LogOptions { tail: Some(LINES), ..LogOptions::default() };
    let mut chunks = runtime.logs(id, options);
    let mut bytes = Vec::new();
    while let Some(Ok(chunk)) = chunks.next().await {
        bytes.extend_from_slice(&chunk.bytes);
    }
    let start = bytes.len().saturating_sub(LOG_MAX);
    String::from_utf8_lossy(bytes.get(start..).unwrap_or_default()).trim_end().to_owned()
}

/// Records a `BackOff` Event if the crash leads to a back-off. It quotes no output, which not all its readers may see.
fn record_back_off(
    tools: &PodServices,
    desired: &Desired,
    observed_pods: &ObservedPods,
    container: &ObservedContainer,
    now: Millis,
) {
    let id = &container.container;
    let pod = desired.pods.get(&id.pod.uid);
    let Some(pod) = pod.filter(|pod| pod.deletion.is_none()) else {
        return;
    };
    let (Some(part), Some(observed)) = (pod.part(&id.name), observed_pods.get(&id.pod.uid)) else {
        return;
    };
    let is_latest = observed.latest(&id.name).is_some_and(|latest| latest.id == container.id);
    let Some((_, due)) = restart_due(pod, observed, &id.name, now) else {
        return;
    };
    let code = exit_code(container).unwrap_or_default();
    if !is_latest || due <= now || !awaits_restart(pod, observed, part, container) {
        return;
    }
    let message = format!(
        "Back-off restarting failed container {} in pod {}_{}({}), exit code {code}",
        id.name, id.pod.name, id.pod.namespace, id.pod.uid
    );
    tools.events.container((pod, &id.name), EventType::Warning, "BackOff", message);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_message_is_cut_however_large_its_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let cases = [
            // Columns: case name, file content, file length, expected termination message.
            ("a short one", "done\n".to_owned(), 5, "done".to_owned()),
            ("none", String::new(), 0, String::new()),
            (
                "a file larger than the memory",
                "x".repeat(MESSAGE_MAX + 1),
                1 << 42,
                "x".repeat(MESSAGE_MAX),
            ),
        ];
        for (name, text, length, expected) in cases {
            let path = dir.path().join(name);
            std::fs::write(&path, text).expect("a file");
            let file = std::fs::File::options().write(true).open(&path);
            file.and_then(|file| file.set_len(length)).expect("sparse");
            assert_eq!(message(path).await.expect("read"), expected, "{name}");
        }
        assert!(message(dir.path().join("missing")).await.is_err());
    }
}
