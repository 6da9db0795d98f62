//! Runs a pod's backup hook through the session protocol of `exec`.

use std::time::Duration;

use skiff_api::Object;
use skiff_streams::{End, SessionTarget, Stdio};
use tokio::time::timeout;

use super::policy::contents::Hook;
use crate::nodes::Nodes;
use crate::nodes::streams::PodLink;

/// How much of the end of a hook's standard error is kept.
const OUTPUT_BYTES_MAX: usize = 500;
const NO_TIME_LEFT: &str = "the hooks of its namespace have used up the schedule's max-hook-time";

/// Runs the pod's hook, if it has one, for at most the time that its namespace has left.
pub(super) async fn run(
    nodes: &Nodes,
    pod: &Object,
    time_left: Duration,
    output: &mut Vec<u8>,
) -> Result<(), String> {
    let Some(hook) = Hook::of(&pod.to_value())? else {
        return Ok(());
    };
    if time_left.is_zero() {
        return Err(NO_TIME_LEFT.into());
    }
    let link = PodLink {
        nodes: nodes.clone(),
        user: "skiff-backup".into(),
        node: pod.pod().and_then(|pod| pod.node.clone()).unwrap_or_default(),
        uid: pod.meta().uid.clone(),
    };
    let target = SessionTarget::Process {
        container: hook.container,
        command: Some(hook.command),
        overrides: skiff_streams::Overrides::default(),
        stdio: Stdio { stdout: true, stderr: true, ..Stdio::default() },
    };
    let session = link.open(&target).await.map_err(|status| status.message)?;
    let keep = |piece: &[u8]| {
        output.extend_from_slice(piece);
        output.drain(..output.len().saturating_sub(OUTPUT_BYTES_MAX));
    };
    match timeout(hook.timeout.min(time_left), session.wait(keep)).await {
        Ok(End::Exited(0)) => Ok(()),
        Ok(End::Exited(code)) => Err(format!("it exited with code {code}")),
        Ok(End::Failed(why)) => Err(why),
        Err(_) if time_left < hook.timeout => Err(NO_TIME_LEFT.into()),
        Err(_) => Err(format!(
            "it did not finish within {}s; raise skiff.io/backup-hook-timeout",
            hook.timeout.as_secs()
        )),
    }
}
