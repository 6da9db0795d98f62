//! The shutdown notice: a stopping agent tells the servers either that its host is shutting down, or how soon it will
//! be back. In the second case its pods keep running and are not replaced during that time.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::grace::{Probes, SHUTDOWN, STOPPING};
use skiff_api::{BACK_WITHIN, Key, Kind};
use skiff_client::{Client, ClientError, Patch, WriteOptions};
use skiff_util::Chain;
use tokio::time::{sleep, timeout};

use crate::servers::MANAGER;

/// Timeout of each step of sending the shutdown notice. Short, because the user or the init system is waiting for the
/// agent to exit.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for asking the init system whether the host is shutting down. The init system normally responds at once, but
/// is busiest during a shutdown.
const INIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Interval between reads of the Node while the leader records which pods respond to pings.
const POLL: Duration = Duration::from_millis(100);

/// Waits until other nodes have pinged this node's pods, so that the leader notices if they stop responding right after
/// the agent exits. Returns whether the pings happened.
pub(super) async fn await_baseline(client: &Client, node: &str) -> bool {
    let id = format!("{:016x}", rand::random::<u64>());
    let taken = async {
        let mut found = annotate(client, node, STOPPING, &id).await?;
        while Probes::of(&found).is_none() {
            sleep(POLL).await;
            found = client.get(&Key::cluster(Kind::Node, node)).await?;
        }
        Ok::<(), ClientError>(())
    };
    matches!(timeout(STEP_TIMEOUT, taken).await, Ok(Ok(())))
}

/// Asks the servers not to replace the node's pods for the duration `within`, while the agent restarts. Returns whether
/// they accepted.
pub(super) async fn announce_restart(client: &Client, node: &str, within: Duration) -> bool {
    let within = format!("{}s", within.as_secs().max(1));
    tracing::info!(
        "the agent is stopping; its pods keep running and are not replaced for {within}"
    );
    announce(client, node, &within).await
}

/// Tells the servers to remove the node's pods from their Services immediately.
pub(super) async fn announce_shutdown(client: &Client, node: &str) {
    tracing::info!("the host is shutting down; its pods will be replaced");
    announce(client, node, SHUTDOWN).await;
}

async fn announce(client: &Client, node: &str, within: &str) -> bool {
    let error = match timeout(STEP_TIMEOUT, annotate(client, node, BACK_WITHIN, within)).await {
        Ok(Ok(_)) => return true,
        Ok(Err(error)) => Chain(&error).to_string(),
        Err(_) => "timed out".to_owned(),
    };
    tracing::warn!(
        error,
        "cannot tell the servers that the agent is stopping; they will treat this node as unreachable"
    );
    false
}

async fn annotate(
    client: &Client,
    node: &str,
    name: &str,
    value: &str,
) -> Result<Value, ClientError> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {name: value}}}));
    let (key, options) = (Key::cluster(Kind::Node, node), WriteOptions::by(MANAGER));
    client.patch(&key, None, &patch, &options).await
}

/// Whether the init system is shutting the host down, which also stops the containers.
pub async fn is_host_shutting_down() -> bool {
    let (systemd, sysv) =
        tokio::join!(output("systemctl", &["is-system-running"]), output("runlevel", &[]));
    let openrc = std::fs::read_to_string("/run/openrc/softlevel").unwrap_or_default();
    is_shutdown(&systemd, &sysv, &openrc)
}

/// Detects a shutdown from the output of `systemctl is-system-running`, the output of `runlevel`, or OpenRC's runlevel.
fn is_shutdown(systemd: &str, sysv: &str, openrc: &str) -> bool {
    systemd.trim() == "stopping"
        || matches!(sysv.split_whitespace().nth(1), Some("0" | "6"))
        || matches!(openrc.trim(), "shutdown" | "reboot")
}

/// Runs a program and returns its stdout; empty if the program is missing or times out.
async fn output(program: &str, args: &[&str]) -> String {
    let mut command = skiff_util::systemd::command(program);
    match timeout(INIT_TIMEOUT, command.args(args).kill_on_drop(true).output()).await {
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stdout).into_owned(),
        Ok(Err(_)) | Err(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_is_detected_for_each_init_system() {
        let cases = [
            ("systemd stops", "stopping\n", "N 5\n", "", true),
            ("systemd runs", "degraded\n", "N 5\n", "", false),
            ("SysV halts", "", "2 0\n", "", true),
            ("SysV reboots", "offline\n", "2 6\n", "", true),
            ("SysV has rebooted", "", "6 2\n", "", false),
            ("OpenRC stops", "", "", "shutdown", true),
            ("OpenRC runs", "", "", "default", false),
            ("no init system", "offline\n", "unknown\n", "", false),
        ];
        for (name, systemd, sysv, openrc, expected) in cases {
            assert_eq!(is_shutdown(systemd, sysv, openrc), expected, "{name}");
        }
    }
}
