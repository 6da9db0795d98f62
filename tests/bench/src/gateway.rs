//! Benchmarks the gateway against nginx and HAProxy with the same routes and backends: requests per second, latency,
//! CPU time, and the memory used by 10,000 idle connections.
//!
//! All three route by path prefix, pick the least loaded of three backends, use keep-alive on both sides, and add
//! forwarding headers. The load generator and the backends run in this process and share the cores with the proxy, so
//! the proxy's CPU time is reported along with its rate.

mod backends;
mod caddy;
mod clients;
mod haproxy;
pub(crate) mod https;
mod idle;
mod nginx;
mod proxy;
mod response;
mod skiff;
mod throughput;
mod tls;
mod traefik;

use backends::Backends;
use proxy::Proxy;

use crate::machine;
use crate::report::Row;

/// The services. Each is routed by the path prefix `/NAME`.
const SERVICES: [&str; 4] = ["users", "cart", "pay", "orders"];
/// The number of backends per service.
const BACKENDS_EACH: usize = 3;
/// The number of idle connections that a proxy should hold.
const IDLE: usize = 10_000;
/// The file descriptor limit that Skiff needs: a server keeps half for its API, and the gateway some for its backends.
const DESCRIPTORS: u64 = 4 * 10_000 + DESCRIPTORS_SPARE;
const DESCRIPTORS_SPARE: u64 = 1024;

/// The name and start function of each proxy, Skiff first.
const PROXIES: [(&str, Start); 3] =
    [("skiff", skiff::start), ("nginx", nginx::start), ("haproxy", haproxy::start)];

/// Starts a proxy for these backends and this number of connections; `None` if it is not installed.
type Start = fn(&Backends, usize) -> Option<Proxy>;

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    // Raise the limit before starting any proxy, so that all of them inherit it.
    let descriptors = machine::allow_descriptors(DESCRIPTORS);
    let most = connections_max(descriptors);
    let backends = Backends::start();
    let mut rows = throughput::rows(&backends, most, rounds);
    rows.extend(idle::rows(&backends, most));
    rows
}

/// The number of connections that a proxy can hold with this file descriptor limit.
fn connections_max(descriptors: u64) -> usize {
    let possible = descriptors.saturating_sub(DESCRIPTORS_SPARE) / 4;
    usize::try_from(possible).map_or(IDLE, |possible| possible.min(IDLE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_descriptors_are_fewer_connections() {
        let cases = [(DESCRIPTORS, IDLE), (u64::MAX, IDLE), (20_000, 4744), (100, 0)];
        for (descriptors, expected) in cases {
            assert_eq!(connections_max(descriptors), expected, "{descriptors}");
        }
    }
}
