//! Inspects and controls Docker through the `docker` command, independently of Skiff's own client.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::skiff::{CommandOutput, root, run};

/// The label that identifies the cluster of a container or network.
pub const INSTANCE_LABEL: &str = "io.skiff.instance";
/// The label that identifies the node of a container or network.
pub const NODE_LABEL: &str = "io.skiff.node";

/// The busybox applets that are linked into test images.
const APPLETS: [&str; 12] =
    ["sh", "sleep", "cat", "echo", "true", "false", "mkdir", "rm", "wget", "nc", "httpd", "id"];

/// The time limit for removing a test's containers and networks.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `docker` commands against one Docker daemon.
#[derive(Clone, Debug, Default)]
pub struct DockerCli {
    /// The daemon's socket as `unix:///path`; `None` for this machine's default daemon.
    pub host: Option<String>,
}

impl DockerCli {
    /// Runs `docker` with these arguments.
    pub fn invoke(&self, args: &[&str]) -> CommandOutput {
        run(self.command().args(args))
    }

    /// The ids of the containers that have all of these labels. Includes stopped ones only if `also_stopped` is set.
    ///
    /// # Panics
    /// If Docker does not respond.
    #[must_use]
    pub fn containers(&self, labels: &[&str], also_stopped: bool) -> Vec<String> {
        let mut command = self.command();
        command.args(["ps", "--quiet", "--no-trunc"]);
        if also_stopped {
            command.arg("--all");
        }
        for label in labels {
            command.args(["--filter", &format!("label={label}")]);
        }
        run(&mut command).ok().lines().map(str::to_owned).collect()
    }

    /// The output of `docker inspect --format` for a container.
    ///
    /// # Panics
    /// If there is no such container.
    #[must_use]
    pub fn inspect(&self, container: &str, template: &str) -> String {
        self.invoke(&["inspect", "--format", template, container]).ok().trim().to_owned()
    }

    /// Kills containers, simulating a crash.
    ///
    /// # Panics
    /// If Docker returns an error.
    pub fn kill(&self, containers: &[String]) {
        for container in containers {
            // Tolerate containers that have already exited.
            let output = self.invoke(&["kill", container]);
            let gone =
                output.err.contains("No such container") || output.err.contains("is not running");
            assert!(output.code == 0 || gone, "docker kill: {}", output.err);
        }
    }

    /// Removes all containers and networks with a label. Best effort, with a time limit: a cleanup failure must not
    /// hide the test's result.
    pub fn remove(&self, label: &str) {
        let label = format!("label={label}");
        let began = Instant::now();
        for (list, remove) in [
            (["ps", "--all", "--quiet"].as_slice(), ["rm", "--force", "--volumes"].as_slice()),
            (["network", "ls", "--quiet"].as_slice(), ["network", "rm"].as_slice()),
        ] {
            loop {
                let found = run(self.command().args(list).args(["--filter", &label])).out;
                if found.trim().is_empty() || began.elapsed() > REMOVE_TIMEOUT {
                    break;
                }
                // Docker refuses to remove a container that is already being removed, or a network that still has one.
                // The loop retries.
                run(self.command().args(remove).args(found.lines()));
            }
        }
    }

    /// Creates an image that contains only a static busybox, unless the tag already exists.
    ///
    /// # Panics
    /// If the machine has no static busybox, or the import fails.
    pub fn busybox_image(&self, tag: &str) {
        if self.invoke(&["image", "inspect", tag]).code == 0 {
            return;
        }
        let folder = tempfile::tempdir().expect("a temporary directory");
        let bin = folder.path().join("bin");
        std::fs::create_dir(&bin).expect("create bin/");
        std::fs::copy(busybox(), bin.join("busybox")).expect("copy busybox");
        for applet in APPLETS {
            std::os::unix::fs::symlink("busybox", bin.join(applet)).expect("link an applet");
        }
        let tar = Command::new("tar").args(["-C"]).arg(folder.path()).args(["-c", "."]).output();
        let tar = tar.expect("tar runs").stdout;
        let mut import = self.command();
        import.args(["import", "--change", "CMD [\"/bin/sleep\", \"86400\"]", "-", tag]);
        let mut child = import
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("docker import starts");
        child.stdin.take().expect("stdin is piped").write_all(&tar).expect("send the image");
        assert!(child.wait().expect("docker import exits").success(), "docker import {tag}");
    }

    fn command(&self) -> Command {
        let mut command = Command::new("docker");
        if let Some(host) = &self.host {
            command.args(["--host", host]);
        }
        command
    }
}

/// A static BusyBox: the one that `cargo xtask test` has unpacked, or else the machine's.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn busybox() -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let unpacked = root().join(target).join("clients/busybox/bin/busybox");
    let is_static = |path: &PathBuf| path.is_file() && run(Command::new("ldd").arg(path)).code != 0;
    let found = [unpacked, "/bin/busybox".into()].into_iter().find(is_static);
    found.expect("no static busybox is installed: run `cargo xtask test`")
}
