//! Which versions may run in one cluster with this one: the previous release, and all later ones. Stored data has
//! no such limit. Pure.

use semver::Version;
use serde::Deserialize;

/// The oldest release from which a running cluster can be upgraded to this build.
pub const PREVIOUS_RELEASE: Version = Version::new(0, 3, 0);

/// A process that is older than [`PREVIOUS_RELEASE`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{process} has version {version}, which cannot run beside this one; upgrade the whole cluster to {PREVIOUS_RELEASE} first, with that version's `skiff upgrade`"
)]
pub struct TooOld {
    process: String,
    version: Version,
}

/// Checks the version number of `process`. Text that is no version number passes.
///
/// # Errors
/// [`TooOld`].
pub fn check(process: &str, version: &str) -> Result<(), TooOld> {
    match Version::parse(version) {
        Ok(version) if version < PREVIOUS_RELEASE => {
            Err(TooOld { process: process.to_owned(), version })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// A server's response to `GET /version`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerVersion {
    git_version: String,
}

impl ServerVersion {
    /// The route, which every version has.
    pub const PATH: &str = "/version";

    /// Skiff's version number, which follows that of Kubernetes' API.
    #[must_use]
    pub fn number(&self) -> &str {
        self.git_version.split_once("+skiff.").map_or("", |(_, number)| number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_before_the_previous_release_are_refused() {
        for (version, passes) in
            [("0.1.0", false), ("0.2.9", false), ("0.3.0", true), ("0.10.0", true), ("", true)]
        {
            assert_eq!(check("agent/a", version).is_ok(), passes, "{version}");
        }
    }

    #[test]
    fn a_refusal_names_the_process_and_the_step() {
        let server = ServerVersion { git_version: "v1.33.0+skiff.0.2.0".into() };
        let message = check("server/a", server.number()).unwrap_err().to_string();
        assert!(message.starts_with("server/a has version 0.2.0"), "{message}");
        assert!(message.contains("upgrade the whole cluster to 0.3.0 first"), "{message}");
    }
}
