//! A private Docker daemon for one test. Unlike the machine's own daemon, it can be stopped and restarted.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::docker::DockerCli;
use crate::hosts::Hosts;
use crate::process::Process;
use crate::skiff::run;
use crate::{claim, clients, wait};

const UP_MAX: Duration = Duration::from_secs(60);

/// A separate dockerd with its own data directory, socket and containers.
pub struct Dockerd {
    process: Process,
    temp_dir: tempfile::TempDir,
    /// The daemon's network namespace; `None` for that of this process.
    namespace: Option<PathBuf>,
    version: Version,
}

/// The Docker version that a daemon runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// The newest version that Debian packages: 28 or later.
    Newest,
    /// Docker 26, from Debian 13.
    V26,
    /// The version installed on this machine: 20.10 on Debian 12.
    System,
}

impl Version {
    /// The default version for test hosts: `SKIFF_TEST_DOCKER` if set, and otherwise the newest.
    ///
    /// # Panics
    /// If the variable has an unknown value.
    #[must_use]
    pub fn from_env() -> Self {
        let chosen = std::env::var("SKIFF_TEST_DOCKER").unwrap_or_default();
        match chosen.as_str() {
            "" | "newest" => Self::Newest,
            "26" => Self::V26,
            "system" => Self::System,
            other => panic!("SKIFF_TEST_DOCKER={other}: expected `newest`, `26` or `system`"),
        }
    }

    /// A `PATH` on which this version's dockerd and containerd come first.
    fn path(self) -> String {
        let path = std::env::var("PATH").unwrap_or_default();
        let bin = match self {
            Self::Newest => "docker-newest/bin",
            Self::V26 => "docker-26/bin",
            Self::System => return path,
        };
        format!("{}:{path}", clients::installed(bin).display())
    }
}

/// The state of IP forwarding on a host when its Docker daemon starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarding {
    /// Forwarding is already enabled.
    On,
    /// Forwarding is disabled. Docker then enables it and drops all forwarded traffic that its own rules do not allow.
    Off,
}

impl Dockerd {
    /// Starts this machine's version of dockerd and waits until it responds.
    ///
    /// # Panics
    /// Without root, or if it does not start.
    #[must_use]
    pub fn start() -> Self {
        Self::start_in(None, Version::System)
    }

    /// Starts a daemon on a simulated host, where it creates its own bridge and firewall rules as usual.
    ///
    /// # Panics
    /// Without root, or if it does not start.
    #[must_use]
    pub fn on(hosts: &Hosts, number: usize, forwarding: Forwarding, version: Version) -> Self {
        let value = match forwarding {
            Forwarding::On => 1,
            Forwarding::Off => 0,
        };
        let set = format!("sysctl -qw net.ipv4.ip_forward={value}");
        let _nothing = hosts.run_on(number, &set);
        Self::start_in(Some(hosts.namespace_file(number)), version)
    }

    fn start_in(namespace: Option<PathBuf>, version: Version) -> Self {
        // The path of a Unix socket must be short, and `/run` and `/tmp` are often small and in memory.
        let temp_dir = tempfile::Builder::new()
            .prefix("eng")
            .tempdir_in("/var/tmp")
            .expect("a temporary directory");
        if namespace.is_none() {
            let bridge = bridge();
            let subnet = claim::subnet();
            run(Command::new("ip").args(["link", "add", &bridge, "type", "bridge"])).ok();
            let address = format!("10.96.{subnet}.1/24");
            run(Command::new("ip").args(["addr", "add", &address, "dev", &bridge])).ok();
        }
        let process = launch(&temp_dir, namespace.as_deref(), version);
        let dockerd = Self { process, temp_dir, namespace, version };
        dockerd.wait();
        dockerd
    }

    /// A handle for running `docker` commands against this daemon.
    #[must_use]
    pub fn docker(&self) -> DockerCli {
        DockerCli { host: Some(self.url()) }
    }

    /// The URL of the daemon's socket.
    #[must_use]
    pub fn url(&self) -> String {
        format!("unix://{}", self.temp_dir.path().join("docker.sock").display())
    }

    /// Stops the daemon gracefully. It stops its containers first.
    pub fn stop(&mut self) {
        self.process.terminate(UP_MAX);
    }

