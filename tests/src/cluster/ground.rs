//! The machine's own network under a test's cluster: a range of addresses that nobody else has, and
//! nothing left of it at the end.

use std::fs;
use std::net::TcpListener;
use std::ops::Range;
use std::process::Command;

use crate::claim;
use crate::skiff::run;

/// Tests take the ranges `10.N.0.0/16` with these numbers.
const RANGES: Range<u16> = 128..228;

/// Below the node ports, and below those that the kernel gives to whoever asks for any.
const PORTS: Range<u16> = 20000..30000;

/// The range for services; they are translated on the way out of each pod, so that several clusters
/// may have the same.
pub(super) const SERVICES: &str = "10.43.0.0/16";

/// A range for pods that no route of this machine leads into.
///
/// # Panics
/// If all of them are taken.
#[must_use]
pub fn free_range() -> String {
    let routes = run(Command::new("ip").args(["-4", "route", "show", "table", "all"])).out;
    let free = claim::rotated(RANGES).filter(|second| !routes.contains(&format!("10.{second}.")));
    format!("10.{}.0.0/16", claim::first("range", free))
}

/// An address at which nobody listens, and which no other test gets.
///
/// # Panics
/// If the machine has no free port.
#[must_use]
pub fn free_address() -> String {
    loop {
        // Claimed first: to try a port takes it away from its owner for a moment.
        let port = claim::first("port", claim::rotated(PORTS));
        if TcpListener::bind(("0.0.0.0", port)).is_ok() {
            return format!("127.0.0.1:{port}");
        }
    }
}

/// Removes what the agents of a cluster have left in this process's network namespace, which serves
/// pods that are gone, and their notes.
pub(super) fn forget_network(instance: &str, pods: &str) {
    let tables = run(Command::new("nft").args(["list", "tables", "ip"])).out;
    let prefix = format!("{instance}-");
    let names = tables
        .lines()
        .filter_map(|line| line.strip_prefix("table ip "));
    for name in names.filter(|name| name.starts_with(&prefix)) {
        run(Command::new("nft").args(["delete", "table", "ip", name]));
    }
    let notes = fs::read_dir("/run/skiff").into_iter().flatten().flatten();
    for note in notes.filter(|note| note.file_name().to_string_lossy().starts_with(&prefix)) {
        // Another test may have removed it as an abandoned one's.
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
