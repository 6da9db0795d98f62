//! Scripted behavior of simulated containers, and faults that tests can inject.

use std::time::Duration;

/// How the containers of an image behave after they start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Program {
    /// Run until SIGTERM or SIGKILL.
    Serve,
    /// Ignore SIGTERM and run until SIGKILL.
    IgnoreSigterm,
    /// Write to the log, and exit after a fixed time.
    Exit {
        /// How long each container runs. With zero, it has already exited when the start call returns.
        after: Duration,
        /// The container's exit code.
        code: i64,
        /// What the container writes to stderr.
        log: String,
    },
    /// Fail to start permanently, with this error message.
    Unstartable(String),
}

/// An injected failure of a runtime call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Docker is unreachable.
    Unreachable,
    /// The call times out without having any effect.
    TimedOut,
    /// The call is rejected with this message.
    Refused(String),
}
