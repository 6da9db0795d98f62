//! Runs a pod to its end with the local streams, removes it, and returns its exit code. It never reports success
//! without having seen that code.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_client::{DeleteOptions, WriteOptions};
use skiff_objects::{AnyObject as _, ContainerState, Pod};
use skiff_operations::objects::blocking;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::{Container, exec, pick};
use crate::client::connect::Cluster;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print;

/// How long the exit code may take to arrive after the output has ended.
const EXIT_CODE_WAIT: Duration = Duration::from_secs(60);

/// The pod has one container, whose streams its node keeps from the start. `timeout` limits the wait for its start.
/// It waits for `secrets`, which are deleted with it.
pub(crate) async fn run(
    cluster: &Cluster,
    pod: &Pod,
    secrets: &[Value],
    timeout: Duration,
) -> Result<(), CliError> {
    let listen = |kind| signal(kind).map_err(|why| CliError::process("cannot handle signals", why));
    let mut interrupted = listen(SignalKind::interrupt())?;
    let mut terminated = listen(SignalKind::terminate())?;
    let client = &cluster.client;
    let options = WriteOptions::default();
    let scope = Some(cluster.namespace.as_str());
    let created: Pod = client.create(Kind::Pod, scope, pod, &options).await?;
    let container = pick::container(cluster, &created, None, true)?;
    let has_terminal = pod.spec().containers().iter().any(|container| container.tty());
    let ended = tokio::select! {
        ended = Box::pin(async {
            create_for(cluster, &created, secrets).await?;
            follow(&container, has_terminal, timeout).await
        }) => ended,
        _ = interrupted.recv() => Err(CliError::Exited(130)),
        _ = terminated.recv() => Err(CliError::Exited(143)),
    };
    let name = &container.pod.name;
    // The command may be in the middle of its work.
    if matches!(ended, Err(CliError::Client(_) | CliError::Process { .. })) {
        print::note(&format!("pod/{name} is kept, with its output; it may still run."));
        return ended;
    }
    let deleted = client.delete(&container.pod, &DeleteOptions::default()).await;
    if deleted.is_err_and(|error| !error.is_not_found()) {
        print::warning(&format!("pod/{name} could not be deleted"));
    }
    ended
}

async fn create_for(cluster: &Cluster, pod: &Pod, secrets: &[Value]) -> Result<(), CliError> {
    let meta = pod.metadata();
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": meta.name(), "uid": meta.uid()});
    for mut secret in secrets.iter().cloned() {
        secret.metadata_mut().set_owner_references([owner.clone()]);
        let options = WriteOptions::default();
        let _: Value = cluster
            .client
            .create(Kind::Secret, Some(&cluster.namespace), &secret, &options)
            .await?;
    }
    Ok(())
}

async fn follow(
    container: &Container<'_>,
    has_terminal: bool,
    timeout: Duration,
) -> Result<(), CliError> {
    let has_started = |state: &ContainerState| state.has_running() || state.has_terminated();
    if until(container, timeout, has_started).await?.is_none() {
        let state = format!("pod/{} has not started", container.pod.name);
        return Err(CliError::Timeout {
            message: blocking::explained(container.client, &container.pod, &state).await,
            code: EXIT_TIMEOUT,
        });
    }
    let server = container.open(&[""; 0], true, has_terminal).await?;
    exec::relay(server, true, has_terminal).await?;
    let state = until(container, EXIT_CODE_WAIT, |state| state.has_terminated()).await?;
    match state.as_ref().map(ContainerState::terminated) {
        Some(end) if end.exit_code() == 0 => Ok(()),
        Some(end) => {
            // Docker's reason why the program did not start.
            if let Some(why) = end.message_opt() {
                print::note(why);
            }
            Err(CliError::Exited(end.exit_code().try_into().unwrap_or(u8::MAX)))
        }
        None => {
            Err(CliError::process("the command's exit code is unknown", "its output has ended"))
        }
    }
}

/// Waits for a state of the container. `None` if the time or the pod ends without it.
async fn until(
    container: &Container<'_>,
    timeout: Duration,
    is_reached: impl Fn(&ContainerState) -> bool,
) -> Result<Option<ContainerState>, CliError> {
    let deadline = Instant::now() + timeout;
    loop {
        let pod: Pod = container.client.get(&container.pod).await?;
        let state = pod
            .status()
            .container_statuses()
            .iter()
            .map(|status| status.state())
            .find(|state| is_reached(state));
        if state.is_some() || pod.status().phase() == "Failed" || Instant::now() >= deadline {
            return Ok(state.cloned());
        }
        sleep(pick::POLL_INTERVAL).await;
    }
}
