//! Converts Docker client errors to [`RuntimeError`].

use std::time::Duration;

use bollard::errors::Error;

use crate::runtime::{RuntimeError, RuntimeOperation};

/// The object of a Docker call, used to classify and describe its errors.
#[derive(Clone, Copy)]
pub(super) enum Subject<'a> {
    /// The daemon as a whole.
    Daemon,
    /// An existing sandbox or container, by its id.
    Existing(&'a str),
    /// A container to be created: its name and its image.
    New { name: &'a str, image: &'a str },
}

/// Awaits a Docker call with the timeout `limit`, and classifies its error.
pub(super) async fn within<T>(
    step: RuntimeOperation,
    subject: Subject<'_>,
    limit: Duration,
    response: impl Future<Output = Result<T, Error>>,
) -> Result<T, RuntimeError> {
    match tokio::time::timeout(limit, response).await {
        Ok(response) => response.map_err(|err| classify(step, subject, err)),
        Err(_) => Err(RuntimeError::TimedOut { step, after: limit }),
    }
}

/// Converts Docker's 404 response to `None`.
pub(super) fn optional<T>(response: Result<T, Error>) -> Result<Option<T>, Error> {
    match response {
        Err(Error::DockerResponseServerError { status_code: 404, .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// Converts a client error to a [`RuntimeError`] for `step`.
pub(super) fn classify(step: RuntimeOperation, subject: Subject<'_>, err: Error) -> RuntimeError {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "all of the client's encoding and decoding errors are handled alike"
    )]
    match err {
        Error::DockerResponseServerError { status_code, message } => {
            refused(step, subject, status_code, message)
        }
        Error::DockerStreamError { error } => RuntimeError::Refused { step, message: error },
        Error::SocketNotFoundError(_)
        | Error::IOError { .. }
        | Error::HyperResponseError { .. }
        | Error::HyperLegacyError { .. }
        | Error::RequestTimeoutError => RuntimeError::Unreachable { step, source: Box::new(err) },
        other => RuntimeError::Unreadable { step, source: Box::new(other) },
    }
}

fn refused(
    step: RuntimeOperation,
    subject: Subject<'_>,
    status: u16,
    message: String,
) -> RuntimeError {
    match (status, subject) {
        (404, Subject::New { image, .. }) if message.contains("No such image") => {
            RuntimeError::ImageMissing { image: image.to_owned() }
        }
        // Check the message too: Docker also responds with 409 (or 400) to conflicting options.
        (409, Subject::New { name, .. }) if message.contains("is already in use") => {
            RuntimeError::NameTaken { step, name: name.to_owned() }
        }
        // Docker uses 409 for "is not running", "is not paused" and "removal is already in progress".
        (404 | 409, Subject::Existing(id)) => {
            RuntimeError::Gone { step, id: id.to_owned(), message }
        }
        (_, Subject::Daemon | Subject::Existing(_) | Subject::New { .. }) => {
            RuntimeError::Refused { step, message }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_errors_are_classified() {
        let new = Subject::New { name: "skiff_n1_a_b_c_1_0", image: "shop:9" };
        let old = Subject::Existing("abc");
        let cases = [
            (
                "no image",
                404,
                "No such image: shop:9",
                new,
                "image \"shop:9\" is not on this machine",
            ),
            (
                "name taken",
                409,
                "Conflict. The container name \"/x\" is already in use by container \"y\".",
                new,
                "create container: the name \"skiff_n1_a_b_c_1_0\" is already in use",
            ),
            ("sandbox lost", 404, "No such container: s1", new, "No such container: s1"),
            ("network lost", 404, "network n not found", new, "network n not found"),
            (
                "no such",
                404,
                "No such container: abc",
                old,
                "create container: abc is stopped or removed: No such container: abc",
            ),
            (
                "not running",
                409,
                "Container abc is not running",
                old,
                "create container: abc is stopped or removed: Container abc is not running",
            ),
            ("bad", 400, "invalid mount", new, "invalid mount"),
            ("broken", 500, "OCI runtime create failed", old, "OCI runtime create failed"),
        ];
        for (name, status_code, message, subject, expected) in cases {
            let err = Error::DockerResponseServerError { status_code, message: message.into() };
            let found = classify(RuntimeOperation::CreateContainer, subject, err);
            assert_eq!(found.to_string(), expected, "{name}");
        }
    }
}
