//! Reboots this machine for `skiff node reboot`. Never does so from a process other than the installed agent.

use std::fs;
use std::path::Path;

use crate::switch::{SYSTEMD_MAX, installed_build, systemctl};
use crate::{Role, UpgradeError};

/// The kernel's random ID of the current boot.
///
/// # Errors
/// If it cannot be read.
pub fn boot_id() -> Result<String, UpgradeError> {
    let path = Path::new("/proc/sys/kernel/random/boot_id");
    let id = fs::read_to_string(path).map_err(UpgradeError::file("read", path))?;
    Ok(id.trim().to_owned())
}

/// Starts a reboot, unless the boot `seen_boot_id` is already over. A request can therefore be repeated.
///
/// # Errors
/// If this process was started by hand, or systemd refuses.
pub async fn start(seen_boot_id: &str) -> Result<(), UpgradeError> {
    installed_build(Role::Agent)?;
    if boot_id()? != seen_boot_id {
        return Ok(());
    }
    tracing::info!("rebooting this machine at an administrator's request");
    let Err(error) = systemctl(&["reboot"], SYSTEMD_MAX).await else {
        return Ok(());
    };
    // systemd may refuse a second request during the shutdown.
    let state = systemctl(&["show", "--value", "--property", "SystemState"], SYSTEMD_MAX).await;
    match state.as_deref() {
        Ok("stopping") => Ok(()),
        Ok(_) | Err(_) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_installed_agent_reboots() {
        // No machine has this boot ID, so the test reboots nothing even if it fails.
        let started = start("none").await;
        assert!(matches!(started, Err(UpgradeError::NotInstalled(_))));
    }
}
