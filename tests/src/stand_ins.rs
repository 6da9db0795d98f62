//! Images that stand in for the official `python`, `postgres` and `redis`, and the example that is built on them.

use std::path::Path;
use std::process::Command;

use crate::clients::{fixture, installed};
use crate::docker::DockerCli;
use crate::skiff::{root, run};

/// The images that the example runs without building them. A test loads them into its cluster.
pub const SERVERS: &str = "postgres:15 redis:7";
/// The example's host name.
pub const HOST_NAME: &str = "store.test";

/// Creates the images in a test's own Docker daemon.
///
/// # Panics
/// If that fails, or if the daemon is this machine's, where they would replace the official images.
pub fn import(docker: &DockerCli) {
    let host = docker.host.as_ref().expect("a daemon of the test");
    let mut import = Command::new(fixture("stand-ins/import.sh"));
    import.arg(installed("stand-ins"));
    run(import.env("DOCKER_HOST", host)).ok();
}

/// Copies `manifests/django` to a new directory, with its `example.env` as `.env`.
///
/// # Panics
/// If it cannot be copied.
pub fn copy_example(directory: &Path) {
    let mut copy = Command::new("sh");
    copy.args(["-ec", r#"cp -r "$0" "$1"; cp "$0/example.env" "$1/.env""#]);
    run(copy.arg(root().join("manifests/django")).arg(directory)).ok();
}
