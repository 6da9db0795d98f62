//! Commands in containers. The Engine has no call that ends one: a command that nobody waits for any
//! more is ended through the kernel, with all that it has started.

pub(super) mod family;

use std::time::Duration;

use bollard::Docker;
use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, StartExecResults};
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout_at};

use super::error::{Subject, classify, within};
use crate::runtime::{ContainerId, EXEC_OUTPUT_MAX, ExecOutcome, ExecSpec, RuntimeError, Step};

/// Setting up a command or asking how it ended; the command's own time is the caller's.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The Engine closes a command's output a moment before it knows the exit code.
pub(super) const EXIT_CODE_POLL: Duration = Duration::from_millis(10);

/// How often it is looked for a command that is to be ended: a busy Engine may start it only now.
const LOOKS: usize = 30;
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Runs a command in a container. It has ended when this returns, or will be ended at once; also if
/// nobody waits for this to return.
pub(super) async fn exec(
    docker: &Docker,
    id: &ContainerId,
    spec: &ExecSpec,
) -> Result<ExecOutcome, RuntimeError> {
    let subject = Subject::Existing(&id.0);
    let deadline = Instant::now() + spec.timeout;
    let request = CreateExecOptions {
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        cmd: Some(spec.command.clone()),
        ..CreateExecOptions::default()
    };
    // The Engine answers both calls before the command runs: a late answer is not the command's.
    let limit = spec.timeout.min(CALL_TIMEOUT);
    let create = docker.create_exec(&id.0, request);
    let exec = within(Step::Exec, subject, limit, create).await?.id;
    let command = Command {
        docker: docker.clone(),
        exec,
        container: id.clone(),
    };
    let command = Unfinished(Some(command));
    let start = docker.start_exec(command.id(), None);
    let started = within(Step::Exec, subject, limit, start).await?;
    let run = async {
        match started {
            StartExecResults::Attached {
                output,
                input: _input,
            } => collect(output).await,
            StartExecResults::Detached => Ok(Bytes::new()),
        }
    };
    let Ok(output) = timeout_at(deadline, run).await else {
        return Ok(ExecOutcome::TimedOut);
    };
    let output = output.map_err(|err| classify(Step::Exec, subject, err))?;
    loop {
        let inspect = docker.inspect_exec(command.id());
        let found = within(Step::Exec, subject, CALL_TIMEOUT, inspect).await?;
        if let (Some(code), Some(false)) = (found.exit_code, found.running) {
            command.has_ended();
            return Ok(ExecOutcome::Exited { code, output });
        }
        if Instant::now() >= deadline {
            return Ok(ExecOutcome::TimedOut);
        }
        sleep(EXIT_CODE_POLL).await;
    }
}

/// The start of a command's output; all of it is read, so that the command never blocks on us.
async fn collect(
    mut output: impl Stream<Item = Result<LogOutput, Error>> + Unpin,
) -> Result<Bytes, Error> {
    let mut kept = BytesMut::new();
    while let Some(chunk) = output.next().await {
        let chunk = chunk?.into_bytes();
        let room = EXEC_OUTPUT_MAX.saturating_sub(kept.len()).min(chunk.len());
        kept.extend_from_slice(&chunk.slice(..room));
    }
    Ok(kept.freeze())
}

/// A command that may run; it is ended when this is dropped.
struct Unfinished(Option<Command>);

struct Command {
    docker: Docker,
    /// The Engine's id of it.
    exec: String,
    container: ContainerId,
}

impl Unfinished {
    fn id(&self) -> &str {
        self.0.as_ref().map_or("", |command| &command.exec)
    }

    fn has_ended(mut self) {
        self.0 = None;
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // Without a tokio the agent is ending, and its containers are left as they are.
        if let (Some(command), Ok(tokio)) = (self.0.take(), Handle::try_current()) {
            tokio.spawn(command.end());
        }
    }
}

impl Command {
    async fn end(self) {
        for _ in 0..LOOKS {
            let inspect = self.docker.inspect_exec(&self.exec);
            let subject = Subject::Existing(&self.container.0);
            let found = match within(Step::Exec, subject, CALL_TIMEOUT, inspect).await {
                Ok(found) => found,
                // The container has ended, and everything in it.
                Err(RuntimeError::Gone { .. }) => return,
                Err(error) => {
                    tracing::debug!(%error, "the engine does not say whether a command runs");
                    sleep(LOOK_PAUSE).await;
                    continue;
                }
            };
            let pid = found.pid.and_then(|pid| u32::try_from(pid).ok());
            match (found.running, found.exit_code, pid.filter(|pid| *pid != 0)) {
                (Some(true), _, Some(pid)) => return self.kill(pid).await,
                (_, Some(_), _) => return,
                // It has not been started yet.
                _ => sleep(LOOK_PAUSE).await,
            }
        }
    }

    async fn kill(self, pid: u32) {
        let container = self.container;
        let id = container.clone();
        let ended = tokio::task::spawn_blocking(move || family::end(pid, &id.0)).await;
        match ended {
            Ok(0) => tracing::debug!(
                %container, pid, "a command that took too long cannot be seen from here, it runs on"
            ),
            Ok(processes) => tracing::debug!(%container, processes, "ended a command"),
            Err(error) => tracing::error!(%error, "ending a command broke off"),
        }
    }
}
