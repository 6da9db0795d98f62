//! Turns the error messages of Docker, runc and registries into codes. Docker's API has none, so this is the one place
//! that reads those messages for the diagnosis.

use skiff_api::fault::{Fault, PullFault, StartFault};
use skiff_api::image::ImageName;

use crate::runtime::{RuntimeError, RuntimeOperation};

/// Codes with their phrases, in lower case. The first code with a matching phrase applies.
type Phrases<T> = &'static [(T, &'static [&'static str])];

const PULL: Phrases<PullFault> = &[
    (
        PullFault::WrongPlatform,
        &["no matching manifest", "no match for platform", "cannot be used on this platform"],
    ),
    (PullFault::RateLimited, &["toomanyrequests", "too many requests", "rate limit"]),
    (
        PullFault::Unreachable,
        &[
            "dial tcp",
            "no such host",
            "connection refused",
            "connection reset",
            "i/o timeout",
            "timeout exceeded",
            "handshake timeout",
            "deadline exceeded",
            "x509: ",
            " tls: ",
            "http response to https client",
            "bad gateway",
            "service unavailable",
            "gateway timeout",
            ": eof",
        ],
    ),
    (
        PullFault::Denied,
        &[
            "unauthorized",
            "access denied",
            "denied:",
            ": denied",
            "forbidden",
            "authentication required",
            "authorization failed",
            "no basic auth credentials",
        ],
    ),
    (PullFault::NotFound, &["not found", "manifest unknown", "name unknown", "http 404"]),
];

const START: Phrases<StartFault> = &[
    (StartFault::CommandNotFound, &["no command specified"]),
    (StartFault::WrongFormat, &["exec format error"]),
    (
        StartFault::MemoryTooLow,
        &[
            "minimum memory limit",
            "memory limit too low",
            "unable to set memory limit",
            "oom-killed",
        ],
    ),
    (
        StartFault::MountPoint,
        &["to rootfs", "duplicate mount point", "invalid mount config", "cannot mount volume over"],
    ),
];

/// For the text after `exec: `, which is about the container's program.
const PROGRAM: Phrases<StartFault> = &[
    (StartFault::CommandNotFound, &["file not found", "no such file", "not a directory"]),
    (StartFault::NotExecutable, &["permission denied", "is a directory"]),
];

const DISK: Phrases<()> =
    &[((), &["no space left on device", "read-only file system", "input/output error"])];

impl RuntimeError {
    /// Whether Docker has refused because it cannot write to a disk.
    #[must_use]
    pub fn is_disk_fault(&self) -> bool {
        matches!(self, Self::Refused { message, .. } if find(DISK, message).is_some())
    }

    /// The code of a pull that has failed, or of a process that Docker has refused to create or start.
    #[must_use]
    pub fn fault(&self) -> Option<Fault> {
        match self {
            Self::Pull { image, message } => Some(Fault::Pull(pull(image, message))),
            Self::TimedOut { step: RuntimeOperation::PullImage, .. } => {
                Some(Fault::Pull(PullFault::Unreachable))
            }
            Self::Refused {
                step:
                    RuntimeOperation::CreateSandbox
                    | RuntimeOperation::StartSandbox
                    | RuntimeOperation::CreateContainer
                    | RuntimeOperation::StartContainer
                    | RuntimeOperation::Exec,
                message,
            } => Some(Fault::Start(start(message))),
            Self::HostPort { source, .. } => (source.kind() == std::io::ErrorKind::AddrInUse)
                .then_some(Fault::Start(StartFault::HostPortTaken)),
            Self::Refused { .. }
            | Self::Unreachable { .. }
            | Self::TimedOut { .. }
            | Self::ImageMissing { .. }
            | Self::ImageName { .. }
            | Self::NameTaken { .. }
            | Self::Gone { .. }
            | Self::NoNetwork
            | Self::Unreadable { .. } => None,
        }
    }
}

fn pull(image: &str, message: &str) -> PullFault {
    // The image's name may contain any phrase. It appears alone, with its tag, and in URLs.
    let name = ImageName::parse(image).name;
    let is_name = |word: &&str| {
        word.contains("://") || [image, name].contains(&word.trim_matches(['"', ',', ':']))
    };
    let words = message.split(' ').map(|word| if is_name(&word) { "_:" } else { word });
    find(PULL, &words.into_iter().collect::<Vec<_>>().join(" ")).unwrap_or(PullFault::Other)
}

fn start(message: &str) -> StartFault {
    let of_program = message
        .split_once("exec: ")
        // This is a program of the node, for `init: true`.
        .filter(|(_, why)| !why.starts_with("\"docker-init\""))
        .and_then(|(_, why)| find(PROGRAM, why));
    of_program.or_else(|| find(START, message)).unwrap_or(StartFault::Other)
}

fn find<T: Copy>(table: Phrases<T>, message: &str) -> Option<T> {
    let message = message.to_ascii_lowercase();
    let matches = |phrases: &[&str]| phrases.iter().any(|phrase| message.contains(phrase));
    table.iter().find_map(|(code, phrases)| matches(phrases).then_some(*code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_pulls_are_classified() {
        use PullFault::*;
        for (expected, message) in [
            (NotFound, "manifest for r.test/forbidden:1 not found: manifest unknown"),
            (
                NotFound,
                "failed to resolve reference \"r.test/forbidden:1\": r.test/forbidden:1: not found",
            ),
            (
                Denied,
                "pull access denied for a, repository does not exist or may require 'docker login'",
            ),
            (Denied, "Head \"https://r.test/v2/a/manifests/1\": denied"),
            (Denied, "Head \"https://r.test/v2/\": no basic auth credentials"),
            (RateLimited, "toomanyrequests: You have reached your limit"),
            (Unreachable, "dial tcp: lookup r.test: no such host"),
            (Unreachable, "x509: certificate signed by unknown authority"),
            (WrongPlatform, "no match for platform in manifest: not found"),
            (Other, "write /var/lib/docker/x: no space left on device"),
        ] {
            assert_eq!(pull("r.test/forbidden:1", message), expected, "{message}");
        }
    }

    #[test]
    fn failed_starts_are_classified() {
        use StartFault::*;
        for (expected, message) in [
            (CommandNotFound, "exec: \"x\": executable file not found in $PATH"),
            (CommandNotFound, "No command specified"),
            (NotExecutable, "exec: \"/bin\": permission denied: unknown"),
            (WrongFormat, "exec /app: exec format error"),
            (MountPoint, "error mounting \"/a\" to rootfs at \"/b\": not a directory"),
            (MemoryTooLow, "Minimum memory limit allowed is 6MB"),
            (Other, "exec: \"docker-init\": executable file not found in $PATH"),
            (Other, "Address already in use"),
            (Other, "chdir to cwd (\"/a\") failed: permission denied"),
        ] {
            assert_eq!(start(message), expected, "{message}");
        }
    }
}
