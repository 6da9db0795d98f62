//! Allocates address ranges and ports for test clusters on this machine's network, and cleans up their firewall rules.

use std::fs;
use std::net::TcpListener;
use std::ops::Range;
use std::process::Command;

use crate::claim;
use crate::skiff::run;

/// The values of `N` in the pod ranges `10.N.0.0/16` that tests use.
const RANGES: Range<u16> = 128..228;

/// The ports that tests use: below the node port range and the kernel's ephemeral port range.
const PORTS: Range<u16> = 20000..30000;

/// The Service CIDR of clusters whose nodes have their own hosts.
pub const SERVICES: &str = "10.43.0.0/16";

/// Reserves a Service CIDR between 10.48.0.0 and 10.63.255.255. The nftables tables of all agents on this machine see
/// each other's packets, so their clusters must not share one.
pub(super) fn free_service_range() -> String {
    const PER_OCTET: u16 = 16;
    let number = claim::first("services", claim::rotated(0..16 * PER_OCTET));
    format!("10.{}.{}.0/20", 48 + number / PER_OCTET, number % PER_OCTET * 16)
}

/// Reserves a pod range that no route on this machine covers.
///
/// # Panics
/// If all ranges are taken.
#[must_use]
pub fn free_range() -> String {
    let routes = run(Command::new("ip").args(["-4", "route", "show", "table", "all"])).out;
    let free = claim::rotated(RANGES).filter(|second| !routes.contains(&format!("10.{second}.")));
    format!("10.{}.0.0/16", claim::first("range", free))
}

/// Reserves a loopback address with an unused port, which no other test will get.
///
/// # Panics
/// If the machine has no free port.
#[must_use]
pub fn free_address() -> String {
    loop {
        // Reserve the port before testing it, because the test bind would briefly take it from its owner.
        let port = claim::first("port", claim::rotated(PORTS));
        if TcpListener::bind(("0.0.0.0", port)).is_ok() {
            return format!("127.0.0.1:{port}");
        }
    }
}

/// Removes the nftables tables, iptables rules and state files that a cluster's agents left in this process's network
/// namespace.
pub(super) fn clean_up_network(instance: &str, pods: &str) {
    let tables = run(Command::new("nft").args(["list", "tables", "ip"])).out;
    let prefix = format!("{instance}-");
    let names = tables.lines().filter_map(|line| line.strip_prefix("table ip "));
    for name in names.filter(|name| name.starts_with(&prefix)) {
        run(Command::new("nft").args(["delete", "table", "ip", name]));
    }
    let notes = fs::read_dir("/run/skiff").into_iter().flatten().flatten();
    for note in notes.filter(|note| note.file_name().to_string_lossy().starts_with(&prefix)) {
        // Ignore errors: another test may already have removed the file as abandoned.
        fs::remove_file(note.path()).unwrap_or_default();
    }
    for table in ["filter", "raw"] {
        let iptables = |args: &[&str]| {
            let mut command = Command::new("iptables");
            let output = command.args(["-w", "5", "-t", table]).args(args).output();
            output.map(|output| output.stdout).unwrap_or_default()
        };
        let listed = iptables(&["-S"]);
        for rule in String::from_utf8_lossy(&listed).lines() {
            let mut words: Vec<&str> = rule.split(' ').collect();
            if words.contains(&pods) && words.contains(&"skiff-pods") {
                words[0] = "-D";
                iptables(&words);
            }
        }
    }
}
