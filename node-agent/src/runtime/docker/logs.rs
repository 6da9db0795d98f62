//! Reads a container's log directly from Docker's log files. Docker's own log stream loses and repeats lines at
//! rotation (moby #37646), and treats each part of a long line as a separate line (moby #37681).

mod files;
mod lines;

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use bollard::Docker;
use bollard::query_parameters::{InspectContainerOptions, WaitContainerOptions};
use futures_util::{StreamExt as _, stream};
use tokio::sync::mpsc;

use super::error::{Subject, classify, optional, within};
use super::log_paths::is_cut;
use crate::runtime::{
    ContainerId, LogChunk, LogOptions, RuntimeError, RuntimeOperation, RuntimeStream,
};
use files::Files;
use lines::Lines;

/// Capacity of the queue of chunks for the client.
const WAITING_MAX: usize = 4;

/// Interval for polling the log files for new data.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Delay before retrying a failed request to wait for the container's exit.
const DOCKER_RETRY: Duration = Duration::from_secs(1);

/// Timeout for asking Docker where a log is.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);

type Out = mpsc::Sender<Result<LogChunk, RuntimeError>>;

/// Streams a container's log as whole lines, each with at most one timestamp.
pub(super) fn logs(
    docker: &Docker,
    id: &ContainerId,
    options: LogOptions,
) -> RuntimeStream<LogChunk> {
    let (docker, id) = (docker.clone(), id.clone());
    spawn_reader(move |out| async move {
        let found = docker.inspect_container(&id.0, None::<InspectContainerOptions>);
        let found = found
            .await
            .map_err(|error| classify(RuntimeOperation::Logs, Subject::Existing(&id.0), error))?;
        let path = PathBuf::from(found.log_path.unwrap_or_default());
        read(&path, end(&docker, &id), &options, &out).await
    })
}

/// Streams a complete log from a file in Docker's format.
pub(crate) fn read_file(path: PathBuf, options: LogOptions) -> RuntimeStream<LogChunk> {
    spawn_reader(move |out| async move { read(&path, async {}, &options, &out).await })
}

/// The path of a container's newest log file.
pub(super) async fn file(
    docker: &Docker,
    id: &ContainerId,
) -> Result<Option<PathBuf>, RuntimeError> {
    let options = None::<InspectContainerOptions>;
    let call = async { optional(docker.inspect_container(&id.0, options).await) };
    let found =
        within(RuntimeOperation::Logs, Subject::Existing(&id.0), INSPECT_TIMEOUT, call).await?;
    let path = found.and_then(|found| found.log_path);
    Ok(path.filter(|path| !path.is_empty()).map(PathBuf::from))
}

/// Runs `reader` in a task until it ends or the returned stream is dropped.
fn spawn_reader<F>(reader: impl FnOnce(Out) -> F) -> RuntimeStream<LogChunk>
where
    F: Future<Output = Result<(), RuntimeError>> + Send + 'static,
{
    let (out, mut chunks) = mpsc::channel(WAITING_MAX);
    let read = Box::pin(reader(out.clone()));
    tokio::spawn(async move {
        tokio::select! {
            read = read => {
                if let Err(error) = read {
                    // Sending fails only if the client has disconnected.
                    drop(out.send(Err(error)).await);
                }
            }
            () = out.closed() => {}
        }
    });
    Box::pin(stream::poll_fn(move |context| chunks.poll_recv(context)))
}

/// Sends the log at `path`. If it is followed, `end` completes when no more lines can be written.
async fn read(
    path: &Path,
    end: impl Future<Output = ()>,
    options: &LogOptions,
    out: &Out,
) -> Result<(), RuntimeError> {
    let unreadable = |source: std::io::Error| RuntimeError::Unreadable {
        step: RuntimeOperation::Logs,
        source: format!("{}: {source}", path.display()).into(),
    };
    let files = Files::open(path.to_owned(), options.follow).await;
    let mut files = files.map_err(unreadable)?;
    if let Some(lines) = options.tail {
        files.skip_to_last(lines).await.map_err(unreadable)?;
    }
    let mut lines = Lines::new(options.timestamps, options.since);
    if options.gaps && options.tail.is_none() && is_cut(path) {
        lines.begin_after_gap();
    }
    let mut end = pin!(end);
    let mut has_exited = !options.follow;
    loop {
        while let Some(records) = files.next().await.map_err(unreadable)? {
            for record in records.split_inclusive(|byte| *byte == b'\n') {
                lines.push(record);
            }
            for chunk in lines.completed() {
                send(out, chunk, &mut files).await.map_err(unreadable)?;
            }
        }
        if has_exited {
            break;
        }
        tokio::select! {
            () = &mut end => has_exited = true,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        files.open_rotated().await.map_err(unreadable)?;
    }
    for chunk in lines.rest() {
        send(out, chunk, &mut files).await.map_err(unreadable)?;
    }
    Ok(())
}

/// Sends a chunk. While waiting for a slow client, keeps opening new log files, so that rotation does not delete them
/// unread.
async fn send(out: &Out, chunk: LogChunk, files: &mut Files) -> std::io::Result<()> {
    loop {
        match tokio::time::timeout(POLL_INTERVAL, out.reserve()).await {
            Ok(Ok(permit)) => {
                permit.send(Ok(chunk));
                return Ok(());
            }
            // The client has disconnected, and this task is about to be cancelled.
            Ok(Err(_)) => return Ok(()),
            Err(_) => files.open_rotated().await?,
        }
    }
}

/// Waits until the container has exited and its log is complete.
async fn end(docker: &Docker, id: &ContainerId) {
    loop {
        let mut waits = docker.wait_container(&id.0, None::<WaitContainerOptions>);
        match waits.next().await {
            Some(Ok(_) | Err(bollard::errors::Error::DockerContainerWaitError { .. })) => return,
            Some(Err(error)) => {
                let error = classify(RuntimeOperation::Logs, Subject::Existing(&id.0), error);
                if matches!(error, RuntimeError::Gone { .. }) {
                    return;
                }
            }
            None => {}
        }
        tokio::time::sleep(DOCKER_RETRY).await;
    }
}
