//! Runs exec handlers, and attributes each failure to either the container or the runtime.

use std::time::Duration;

use skiff_api::fault::{Fault, ProbeFault, StartFault};
use skiff_util::Chain;

use super::{HandlerError, HandlerSuccess, HandlerTarget};
use crate::runtime::{ExecOutcome, ExecSpec, RuntimeError};

/// Extra time that the runtime gets beyond the command's timeout, which it enforces itself. If it has not responded by
/// then, the failure is the runtime's, not the container's.
const SLACK: Duration = Duration::from_secs(5);

/// Runs a command; it succeeds with exit code 0.
pub(super) async fn run(
    target: &HandlerTarget,
    command: &[String],
    limit: Duration,
) -> Result<HandlerSuccess, HandlerError> {
    let exec = ExecSpec { command: command.to_vec(), timeout: limit };
    let run = target.runtime.exec(&target.id, &exec);
    let outcome = tokio::time::timeout(limit.saturating_add(SLACK), run).await;
    let late = |_| HandlerError::Unknown(format!("no response within {}s", limit.as_secs()));
    let outcome = outcome.map_err(late)?;
    match outcome.map_err(|error| classify_error(&error))? {
        ExecOutcome::Exited { code: 0, .. } => Ok(HandlerSuccess::Good),
        // The command and its output may have a password, and more users read Events than logs.
        ExecOutcome::Exited { code, .. } => {
            Err(HandlerError::Failed(ProbeFault::Exit(code), format!("command exited with {code}")))
        }
        ExecOutcome::TimedOut => Err(HandlerError::Failed(
            ProbeFault::Timeout,
            format!("command timed out after {}s", limit.as_secs()),
        )),
    }
}

/// Decides whether a runtime error counts against the container. A Docker outage or a full disk yields `Unknown`,
/// because it must not get the container restarted.
/// A rejection by Docker, such as "no such command", counts as a failure of the container.
fn classify_error(error: &RuntimeError) -> HandlerError {
    let message = Chain(error).to_string();
    if error.is_disk_fault() {
        return HandlerError::Unknown(message);
    }
    let fault = match error.fault() {
        Some(Fault::Start(StartFault::CommandNotFound)) => ProbeFault::Exit(127),
        Some(Fault::Start(StartFault::NotExecutable)) => ProbeFault::Exit(126),
        Some(_) | None => ProbeFault::Other,
    };
    match error {
        RuntimeError::Unreachable { .. }
        | RuntimeError::TimedOut { .. }
        | RuntimeError::Unreadable { .. }
        // Either Docker restarted and forgot the exec, or the container exited, which the next pass will see.
        | RuntimeError::Gone { .. } => HandlerError::Unknown(message),
        RuntimeError::Refused { .. }
        | RuntimeError::ImageMissing { .. }
        | RuntimeError::ImageName { .. }
        | RuntimeError::Pull { .. }
        | RuntimeError::NameTaken { .. }
        | RuntimeError::HostPort { .. } | RuntimeError::NoNetwork => HandlerError::Failed(fault, message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_fails_no_probe() {
        let message =
            "OCI runtime exec failed: write /tmp/runc-process1: no space left on device".into();
        let error = RuntimeError::Refused { step: crate::runtime::RuntimeOperation::Exec, message };
        assert!(matches!(classify_error(&error), HandlerError::Unknown(_)));
    }
}
