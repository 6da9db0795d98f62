//! Connects to Docker.

use bollard::{API_DEFAULT_VERSION, Docker};

use super::error::{Subject, classify};
use crate::runtime::{RuntimeError, RuntimeOperation};

/// Effectively disables bollard's own timeout, because every call here has its own.
const CLIENT_TIMEOUT_SECONDS: u64 = 365 * 86_400;

/// Creates a Docker client for a Unix socket. The `bollard` crate sends no API version, so each daemon uses its newest
/// one. Requests must therefore set every option whose default has changed since Docker 20.10.
pub(super) fn open(host: &str) -> Result<Docker, RuntimeError> {
    let path = host.strip_prefix("unix://").unwrap_or(host);
    if !path.starts_with('/') {
        return Err(RuntimeError::Refused {
            step: RuntimeOperation::Connect,
            message: format!("{host:?} is not a Unix socket address; expected unix:///PATH"),
        });
    }
    Docker::connect_with_unix(path, CLIENT_TIMEOUT_SECONDS, API_DEFAULT_VERSION)
        .map_err(|err| classify(RuntimeOperation::Connect, Subject::Daemon, err))
}
