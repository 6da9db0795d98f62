//! Determines the node's IP address and detects when it changes.

use std::future::pending;
use std::mem::replace;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::routing::is_public;
use skiff_client::Server;
use skiff_util::route;
use skiff_util::ticks::next_tick;
use tokio::sync::watch;

use crate::config::AgentConfig;
use crate::servers::discovery::KnownServers;

/// Interval between checks for an address change.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// The configured address, or else the local address that this machine uses to reach a server.
#[must_use]
pub fn address(config: &AgentConfig) -> Option<IpAddr> {
    let found = || config.servers.iter().find_map(own_address);
    config.node_ip.or_else(found)
}

/// The address at which clients reach the node: the configured one, or else a public address of the node or of its
/// default route.
pub(super) fn external(config: &AgentConfig, internal: Option<IpAddr>) -> Option<IpAddr> {
    let mut candidates = internal.into_iter().chain(route::default_source());
    let found = || candidates.find(|address| is_public(*address));
    config.external_ip.or_else(found)
}

/// Waits until the machine's IP address differs from `current`, and returns the new one. Never completes if the node's
/// address is set in the configuration.
pub async fn address_changed(
    config: &AgentConfig,
    known: &watch::Receiver<Arc<KnownServers>>,
    current: Option<IpAddr>,
) -> IpAddr {
    if config.node_ip.is_some() {
        return pending().await;
    }
    let mut monitor = AddressMonitor { current, seen: None };
    loop {
        next_tick(POLL_INTERVAL).await;
        let servers = known.borrow().given_first();
        // Use a blocking thread: server names may need a DNS lookup.
        let look = move || servers.iter().filter_map(own_address).collect::<Vec<_>>();
        let addresses = tokio::task::spawn_blocking(look).await.unwrap_or_default();
        if let Some(new) = monitor.check(&addresses) {
            return new;
        }
    }
}

/// Debounces address changes.
#[derive(Debug)]
struct AddressMonitor {
    /// The address that the node currently uses.
    current: Option<IpAddr>,
    /// The different address found by the previous check, if any.
    seen: Option<IpAddr>,
}

impl AddressMonitor {
    /// Takes the local addresses that currently reach the servers, and returns the new node address if it has changed.
    /// A new address must appear twice in a row, because routes can briefly use any interface while links come up.
    fn check(&mut self, addresses: &[IpAddr]) -> Option<IpAddr> {
        let seen = other_than(self.current, addresses);
        let before = replace(&mut self.seen, seen);
        if seen == before { seen } else { None }
    }
}

/// The first non-loopback address, or `None` if `current` is still in the list. A machine with no link up has only its
/// loopback address, which other nodes cannot use.
fn other_than(current: Option<IpAddr>, addresses: &[IpAddr]) -> Option<IpAddr> {
    if current.is_some_and(|current| addresses.contains(&current)) {
        return None;
    }
    addresses.iter().copied().find(|ip| !ip.is_loopback())
}

/// The local address that this machine uses to reach a server. Sends no packets. For a server on this machine, returns
/// the address used to reach other hosts.
fn own_address(server: &Server) -> Option<IpAddr> {
    let found = route::to((server.host(), server.port())).map(|route| route.from);
    match found {
        Some(ip) if ip.is_loopback() => route::default_source().or(found),
        // The server's URL has the virtual IP, and this machine holds it. Another URL will lead to the right address.
        other => other.filter(|ip| !skiff_network::floating::is_floating(*ip)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ips(text: &str) -> Vec<IpAddr> {
        text.split_whitespace().map(str::parse).collect::<Result<_, _>>().unwrap()
    }

    #[test]
    fn an_address_change_needs_two_consecutive_observations() {
        let cases = [
            ("nothing has changed", "10.0.0.1", "10.0.0.1 | 10.0.0.1", ""),
            ("a new lease", "10.0.0.1", "10.0.0.2 | 10.0.0.2", "10.0.0.2"),
            ("seen once only", "10.0.0.1", "10.0.0.2 | 10.0.0.1", ""),
            ("two that differ", "10.0.0.1", "10.0.0.2 | 10.0.0.3", ""),
            ("the link is down", "10.0.0.1", " | | ", ""),
            ("down between two looks", "10.0.0.1", "10.0.0.2 | | 10.0.0.2", ""),
            ("the loopback alone is left", "10.0.0.1", "127.0.0.1 | 127.0.0.1", ""),
            ("began without a link", "127.0.0.1", "10.0.0.1 | 10.0.0.1", "10.0.0.1"),
            ("began without any", "", "10.0.0.1 | 10.0.0.1", "10.0.0.1"),
            (
                "it still leads to another server",
                "10.0.0.1",
                "192.168.0.1 10.0.0.1 | 192.168.0.1 10.0.0.1",
                "",
            ),
            (
                "the first of several counts",
                "10.0.0.1",
                "127.0.0.1 192.168.0.1 fd00::1 | 192.168.0.1 fd00::1",
                "192.168.0.1",
            ),
        ];
        for (name, current, looks, expected) in cases {
            let mut monitor = AddressMonitor { current: ips(current).first().copied(), seen: None };
            let found = looks.split('|').find_map(|addresses| monitor.check(&ips(addresses)));
            assert_eq!(found, ips(expected).first().copied(), "{name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_was_given_stays() {
        let servers: Vec<Server> = vec!["https://127.0.0.1:6443".parse().unwrap()];
        let known = watch::Sender::new(Arc::new(KnownServers::new(servers.clone(), Vec::new())));
        let mut config = AgentConfig::new(servers, "/x".into(), "n".into());
        let given = Some([10, 0, 0, 1].into());
        config.node_ip = given;
        assert_eq!(address(&config), given);
        let known = known.subscribe();
        let waiting = address_changed(&config, &known, given);
        let waited = tokio::time::timeout(POLL_INTERVAL * 10, waiting).await;
        assert!(waited.is_err());
    }
}
