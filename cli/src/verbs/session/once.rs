//! Runs a pod to its end with the local streams, removes it, and returns its exit code. It never reports success
//! without having seen that code.

use std::fs::File;
use std::io::{self, Write as _};
use std::time::Duration;

use skiff_api::k8s_openapi::api::core::v1::{ContainerState, Pod};
use skiff_api::{Kind, Subresource};
use skiff_client::request::object_path;
use skiff_client::{DeleteOptions, Request, WriteOptions};
use skiff_operations::objects::blocking;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::{Container, exec, pick, relay_streams};
use crate::client::connect::Cluster;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print;

/// How long the exit code may take to arrive after the output has ended.
const EXIT_CODE_WAIT: Duration = Duration::from_secs(60);

/// The pod has one container, with `stdinOnce`. `timeout` limits the wait for its start.
pub(crate) async fn run(cluster: &Cluster, pod: &Pod, timeout: Duration) -> Result<(), CliError> {
    let listen = |kind| signal(kind).map_err(|why| CliError::process("cannot handle signals", why));
    let mut interrupted = listen(SignalKind::interrupt())?;
    let mut terminated = listen(SignalKind::terminate())?;
    let client = &cluster.client;
    let options = WriteOptions::default();
    let scope = Some(cluster.namespace.as_str());
    let created: skiff_objects::Pod = client
        .create(Kind::Pod, scope, &serde_json::json!(pod), &options)
        .await?;
    let container = pick::container(cluster, &created, None, true)?;
    let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let has_terminal = containers.any(|one| one.tty == Some(true));
    let ended = tokio::select! {
        ended = Box::pin(follow(&container, has_terminal, timeout)) => ended,
        _ = interrupted.recv() => Err(CliError::Exited(130)),
        _ = terminated.recv() => Err(CliError::Exited(143)),
    };
    let name = &container.pod.name;
    // The command may be in the middle of its work.
    if matches!(ended, Err(CliError::Client(_) | CliError::Process { .. })) {
        print::note(&format!(
            "pod/{name} is kept, with its output; it may still run."
        ));
        return ended;
    }
    let deleted = client
        .delete(&container.pod, &DeleteOptions::default())
        .await;
    if deleted.is_err_and(|error| !error.is_not_found()) {
        print::warning(&format!("pod/{name} could not be deleted"));
    }
    ended
}

async fn follow(
    container: &Container<'_>,
    has_terminal: bool,
    timeout: Duration,
) -> Result<(), CliError> {
    let has_started =
        |state: &ContainerState| state.running.is_some() || state.terminated.is_some();
    if until(container, timeout, has_started).await?.is_none() {
        let state = format!("pod/{} has not started", container.pod.name);
        return Err(CliError::Timeout {
            message: blocking::explained(container.client, &container.pod, &state).await,
            code: EXIT_TIMEOUT,
        });
    }
    match has_terminal {
        true => join_terminal(container).await?,
        false => Box::pin(join_pipes(container)).await?,
    }
    let state = until(container, EXIT_CODE_WAIT, |state| {
        state.terminated.is_some()
    })
    .await?;
    match state.and_then(|state| state.terminated) {
        Some(end) if end.exit_code == 0 => Ok(()),
        Some(end) => Err(CliError::Exited(
            end.exit_code.try_into().unwrap_or(u8::MAX),
        )),
        None => Err(CliError::process(
            "the command's exit code is unknown",
            "its output has ended",
        )),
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
        let status = pod.status.unwrap_or_default();
        let mut states = status
            .container_statuses
            .into_iter()
            .flatten()
            .filter_map(|one| one.state);
        let state = states.find(&is_reached);
        if state.is_some()
            || status.phase.as_deref() == Some("Failed")
            || Instant::now() >= deadline
        {
            return Ok(state);
        }
        sleep(pick::POLL_INTERVAL).await;
    }
}

/// Takes the output from the log, because an attachment lacks what was printed before it.
async fn join_pipes(container: &Container<'_>) -> Result<(), CliError> {
    let input = async {
        // An attachment fails if the command has already ended.
        if let Ok(server) = container.open(&[""; 0], true, false).await {
            let unheard = || {
                File::options()
                    .write(true)
                    .open("/dev/null")
                    .map_err(CliError::Output)
            };
            let streams = [unheard()?.into(), unheard()?.into()];
            drop(relay_streams(server, Some(Box::new(io::stdin())), streams.map(Some)).await);
        }
        std::future::pending().await
    };
    let to_stderr = |bytes: &[u8]| io::stderr().write_all(bytes).map_err(print::failed);
    let output = async {
        let out = print_log(container, "Stdout", true, print::bytes);
        tokio::try_join!(out, print_log(container, "Stderr", true, to_stderr)).map(drop)
    };
    tokio::select! {
        failed = input => failed,
        ended = output => ended,
    }
}

async fn join_terminal(container: &Container<'_>) -> Result<(), CliError> {
    let attached = container.open(&[""; 0], true, true).await;
    print_log(container, "All", attached.is_err(), print::bytes).await?;
    match attached {
        Ok(server) => {
            print::note("If you don't see a command prompt, try pressing enter.");
            exec::relay(server, true, true).await
        }
        Err(_) => Ok(()),
    }
}

async fn print_log(
    container: &Container<'_>,
    stream: &str,
    follows: bool,
    print: impl Fn(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let request = Request::get(object_path(&container.pod, Some(Subresource::Log)));
    let request = request
        .query("stream", stream)
        .query("follow", follows.to_string());
    let mut log = container.client.stream(request).await?;
    while let Some(piece) = log.next().await? {
        print(&piece)?;
    }
    Ok(())
}
