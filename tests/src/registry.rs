//! Runs the reference image registry with password authentication. It uses plain HTTP on 127.0.0.1, which every Docker
//! version allows.

use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::clients::installed;
use crate::cluster::{UP_MAX, free_address};
use crate::docker::DockerCli;
use crate::hosts::Hosts;
use crate::process::Process;
use crate::wait;

/// The password of the only user. It is chosen to encode differently in standard and URL-safe base64.
pub const PASSWORD: &str = "p&w ü?>~";
const PROGRAM: &str = "registry/bin/docker-registry";
const USER: &str = "good";
/// The bcrypt hash of [`PASSWORD`].
const HASH: &str = "$2b$04$9xD4Pa63p2ETVUJu/s/WPuatHatSnTk1hVCLQczjCIsSp1HwRQwWG";

/// A running registry.
pub struct Registry {
    /// `127.0.0.1:PORT`, which is also the prefix of the registry's image names.
    pub address: String,
    /// One for each host, with the same storage.
    processes: Vec<Process>,
    temp_dir: tempfile::TempDir,
}

impl Registry {
    /// Starts a registry for this machine's Docker daemon.
    #[must_use]
    pub fn start() -> Self {
        Self::start_by(vec![Command::new(installed(PROGRAM))])
    }

    /// Starts a registry for the Docker daemon of a simulated host.
    #[must_use]
    pub fn on(hosts: &Hosts, number: usize) -> Self {
        Self::on_each(hosts, &[number])
    }

    /// Starts a registry that several simulated hosts reach at the same address.
    #[must_use]
    pub fn on_each(hosts: &Hosts, numbers: &[usize]) -> Self {
        let command = |number: &usize| hosts.command(*number, &installed(PROGRAM));
        Self::start_by(numbers.iter().map(command).collect())
    }

    fn start_by(commands: Vec<Command>) -> Self {
        let address = free_address();
        let temp_dir = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| temp_dir.path().join(name);

        let config = json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": path("data")}},
            "http": {"addr": address},
            "auth": {"htpasswd": {"realm": "test", "path": path("htpasswd")}},
        });
        fs::write(path("registry.yaml"), config.to_string()).expect("write the configuration");
        fs::write(path("htpasswd"), format!("{USER}:{HASH}\n")).expect("write the passwords");
        let login = login(&address, PASSWORD).to_string();
        fs::write(path("config.json"), login).expect("write the credentials for `docker push`");
        let start = |(number, mut command): (usize, Command)| {
            command.arg("serve").arg(path("registry.yaml"));
            let process =
                Process::start(&format!("registry{number}"), &mut command, temp_dir.path());
            wait::until("the registry listens", UP_MAX, || {
                let log = process.log();
                log.contains("listening on").then_some(()).ok_or(log)
            });
            process
        };
        let processes = commands.into_iter().enumerate().map(start).collect();
        Self { address, processes, temp_dir }
    }

    /// Drops the manifest of a repository that has this digest, as some registries do once its tag has moved.
    ///
    /// # Panics
    /// If there is none.
    pub fn lose(&self, repository: &str, digest: &str) {
        let revision = digest.replace(':', "/");
        let path = format!(
            "data/docker/registry/v2/repositories/{repository}/_manifests/revisions/{revision}"
        );
        fs::remove_dir_all(self.temp_dir.path().join(path)).expect("remove the manifest");
    }

    /// Pushes a local image as `name` and returns its full reference. The pushed tag is removed locally, so that it
    /// must be pulled.
    ///
    /// # Panics
    /// If the push fails.
    #[must_use]
    pub fn push(&self, docker: &DockerCli, image: &str, name: &str) -> String {
        let name = format!("{}/{name}", self.address);
        let config = self.temp_dir.path().display().to_string();
        docker.invoke(&["tag", image, &name]).ok();
        let pushed = docker.invoke(&["--config", &config, "push", &name]);
        docker.invoke(&["rmi", &name]).ok();
        pushed.ok();
        name
    }

    /// An image pull Secret for the images under `path`.
    #[must_use]
    pub fn secret(&self, name: &str, path: &str, password: &str) -> Value {
        let config = login(&format!("{}{path}", self.address), password).to_string();
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
            "type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": config}})
    }

    /// Whether the registry has logged a failed login.
    #[must_use]
    pub fn has_refused_a_login(&self) -> bool {
        self.processes.iter().any(|process| process.log().contains("authentication failure"))
    }
}

fn login(registry: &str, password: &str) -> Value {
    json!({"auths": {registry: {"auth": STANDARD.encode(format!("{USER}:{password}"))}}})
}
