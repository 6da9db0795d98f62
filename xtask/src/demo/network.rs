//! Cleans up the kernel network state of the demo's agents. An agent leaves that state behind on exit, so that its pods
//! keep working.

use std::fs;

use crate::shell::{Done, TaskError, command, read};

/// The demo's pod IP range. It differs from the default, which a real cluster on this machine may use.
pub(super) const PODS: &str = "10.97.0.0/16";

/// Removes the nftables tables, iptables rules and state files of the demo's nodes.
///
/// # Errors
/// If one of them cannot be removed.
pub(super) fn remove_rules(nodes: &[&str]) -> Done {
    // If `nft` is not installed, there are no rules.
    let tables = read(&mut command("nft", ["list", "tables", "ip"])).unwrap_or_default();
    let names = tables.lines().filter_map(|line| line.strip_prefix("table ip "));
    let is_of = |name: &str, node: &str| {
        let rest = name.strip_prefix("skiff-");
        rest.is_some_and(|rest| rest.split_once('-').is_some_and(|(_, of)| of == node))
    };
    let is_ours = |name: &str| nodes.iter().any(|node| is_of(name, node));
    for name in names.filter(|name| is_ours(name)) {
        read(&mut command("nft", ["delete", "table", "ip", name]))?;
    }
    // The agents' state files have the same names as the tables.
    let notes = fs::read_dir("/run/skiff").into_iter().flatten().flatten();
    for path in notes.map(|note| note.path()) {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        if is_ours(&name) {
            fs::remove_file(&path).map_err(TaskError::file(&path))?;
        }
    }
    for table in ["filter", "raw"] {
        let iptables = || command("iptables", ["-w", "5", "-t", table]);
        let listed = read(iptables().arg("-S")).unwrap_or_default();
        let rules = listed.lines().filter_map(|line| line.strip_prefix("-A "));
        for rule in rules.filter(|rule| rule.contains(PODS) && rule.contains("skiff-pods")) {
            read(iptables().arg("-D").args(rule.split(' ')))?;
        }
    }
    Ok(())
}
