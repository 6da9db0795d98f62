//! Measures requests per second over TLS against nginx, Caddy and Traefik, in alternating rounds. The routes and
//! backends are those of the plain benchmark, and the client is h2load.

use std::net::SocketAddr;
use std::process::Command;

use skiff_tests::skiff::run;

use super::backends::Backends;
use super::proxy::Proxy;
use super::tls::{HOST, Tls};
use super::{SERVICES, caddy, nginx, skiff, traefik};
use crate::machine;
use crate::report::{Row, ratios};

type Start = fn(&Backends, &Tls) -> Option<Proxy>;

/// Each proxy, with the lowest ratio of Skiff's rate to its rate that meets the target.
const PROXIES: [(&str, Start, f64); 4] = [
    ("skiff", skiff::start_with_tls, 1.0),
    ("nginx", nginx::start_with_tls, 1.0),
    ("caddy", caddy::start, 2.0),
    ("traefik", traefik::start, 2.0),
];
/// h2load's arguments for each kind of client.
const CLIENTS: [(&str, &str); 3] = [
    ("HTTP/2, 64 connections", "--clients=64"),
    ("HTTP/2, 16 connections of 16 streams", "--clients=16 --max-concurrent-streams=16"),
    ("HTTP/1.1, 64 connections", "--clients=64 --h1"),
];
const ROUND_SECONDS: f64 = 3.0;

/// The results of one proxy's rounds.
#[derive(Default)]
struct Rounds {
    rates: Vec<f64>,
    cpu_micros: Vec<f64>,
}

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let backends = Backends::start();
    let started = PROXIES.map(|(name, start, _)| {
        let tls = Tls::new();
        let proxy = start(&backends, &tls).unwrap_or_else(|| panic!("{name} is not installed"));
        (proxy, tls.address)
    });
    let mut rows = Vec::new();
    for (kind, arguments) in CLIENTS {
        let mut results: [Rounds; PROXIES.len()] = Default::default();
        for _ in 0..rounds {
            for ((proxy, address), result) in started.iter().zip(&mut results) {
                result.add(proxy, *address, arguments);
            }
        }
        for ((name, ..), result) in PROXIES.iter().zip(&results) {
            rows.push(Row::new(&format!("{kind}: {name}"), "/s", &result.rates));
            rows.push(Row::new(
                &format!("{kind}: {name}, CPU of a request"),
                "µs",
                &result.cpu_micros,
            ));
        }
        for ((name, _, target), theirs) in PROXIES.iter().zip(&results).skip(1) {
            let relative = ratios(&results[0].rates, &theirs.rates);
            rows.push(Row::new(&format!("{kind}: of {name}'s"), "×", &relative).at_least(*target));
        }
    }
    rows
}

impl Rounds {
    fn add(&mut self, proxy: &Proxy, address: SocketAddr, arguments: &str) {
        let family = proxy.family();
        let mut h2load = Command::new("h2load");
        h2load.args(arguments.split(' '));
        h2load.arg(format!("--duration={ROUND_SECONDS}"));
        h2load.arg(format!("--connect-to={address}"));
        h2load.args(SERVICES.map(|service| format!("https://{HOST}/{service}/42")));
        let before = machine::cpu_of(&family);
        let report = run(&mut h2load).ok();
        let cpu = machine::cpu_of(&family) - before;
        let requests = successes(&report).unwrap_or_else(|| panic!("requests failed:\n{report}"));
        self.rates.push(requests / ROUND_SECONDS);
        self.cpu_micros.push(cpu.as_secs_f64() * 1e6 / requests);
    }
}

/// The number of responses in h2load's report; `None` if there are none, or if any is not a success.
fn successes(report: &str) -> Option<f64> {
    let codes = report.lines().find_map(|line| line.strip_prefix("status codes: "))?;
    let count: u32 = codes.strip_suffix(" 2xx, 0 3xx, 0 4xx, 0 5xx")?.parse().ok()?;
    (count > 0 && report.contains(" 0 failed, 0 errored")).then(|| count.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_counts_only_if_every_request_succeeds() {
        let cases = [
            ("9 succeeded, 0 failed, 0 errored", "9 2xx, 0 3xx, 0 4xx, 0 5xx", Some(9.0)),
            ("9 succeeded, 0 failed, 0 errored", "8 2xx, 1 3xx, 0 4xx, 0 5xx", None),
            ("9 succeeded, 10 failed, 0 errored", "9 2xx, 0 3xx, 0 4xx, 0 5xx", None),
            ("0 succeeded, 0 failed, 0 errored", "0 2xx, 0 3xx, 0 4xx, 0 5xx", None),
        ];
        for (requests, codes, expected) in cases {
            let report = format!("requests: {requests}\nstatus codes: {codes}\n");
            assert_eq!(successes(&report), expected, "{report}");
        }
    }
}
