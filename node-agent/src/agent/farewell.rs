//! The last word of an agent that ends in order: within what time it expects to be back. Until then
//! its pods, which run on, are not replaced.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use skiff_api::{BACK_WITHIN, Key, Kind};
use skiff_client::{Client, Patch, WriteOptions};
use tokio::process::Command;

use crate::chain::Chain;
use crate::servers::MANAGER;

/// Whoever ended the agent waits for it; servers that live answer sooner.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Tells the servers. Returns whether they took the word.
pub(super) async fn say(client: &Client, node: &str, within: Duration) -> bool {
    if is_machine_ending().await {
        tracing::info!("this machine is going down: its pods may be replaced");
        return false;
    }
    let seconds = within.as_secs().max(1);
    let annotations = json!({BACK_WITHIN: format!("{seconds}s")});
    let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
    let (key, options) = (Key::cluster(Kind::Node, node), WriteOptions::by(MANAGER));
    let told = client.patch::<serde_json::Value>(&key, None, &patch, &options);
    match tokio::time::timeout(ANSWER_MAX, told).await {
        Ok(Ok(_)) => {
            tracing::info!("ending; the containers go on, and are not replaced within {seconds} s");
            return true;
        }
        Ok(Err(error)) => tracing::warn!(
            error = %Chain(&error),
            "ending; the servers could not be told that this agent will be back"
        ),
        Err(_) => tracing::warn!("ending; no server took the word that this agent will be back"),
    }
    false
}

/// Whether the service manager is stopping everything: then the containers end as well.
async fn is_machine_ending() -> bool {
    // Where systemd does not run, nobody can tell.
    if !Path::new("/run/systemd/system").is_dir() {
        return false;
    }
    let mut asked = Command::new("systemctl");
    let asked = asked.arg("is-system-running").kill_on_drop(true).output();
    let said = tokio::time::timeout(ANSWER_MAX, asked).await;
    said.is_ok_and(|said| said.is_ok_and(|said| said.stdout.starts_with(b"stopping")))
}
