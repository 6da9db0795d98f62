//! Clusters that are installed on [`Machines`] with the commands that users run.

use std::process::Stdio;
use std::time::Duration;

use crate::machines::Machines;
use crate::skiff::run;
use crate::wait;

/// Time limit for all gateways to report to the leader.
const READY_MAX: Duration = Duration::from_secs(90);

/// Turns every machine into a server with an agent and an approved gateway, and waits until all are ready. Each
/// machine gets `install_flags`, which a shell splits into words. Afterwards `skiff` works as root on each.
///
/// # Panics
/// If a command fails.
pub fn cluster(machines: &Machines, install_flags: &str) {
    machines.download_skiff(0);
    let install = format!("./skiff install server {install_flags}");
    machines.shell(0, &install).ok();
    for number in 1..machines.count() {
        let address = machines.hosts().address(number);
        let add = format!("skiff node add root@{address} --server-role -- {install_flags}");
        machines.shell(0, &add).ok();
    }
    if !install_flags.contains("--no-") {
        wait_for_gateways(machines);
    }
}

/// Waits until the gateway of each machine reports to the leader.
///
/// # Panics
/// If one does not.
pub fn wait_for_gateways(machines: &Machines) {
    wait::until("all gateways report", READY_MAX, || {
        let status = machines.shell(0, "skiff gateway status -o json").result()?;
        let parsed: serde_json::Value = serde_json::from_str(&status).unwrap_or_default();
        let count = parsed.get("gateways").and_then(|all| all.as_array());
        if count.map(Vec::len) == Some(machines.count()) { Ok(()) } else { Err(status) }
    });
}

/// Loads an image from this machine's Docker into the Docker of every machine.
///
/// # Panics
/// If the image does not exist.
pub fn load_image(machines: &Machines, image: &str) {
    let archive = tempfile::NamedTempFile::new().expect("a temporary file");
    let mut save = std::process::Command::new("docker");
    let file = archive.reopen().expect("open the archive");
    run(save.args(["save", image]).stdout(Stdio::from(file))).ok();
    let path = archive.path().to_string_lossy();
    for number in 0..machines.count() {
        let docker = machines.docker(number);
        docker.invoke(&["load", "--input", &path]).ok();
    }
}
