//! Runs commands in containers. Docker has no call to kill an exec, so a command that times out or is abandoned is
//! killed with signals, along with its descendants.

pub(super) mod process_tree;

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
use crate::runtime::{
    ContainerId, EXEC_OUTPUT_MAX, ExecOutcome, ExecSpec, RuntimeError, RuntimeOperation,
};

/// Timeout for the Docker calls that create, start or inspect an exec. The caller sets the command's own timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval for polling the exit code. Docker closes a command's output shortly before it has the code.
pub(super) const EXIT_CODE_POLL: Duration = Duration::from_millis(10);

/// How many times to check for the PID of a command that must be killed. A busy daemon may start the command late.
const KILL_CHECKS_MAX: usize = 30;
const KILL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs a command in a container. A command that is still running when this function returns or is cancelled is killed
/// in the background.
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
    // Docker responds to the create and start calls before the command runs. A slow response therefore counts as a
    // Docker timeout, not a command timeout.
    let limit = spec.timeout.min(CALL_TIMEOUT);
    let create = docker.create_exec(&id.0, request);
    let exec = within(RuntimeOperation::Exec, subject, limit, create).await?.id;
    let command = Command { docker: docker.clone(), exec, container: id.clone() };
    let command = KillOnDrop(Some(command));
    let start = docker.start_exec(command.id(), None);
    let started = within(RuntimeOperation::Exec, subject, limit, start).await?;
    let run = async {
        match started {
            StartExecResults::Attached { output, input: _input } => collect(output).await,
            StartExecResults::Detached => Ok(Bytes::new()),
        }
    };
    let Ok(output) = timeout_at(deadline, run).await else {
        return Ok(ExecOutcome::TimedOut);
    };
    let output = output.map_err(|err| classify(RuntimeOperation::Exec, subject, err))?;
    loop {
        let inspect = docker.inspect_exec(command.id());
        let found = within(RuntimeOperation::Exec, subject, CALL_TIMEOUT, inspect).await?;
        if let (Some(code), Some(false)) = (found.exit_code, found.running) {
            command.disarm();
            return Ok(ExecOutcome::Exited { code, output });
        }
        if Instant::now() >= deadline {
            return Ok(ExecOutcome::TimedOut);
        }
        sleep(EXIT_CODE_POLL).await;
    }
}

/// Returns the start of a command's output. Reads all of it, so that the command never blocks on a full pipe.
async fn collect(
    mut output: impl Stream<Item = Result<LogOutput, Error>> + Unpin,
) -> Result<Bytes, Error> {
    let mut kept = BytesMut::new();
    while let Some(chunk) = output.next().await {
        let chunk = chunk?.into_bytes();
        let remaining = EXEC_OUTPUT_MAX.saturating_sub(kept.len()).min(chunk.len());
        kept.extend_from_slice(&chunk.slice(..remaining));
    }
    Ok(kept.freeze())
}

/// Guard that kills the command when dropped, unless it is known to have exited.
struct KillOnDrop(Option<Command>);

struct Command {
    docker: Docker,
    /// Docker's exec ID.
    exec: String,
    container: ContainerId,
}

impl KillOnDrop {
    fn id(&self) -> &str {
        self.0.as_ref().map_or("", |command| &command.exec)
    }

    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // Without a tokio runtime the agent is shutting down, and it leaves its containers untouched.
        if let (Some(command), Ok(tokio)) = (self.0.take(), Handle::try_current()) {
            tokio.spawn(command.terminate());
        }
    }
}

impl Command {
    async fn terminate(self) {
        for _ in 0..KILL_CHECKS_MAX {
            let inspect = self.docker.inspect_exec(&self.exec);
            let subject = Subject::Existing(&self.container.0);
            let found = match within(RuntimeOperation::Exec, subject, CALL_TIMEOUT, inspect).await {
                Ok(found) => found,
                // The container has exited, and the command with it.
                Err(RuntimeError::Gone { .. }) => return,
                Err(error) => {
                    tracing::debug!(%error, "cannot check whether a timed-out exec command is still running");
                    sleep(KILL_CHECK_INTERVAL).await;
                    continue;
                }
            };
            let pid = found.pid.and_then(|pid| u32::try_from(pid).ok());
            match (found.running, found.exit_code, pid.filter(|pid| *pid != 0)) {
                (Some(true), _, Some(pid)) => return self.kill(pid).await,
                (_, Some(_), _) => return,
                // The command has not started yet.
                _ => sleep(KILL_CHECK_INTERVAL).await,
            }
        }
    }

    async fn kill(self, pid: u32) {
        let container = self.container;
        let id = container.clone();
        let killed = tokio::task::spawn_blocking(move || process_tree::kill_tree(pid, &id.0)).await;
        match killed {
            Ok(0) => tracing::debug!(
                %container, pid, "cannot kill a timed-out command: its process is not visible to the agent"
            ),
            Ok(processes) => {
                tracing::debug!(%container, processes, "killed a timed-out or abandoned exec command")
            }
            Err(error) => tracing::error!(%error, "the task that kills an exec command failed"),
        }
    }
}
