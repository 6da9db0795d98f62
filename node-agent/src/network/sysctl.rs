//! Enables the sysctls that pod traffic needs, in this process's network namespace.

use std::fs;
use std::path::{Path, PathBuf};

use super::program;

/// Enables IP forwarding. Without it, pods cannot reach anything outside their node.
pub(super) const FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";

/// Sends traffic between pods of one node through netfilter. Without it, Service responses would have the wrong source
/// address. Exists only if `br_netfilter` is loaded.
pub(super) const BRIDGED: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

/// Loads the kernel module `br_netfilter`, unless its sysctl file `setting` already exists. Docker stopped loading the
/// module in version 27.3.
pub(super) async fn load_br_netfilter(setting: &Path, modprobe: Option<PathBuf>) {
    if setting.exists() {
        return;
    }
    let loaded = match modprobe {
        Some(modprobe) => {
            let loaded = program::run(&modprobe, &["br_netfilter"]).await;
            loaded.map_err(|error| error.to_string())
        }
        None => Err("modprobe is not installed (on Debian: apt-get install kmod)".to_owned()),
    };
    match loaded {
        Ok(_) => tracing::info!("loaded the kernel module br_netfilter"),
        Err(error) => tracing::warn!(
            error,
            "cannot load the kernel module br_netfilter; without it network policies do not apply \
             between pods of this node"
        ),
    }
}

/// Enables each of the `settings` that exists in this kernel.
///
/// # Errors
/// A message that lists the settings which could not be enabled.
pub(super) fn ensure(settings: &[&str]) -> Result<(), String> {
    let there = settings.iter().filter(|path| Path::new(path).exists());
    let errors: Vec<String> = there.filter_map(|path| turn_on(path).err()).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
}

fn turn_on(path: &str) -> Result<(), String> {
    let is_on = |text: String| text.trim() != "0";
    if fs::read_to_string(path).is_ok_and(is_on) {
        return Ok(());
    }
    fs::write(path, "1").map_err(|error| format!("cannot set {path} to 1: {error}"))?;
    tracing::info!(path, "enabled a sysctl that pod traffic needs");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn br_netfilter_is_loaded_where_it_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        let (setting, calls) = (dir.path().join("setting"), dir.path().join("calls"));
        let modprobe = dir.path().join("modprobe");
        // Write the script from a child process. If this process wrote it, another thread could still hold the file
        // open when it is executed.
        let write = "printf '#!/bin/sh\\necho $1 >>%s\\n' \"$1\" >\"$0\"; chmod +x \"$0\"";
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", write]).args([&modprobe, &calls]);
        assert!(shell.status().await.unwrap().success());
        load_br_netfilter(&setting, None).await;
        load_br_netfilter(&setting, Some(modprobe.clone())).await;
        fs::write(&setting, "1").unwrap();
        load_br_netfilter(&setting, Some(modprobe)).await;
        assert_eq!(fs::read_to_string(calls).unwrap(), "br_netfilter\n");
    }

    #[test]
    fn disabled_sysctls_are_enabled_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
        let cases = [
            ("off", Some("0\n"), Some("1"), true),
            ("on", Some("1\n"), Some("1\n"), true),
            ("not there", None, None, true),
        ];
        for (case, before, after, done) in cases {
            let path = path(case);
            if let Some(before) = before {
                fs::write(&path, before).unwrap();
            }
            assert_eq!(ensure(&[&path]).is_ok(), done, "{case}");
            assert_eq!(fs::read_to_string(&path).ok().as_deref(), after, "{case}");
        }
        // A directory cannot be written as a sysctl, so this must fail.
        let odd = path("odd");
        fs::create_dir(&odd).unwrap();
        let why = ensure(&[&odd]).unwrap_err();
        assert!(why.starts_with(&format!("cannot set {odd} to 1")), "{why}");
    }
}
