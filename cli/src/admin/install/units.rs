//! The files beside a service's own unit, and their renewal after an upgrade, which replaces only the binary.

use std::fs;
use std::path::{Path, PathBuf};

use skiff_commands::output::error::CliError;
use skiff_node_agent::agent::cleanup::SHUTDOWN_MAX;
use skiff_util::Chain;
use skiff_util::layout::Role;

use super::files;
use super::systemd::{self, HEADER, Unit, systemctl};

/// Stops after the agent, and before Docker and the network, also if the agent was not running.
pub(super) const PODS_UNIT: &str = "skiff-pods.service";

/// The directory of drop-ins for Docker's unit.
pub(super) const DOCKER_DROP_INS: &str = "/etc/systemd/system/docker.service.d";

const NEEDRESTART: &str = "/etc/needrestart/conf.d";

/// The path and text of each file that configures a role's service.
pub(super) fn all(role: Role) -> Vec<(PathBuf, String)> {
    let mut all = vec![(role.unit_file(), systemd::unit_text(role))];
    if role == Role::Agent {
        all.push((role.unit_file().with_file_name(PODS_UNIT), pods_unit_text()));
        // Docker's unit gives up after three starts in a minute, so a node would stay down after its disk was full.
        let text = format!("{HEADER}\n[Unit]\nStartLimitIntervalSec=0\n");
        all.push((Path::new(DOCKER_DROP_INS).join("skiff.conf"), text));
    }
    if role == Role::Agent && Path::new(NEEDRESTART).is_dir() {
        // Volume processes outlive the agent, so needrestart would find an old library after every restart.
        let text = format!("{HEADER}\n$nrconf{{override_rc}}{{qr(^skiff-agent)}} = 0;\n");
        all.push((Path::new(NEEDRESTART).join("skiff.conf"), text));
    }
    all
}

fn pods_unit_text() -> String {
    format!(
        "{HEADER}
[Unit]
Description=Stop Skiff's pods and volumes at shutdown
After=network-online.target docker.service containerd.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStop=-{} halt-pods
TimeoutStopSec={}
",
        Role::Agent.link().display(),
        SHUTDOWN_MAX.as_secs()
    )
}

/// If this process is the installed service, and an older version has written its files, writes them again.
pub(crate) async fn refresh(role: Role) {
    if let Err(error) = try_refresh(role).await {
        tracing::warn!(error = %Chain(&error), "cannot update the service's unit; run `skiff install {role}`");
    }
}

async fn try_refresh(role: Role) -> Result<(), CliError> {
    let pid = std::process::id();
    let is_current = |(path, text): &(PathBuf, String)| {
        fs::read_to_string(path).is_ok_and(|found| found == *text)
    };
    if !role.unit_file().exists()
        || files::has_foreign_unit(role)
        || all(role).iter().all(is_current)
        || Unit::read(&role.unit()).await?.pid != pid
    {
        return Ok(());
    }
    files::write_unit(role)?;
    // Some virtual machines do not allow this.
    fs::write("/proc/self/oom_score_adj", systemd::OOM_SCORE).ok();
    systemctl(&["daemon-reload"]).await?;
    if role == Role::Agent {
        systemctl(&["start", "--no-block", PODS_UNIT]).await?;
    }
    Ok(())
}
