//! Provides this machine's own Docker. Never installs Debian's over Docker's own packages.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::shell::{self, Done, TaskError};
use crate::{apt, plan, sudo, tools};

/// How long a newly started Docker daemon may take to respond.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The log of a daemon that is started without systemd.
const LOG: &str = "/var/log/dockerd.log";

/// What a machine has of Docker.
#[derive(Clone, Copy, Debug)]
struct Found {
    daemon: bool,
    client: bool,
    /// A package from Docker's own repository, which conflicts with `docker.io`.
    vendor: bool,
    /// `docker.io` lacks the client, as it does since Debian 13.
    separate_client: bool,
}

/// Installs and starts Docker.
pub(crate) fn provide() -> Done {
    // A member of the group `docker` needs no root.
    let root = sudo::require("starting Docker");
    let vendor = ["docker-ce", "docker-ce-cli", "containerd.io", "moby-engine"];
    let found = Found {
        // The daemon of a snap or of Docker Desktop is not on `PATH`.
        daemon: tools::on_path("dockerd") || responds(),
        client: tools::on_path("docker"),
        vendor: vendor.into_iter().any(apt::is_installed),
        separate_client: apt::system("ID") == "debian"
            && apt::system("VERSION_CODENAME") != "bookworm",
    };
    for package in missing(found) {
        apt::install("docker", package)?;
    }
    if plan::is_dry_run() || responds() {
        return Ok(());
    }
    // Distributions that derive from Debian may also have split the package.
    tools::installed("docker", "docker-cli")?;
    if root.is_err() {
        return Err(TaskError::Missing(
            "Docker is not responding: start it (systemctl start docker) and make sure that you have \
             access (`docker info` must work)"
                .to_owned(),
        ));
    }
    start()
}

/// A `docker` command for the daemon that the demo and the tests use.
pub(crate) fn command<const N: usize>(args: [&str; N]) -> Command {
    sudo::as_root(&shell::command("docker", args))
}

fn missing(found: Found) -> Vec<&'static str> {
    let (daemon, client) = if found.vendor {
        ("docker-ce", "docker-ce-cli")
    } else if found.separate_client {
        ("docker.io", "docker-cli")
    } else {
        ("docker.io", "docker.io")
    };
    let wanted = [(found.daemon, daemon), (found.client, client)];
    let absent = wanted.into_iter().filter(|(is_present, _)| !is_present);
    let mut packages: Vec<&str> = absent.map(|(_, package)| package).collect();
    packages.dedup();
    packages
}

/// Starts Docker through systemd, or directly if there is no systemd (as in a container).
fn start() -> Done {
    let start = if tools::has_systemd() {
        shell::command("systemctl", ["start", "docker"])
    } else {
        let detached = format!("setsid --fork dockerd </dev/null >{LOG} 2>&1");
        shell::command("sh", ["-c", &detached])
    };
    sudo::run(&start)?;
    let began = Instant::now();
    let timeout = shell::scaled(START_TIMEOUT);
    while !responds() {
        if began.elapsed() > timeout {
            return Err(TaskError::Missing(format!(
                "Docker did not respond within {} s of starting",
                timeout.as_secs()
            )));
        }
        shell::pause(shell::scaled(Duration::from_millis(200)));
    }
    Ok(())
}

fn responds() -> bool {
    shell::works(&mut command(["version", "--format", "{{.Server.Version}}"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_missing_part_of_docker_is_installed() {
        let cases = [
            ("Debian 12 or Ubuntu", "", "docker.io"),
            ("Debian 13", "separate", "docker.io docker-cli"),
            ("no recommended packages", "separate daemon", "docker-cli"),
            ("only Debian's client", "separate client", "docker.io"),
            ("Docker's own", "vendor daemon client", ""),
            ("only Docker's client", "vendor client", "docker-ce"),
        ];
        for (name, machine, expected) in cases {
            let found = Found {
                daemon: machine.contains("daemon"),
                client: machine.contains("client"),
                vendor: machine.contains("vendor"),
                separate_client: machine.contains("separate"),
            };
            assert_eq!(missing(found).join(" "), expected, "{name}");
        }
    }
}
