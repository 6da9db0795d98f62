//! Turns on Docker's `live-restore`, so that an update of Docker stops no pod. Docker is only reloaded, and nothing is
//! written that could keep it from starting.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use serde_json::{Map, Value};
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_node_agent::runtime::docker::{DockerConfig, DockerRuntime};
use skiff_node_agent::runtime::{Runtime as _, RuntimeError};
use skiff_util::Chain;
use skiff_util::layout::Role;
use tokio::time::{Instant, sleep};

use super::checks::{Check, Outcome};
use super::files;
use super::plan::Service;
use super::systemd::{Unit, systemctl};
use crate::args::AgentArgs;

const KEY: &str = "live-restore";
const SETTINGS: &str = "/etc/docker/daemon.json";
const UNIT: &str = "docker.service";
/// The sockets of the system's Docker, which the unit and the file are about.
const SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];
const CONSEQUENCE: &str = "a restart of Docker stops all pods";

/// How long Docker may take to read its settings again.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why the setting stays off.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("Docker is in a Swarm, which excludes it")]
    Swarm,
    #[error("the agent's Docker is not that of {UNIT}")]
    OtherDocker,
    /// Docker does not start if a flag repeats a setting of its file.
    #[error("Docker is started with {0}")]
    Flag(&'static str),
    #[error("{SETTINGS} turns it off")]
    TurnedOff,
    #[error("{SETTINGS} is not a JSON object")]
    Malformed(#[source] serde_json::Error),
    #[error("cannot change {SETTINGS}")]
    File(#[from] io::Error),
    #[error("Docker has not accepted {SETTINGS}; see `journalctl -u docker`")]
    NotAccepted,
    #[error(transparent)]
    Systemd(#[from] CliError),
    #[error(transparent)]
    Docker(#[from] RuntimeError),
}

/// The agent's Docker and its address, if that lacks the setting.
async fn lacking(services: &[Service]) -> Option<(DockerRuntime, String)> {
    let agent = services.iter().find(|service| service.role == Role::Agent)?;
    let AgentArgs { docker_host: host, .. } = agent.args().ok()?;
    let config = DockerConfig { host: host.clone(), ..DockerConfig::new("") };
    let docker = DockerRuntime::connect(config).ok()?;
    (!docker.info().await.ok()?.has_live_restore).then_some((docker, host))
}

/// The warning of `skiff doctor`.
pub(super) async fn check(services: &[Service]) -> Option<Check> {
    lacking(services).await?;
    let why = format!(
        "{CONSEQUENCE}; `skiff install` sets \"{KEY}\": true in {SETTINGS}, or says why it cannot"
    );
    Some(Outcome::Warning.of("docker", why))
}

/// Turns the setting on unless someone has chosen otherwise. The node works without it, so a failure is a warning.
pub(super) async fn enable(services: &[Service]) {
    let Some((docker, host)) = lacking(services).await else {
        return;
    };
    match try_enable(&docker, &host).await {
        Ok(()) => print::note(&format!(
            "Set {KEY} in {SETTINGS}, so that pods outlast a restart of Docker"
        )),
        Err(why) => {
            print::warning(&format!("{CONSEQUENCE}, because {KEY} is off: {}", Chain(&why)))
        }
    }
}

async fn try_enable(docker: &DockerRuntime, host: &str) -> Result<(), Obstacle> {
    if docker.is_in_swarm().await? {
        return Err(Obstacle::Swarm);
    }
    let pid = Unit::read(UNIT).await?.pid;
    check_daemon(host, &fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default())?;
    let old = match fs::read_to_string(SETTINGS) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read?,
    };
    if let Some(new) = with_setting(&old)? {
        files::rewrite(Path::new(SETTINGS), &new)?;
    }
    systemctl(&["reload", UNIT]).await?;
    let deadline = Instant::now() + RELOAD_TIMEOUT;
    while !docker.info().await?.has_live_restore {
        if Instant::now() >= deadline {
            return Err(Obstacle::NotAccepted);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Checks that the Docker at `host` takes the setting from its usual file. `command_line` is that of the unit's process.
fn check_daemon(host: &str, command_line: &str) -> Result<(), Obstacle> {
    let mut words = command_line.split(['\0', '=']);
    let is_dockerd = words.next().is_some_and(|program| Path::new(program).ends_with("dockerd"));
    if !is_dockerd || !SOCKETS.contains(&host.trim_start_matches("unix://")) {
        return Err(Obstacle::OtherDocker);
    }
    while let Some(word) = words.next() {
        match word {
            "--live-restore" => return Err(Obstacle::Flag("--live-restore")),
            "--config-file" if words.next() != Some(SETTINGS) => {
                return Err(Obstacle::Flag("--config-file"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// The file's text with one more line, and otherwise as it was. `None` if it has the setting, as after an interruption.
fn with_setting(text: &str) -> Result<Option<String>, Obstacle> {
    let text = if text.trim().is_empty() { "{}\n" } else { text };
    let settings: Map<String, Value> = serde_json::from_str(text).map_err(Obstacle::Malformed)?;
    match settings.get(KEY) {
        Some(Value::Bool(true)) => Ok(None),
        Some(_) => Err(Obstacle::TurnedOff),
        None => {
            let end = if settings.is_empty() { "\n" } else { "," };
            Ok(Some(text.replacen('{', &format!("{{\n  \"{KEY}\": true{end}"), 1)))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn the_file_gains_one_line_or_stays() {
        let new = "{\n  \"live-restore\": true\n}\n";
        for (name, text, expected) in [
            ("missing", "", new),
            ("no settings", "{}\n", new),
            (
                "others",
                "{\n  \"z\": 1.0,\n  \"a\": {}\n}",
                "{\n  \"live-restore\": true,\n  \"z\": 1.0,\n  \"a\": {}\n}",
            ),
            ("on", r#"{"live-restore": true}"#, "unchanged"),
            ("off", r#"{"live-restore": false}"#, "/etc/docker/daemon.json turns it off"),
            ("broken", r#"{"a": 1,}"#, "/etc/docker/daemon.json is not a JSON object"),
            ("a list", "[{}]", "/etc/docker/daemon.json is not a JSON object"),
        ] {
            let found = with_setting(text).unwrap_or_else(|why| Some(why.to_string()));
            assert_eq!(found.as_deref().unwrap_or("unchanged"), expected, "{name}");
        }
    }

    #[test]
    fn only_the_systems_docker_with_its_usual_file_is_changed() {
        let usual = "unix:///var/run/docker.sock";
        for (host, command_line, is_changed) in [
            (usual, "/usr/bin/dockerd -H fd:// --containerd=/run/c.sock", true),
            (usual, "dockerd --config-file=/etc/docker/daemon.json", true),
            (usual, "dockerd --config-file /etc/other.json", false),
            (usual, "dockerd --live-restore=false", false),
            (usual, "/bin/sh /opt/wrapper", false),
            (usual, "", false),
            ("unix:///run/user/1000/docker.sock", "dockerd", false),
        ] {
            let checked = check_daemon(host, &command_line.replace(' ', "\0"));
            assert_eq!(checked.is_ok(), is_changed, "{host} {command_line}");
        }
    }

    #[test]
    fn a_linked_private_file_stays_so() {
        let directory = tempfile::tempdir().unwrap();
        let [link, file] = ["link", "file"].map(|name| directory.path().join(name));
        fs::write(&file, "old").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        symlink(&file, &link).unwrap();
        files::rewrite(&link, "new").unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(&file).unwrap(), "new");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