    /// Kills the daemon and restarts it, without waiting until it responds.
    pub fn crash_and_launch(&mut self) {
        self.process.kill();
        // Its containerd dies too. Remove the pid file, or the new daemon would consider the unreaped process alive.
        std::fs::remove_file(self.temp_dir.path().join("exec/containerd/containerd.pid")).ok();
        self.process = launch(&self.temp_dir, self.namespace.as_deref(), self.version);
    }

    /// Enables `live-restore` from the next start, so that containers outlive the daemon.
    pub fn use_live_restore(&self) {
        self.configure(r#"{"live-restore": true}"#);
    }

    /// Sets the `daemon.json` for the next start.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn configure(&self, json: &str) {
        let config = self.temp_dir.path().join("daemon.json");
        std::fs::write(config, json).expect("write the configuration");
    }

    /// Restarts the daemon as another version on the same data, as a package upgrade does.
    pub fn restart_as(&mut self, version: Version) {
        self.stop();
        self.version = version;
        self.start_again();
    }

    /// Starts the stopped daemon again on the same data.
    pub fn start_again(&mut self) {
        self.process = launch(&self.temp_dir, self.namespace.as_deref(), self.version);
        self.wait();
    }

    /// Waits until the daemon responds.
    pub fn wait(&self) {
        let docker = self.docker();
        wait::until("the test's Docker daemon responds", UP_MAX, || {
            docker.invoke(&["version", "--format", "{{.Server.Version}}"]).result().map(drop)
        });
    }
}

impl Drop for Dockerd {
    fn drop(&mut self) {
        if self.process.runs() {
            self.process.terminate(UP_MAX);
        }
        // dockerd leaves mounts behind: its data directory, and the containers' namespaces under its exec root.
        let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
        let temp_dir = format!("{}/", self.temp_dir.path().display());
        let of_ours = |line: &str| {
            let path = line.split(' ').nth(1)?;
            path.starts_with(&temp_dir).then(|| path.to_owned())
        };
        let mut mounts: Vec<String> = mounts.lines().filter_map(of_ours).collect();
        mounts.sort_unstable_by(|a, b| b.cmp(a));
        for mount in mounts {
            run(Command::new("umount").arg("--lazy").arg(mount));
        }
        if self.namespace.is_none() {
            run(Command::new("ip").args(["link", "delete", &bridge()]));
        }
    }
}

/// The bridge name for a daemon that does not run on a simulated host.
fn bridge() -> String {
    format!("eng{:x}", std::process::id())
}

fn launch(
    temp_dir: &tempfile::TempDir,
    namespace: Option<&std::path::Path>,
    version: Version,
) -> Process {
    let path = |name: &str| -> PathBuf { temp_dir.path().join(name) };
    let config = path("daemon.json");
    if !config.exists() {
        std::fs::write(&config, "{}").expect("write an empty configuration");
    }
    let mut command = match namespace {
        None => Command::new("dockerd"),
        Some(namespace) => {
            // Enter only the network namespace, because `ip netns exec` would hide the cgroup mounts.
            let mut command = Command::new("nsenter");
            command.arg(format!("--net={}", namespace.display()));
            command.arg("dockerd");
            command
        }
    };
    command.env("PATH", version.path());
    command.arg("--host").arg(format!("unix://{}", path("docker.sock").display()));
    command.arg("--config-file").arg(config);
    command.arg("--data-root").arg(path("data"));
    command.arg("--exec-root").arg(path("exec"));
    command.arg("--pidfile").arg(path("docker.pid"));
    if namespace.is_none() {
        // Leave docker0 and the firewall to the machine's own daemon. Without `--bridge`, this daemon would take over
        // docker0.
        command.args(["--bridge", &bridge()]);
        command.args(["--iptables=false", "--ip6tables=false"]);
    }
    // Under systemd, Docker would choose systemd's driver, which needs a slice as the parent.
    command.args(["--exec-opt", "native.cgroupdriver=cgroupfs"]);
    command.args(["--cgroup-parent", "/skiff-test"]);
    Process::start("dockerd", &mut command, temp_dir.path())
}
