//! Where `skiff install` puts things on a machine. Installed machines rely on these paths, so they never change.

use std::fmt;
use std::path::{Path, PathBuf};

/// The directory of the installed binaries: [`VERSIONS`], and the symbolic links of each [`Role`].
pub const LIB: &str = "/usr/local/lib/skiff";
/// The directory with one subdirectory for each installed binary; see [`binary`].
pub const VERSIONS: &str = "/usr/local/lib/skiff/versions";
/// With SELinux, [`VERSIONS`] is a symbolic link to this directory. The policy labels files below [`LIB`] as libraries,
/// and a service that runs a library stays in systemd's own domain.
pub const SELINUX_VERSIONS: &str = "/usr/local/libexec/skiff";
/// The command on the `PATH`: a symbolic link to the server's [`Role::link`], or else to the agent's.
pub const COMMAND: &str = "/usr/local/bin/skiff";
/// The directory of the configuration files.
pub const CONFIG: &str = "/etc/skiff";

/// Number of hex digits of a binary's SHA-256 hash that identify it.
pub const BUILD_ID_LENGTH: usize = 12;

/// The path of an installed binary. `build_id` is the first [`BUILD_ID_LENGTH`] hex digits of its SHA-256 hash.
#[must_use]
pub fn binary(build_id: &str) -> PathBuf {
    Path::new(VERSIONS).join(build_id).join("skiff")
}

/// Whether the package manager has asked for a reboot, as Debian's and Ubuntu's do.
#[must_use]
pub fn is_reboot_required() -> bool {
    Path::new("/var/run/reboot-required").exists()
}

/// A process that runs as a systemd service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// `skiff server`.
    Server,
    /// `skiff agent`.
    Agent,
}

impl Role {
    /// Both roles, in the order in which they start.
    pub const ALL: [Self; 2] = [Self::Server, Self::Agent];

    /// The name of the systemd unit.
    #[must_use]
    pub fn unit(self) -> String {
        format!("skiff-{self}.service")
    }

    /// The unit file.
    #[must_use]
    pub fn unit_file(self) -> PathBuf {
        Path::new("/etc/systemd/system").join(self.unit())
    }

    /// The configuration file.
    #[must_use]
    pub fn config(self) -> PathBuf {
        Path::new(CONFIG).join(format!("{self}.yaml"))
    }

    /// The default data directory.
    #[must_use]
    pub fn data_dir(self) -> &'static Path {
        Path::new(match self {
            Self::Server => "/var/lib/skiff",
            Self::Agent => "/var/lib/skiff-agent",
        })
    }

    /// The symbolic link to the [`binary`] that the service runs. Each role has its own, because an upgrade restarts
    /// one process at a time.
    #[must_use]
    pub fn link(self) -> PathBuf {
        Path::new(LIB).join(self.to_string())
    }

    /// The symbolic link to the binary that the service ran before the last upgrade.
    #[must_use]
    pub fn previous_link(self) -> PathBuf {
        Path::new(LIB).join(format!("{self}.previous"))
    }
}

/// The role's subcommand.
impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Server => "server",
            Self::Agent => "agent",
        })
    }
}
