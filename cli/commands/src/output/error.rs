//! The CLI's error type. Each error has a one-line message and an exit code.

use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use skiff_api::jsonpath::PathError;
use skiff_api::manifest::{ManifestError, Place};
use skiff_client::{ClientError, ConfigError};

/// Exit code of `apply --wait` and `rollout status` when a workload has failed, and of `status` on a problem.
pub(crate) const EXIT_FAILED: u8 = 2;

/// Exit code when a wait times out.
pub(crate) const EXIT_TIMEOUT: u8 = 3;

/// Exit code of an agent or server that the cluster rejects. Restarting it with the same configuration would fail again.
pub const EXIT_REFUSED: u8 = 4;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// A process is too old to be upgraded to this version.
    #[error(transparent)]
    TooOld(#[from] skiff_upgrade::compatibility::TooOld),
    /// The arguments are invalid or cannot be carried out.
    #[error("{0}")]
    Usage(String),
    /// The arguments name a kind that is unknown or has not been discovered yet.
    #[error("the server doesn't have a resource type {0:?}")]
    UnknownKind(String),
    /// The kubeconfig is missing or invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The configuration file of a server or an agent is invalid.
    #[error(transparent)]
    ConfigFile(Box<dyn Error + Send + Sync>),
    /// A request failed.
    #[error("{}", format_client_error(.0))]
    Client(#[from] ClientError),
    /// A request for an object from a manifest failed.
    #[error("{place}: {}", format_client_error(source))]
    At {
        /// The object's file and line.
        place: Place,
        /// The request's error.
        source: ClientError,
    },
    /// A document in a manifest is invalid.
    #[error("{place}: {message}")]
    Document {
        /// The document's file and line.
        place: Place,
        /// What is wrong with the document.
        message: String,
    },
    /// A manifest cannot be parsed.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// A file cannot be read or written.
    #[error("cannot {doing} {}", path.display())]
    File {
        /// The attempted operation, such as `read` or `write`.
        doing: &'static str,
        /// The file's path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The reader closed standard output, as `head` does. This exits with 0.
    #[error("standard output was closed")]
    Closed,
    /// Standard output cannot be written.
    #[error("cannot write to standard output")]
    Output(#[source] std::io::Error),
    /// An operation or an awaited workload failed.
    #[error("{0}")]
    Failed(String),
    /// A wait timed out. As in kubectl, `code` depends on the command.
    #[error("{message}")]
    Timeout {
        /// Describes what was being waited for.
        message: String,
        /// The exit code.
        code: u8,
    },
    /// An operation failed with an underlying error, such as a pod session or a component of `dev`, `server` or
    /// `agent`.
    #[error("{doing}")]
    Process {
        /// What failed, such as `cannot listen on 0.0.0.0:6443`.
        doing: String,
        /// The underlying error.
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
    /// The cluster rejected this agent or server.
    #[error("{doing}")]
    Refused {
        /// What failed.
        doing: String,
        /// The reason for the rejection, and how to fix it.
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
    /// A command in a container exited with this code.
    #[error("command terminated with exit code {0}")]
    Exited(u8),
    /// Like `Exited`, for a command whose output must get no addition, as under Docker.
    #[error("command terminated with exit code {0}")]
    ExitedQuietly(u8),
    /// `skiff status` has printed a problem.
    #[error("the cluster has a problem")]
    Unhealthy,
    /// A plan was printed, and has this exit code.
    #[error("the plan has changes")]
    Planned(u8),
    /// The individual errors have already been printed.
    #[error("some operations failed")]
    Reported,
}

impl From<PathError> for CliError {
    fn from(error: PathError) -> Self {
        Self::Usage(error.to_string())
    }
}

impl CliError {
    /// A [`CliError::Usage`] with a fixed message.
    pub fn usage(message: &str) -> Self {
        Self::Usage(message.to_owned())
    }

    /// A [`CliError::Process`]. `doing` says what failed, and `source` says why.
    pub fn process(
        doing: impl Into<String>,
        source: impl Into<Box<dyn Error + Send + Sync>>,
    ) -> Self {
        let (doing, source) = (doing.into(), source.into());
        Self::Process { doing, source }
    }

    /// A function for `map_err` that turns an I/O error on `path` into a [`CliError::File`].
    pub fn file(doing: &'static str, path: &Path) -> impl Fn(std::io::Error) -> Self + Copy {
        move |source| Self::File { doing, path: path.to_owned(), source }
    }

    /// The exit code of the process.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Closed => 0,
            Self::Failed(_) | Self::Unhealthy => EXIT_FAILED,
            Self::Timeout { code, .. }
            | Self::Exited(code)
            | Self::ExitedQuietly(code)
            | Self::Planned(code) => *code,
            Self::Refused { .. } => EXIT_REFUSED,
            Self::ConfigFile(_)
            | Self::Usage(_)
            | Self::TooOld(_)
            | Self::UnknownKind(_)
            | Self::Config(_)
            | Self::Client(_)
            | Self::At { .. }
            | Self::Document { .. }
            | Self::Manifest(_)
            | Self::File { .. }
            | Self::Output(_)
            | Self::Process { .. }
            | Self::Reported => 1,
        }
    }

    /// Whether to print nothing, because stdout was closed or the errors were already printed.
    pub(crate) fn is_quiet(&self) -> bool {
        matches!(
            self,
            Self::ExitedQuietly(_)
                | Self::Closed
                | Self::Reported
                | Self::Unhealthy
                | Self::Planned(_)
        )
    }

    /// Formats the error and its chain of causes as one line.
    pub fn line(&self) -> String {
        let mut line = self.to_string();
        if !line.starts_with("Error from server") {
            line.insert_str(0, "error: ");
        }
        let mut cause = self.source();
        // These variants already include their source in the message, so skip to its cause.
        if matches!(self, Self::At { .. } | Self::Client(_)) {
            cause = cause.and_then(Error::source);
        }
        while let Some(error) = cause {
            // Writing to a String cannot fail.
            _ = write!(line, ": {error}");
            cause = error.source();
        }
        line.replace('\n', " ")
    }
}

/// Formats a server error as kubectl does; other errors keep their own message.
fn format_client_error(error: &ClientError) -> String {
    let Some(status) = error.status() else {
        return error.to_string();
    };
    if status.reason.is_empty() {
        format!("Error from server: {}", status.message)
    } else {
        format!("Error from server ({}): {}", status.reason, status.message)
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use skiff_api::{Key, Kind, Status};

    use super::*;

    #[test]
    fn errors_are_one_line_that_says_what_to_do() {
        let status = Status::not_found(Kind::Pod, &Key::new(Kind::Pod, "a", "front").name);
        let place = Place { file: Arc::from("web.yaml"), line: 7, column: None };
        let refused = || ClientError::Unreachable {
            server: "https://127.0.0.1:6443".into(),
            source: io::Error::from(io::ErrorKind::ConnectionRefused),
        };
        let cases = [
            (
                CliError::Client(ClientError::Status(Box::new(status.clone()))),
                "Error from server (NotFound): pods \"front\" not found",
            ),
            (
                CliError::At { place, source: ClientError::Status(Box::new(status)) },
                "error: web.yaml:7: Error from server (NotFound): pods \"front\" not found",
            ),
            (
                CliError::Client(refused()),
                "error: cannot reach https://127.0.0.1:6443; check the address and that the \
                 server is running: connection refused",
            ),
            (CliError::Failed("rollout failed".into()), "error: rollout failed"),
        ];
        for (error, expected) in cases {
            assert_eq!(error.line(), expected);
        }
    }
}
