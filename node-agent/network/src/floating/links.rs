//! Finds the links toward clients that carry nothing, although they may have a carrier. Heartbeats test only the
//! cluster's own link. A link works if its router or another node answers ARP on it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use std::{fs, io};

use nix::sys::socket::LinkAddr;
use tokio::time::{Instant, sleep};

use super::Floating;
use super::arp::Socket;
use super::kernel::{Machine, Own};

const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// A link is silent after this many rounds without an answer. The leader drops a dead witness sooner.
const ROUNDS: u8 = 3;
/// The requests of one round, and the time for each answer.
const REQUESTS_MAX: usize = 6;
const ANSWER_TIME: Duration = Duration::from_millis(100);
/// The leader's list of witnesses is repeated every three seconds. An older one may name machines that are down.
const WITNESSES_VALID: Duration = Duration::from_secs(5);

/// The machine's addresses on silent links, each with its link's name.
pub type SilentLinks = BTreeMap<Ipv4Addr, String>;

/// Addresses of running nodes in the subnets of floating addresses, and when the leader named them.
pub(super) type Witnesses = Option<(Instant, BTreeSet<Ipv4Addr>)>;

impl Floating {
    /// Checks the links of floating addresses and of the node's `external` address, until the future is dropped.
    pub async fn check_links(
        &self,
        internal: Option<IpAddr>,
        external: Option<IpAddr>,
        publish: impl Fn(&SilentLinks),
    ) {
        let external = if external != internal { external } else { None };
        let mut failures = BTreeMap::<Ipv4Addr, u8>::new();
        loop {
            let named =
                self.witnesses.borrow().clone().filter(|(at, _)| at.elapsed() < WITNESSES_VALID);
            let witnesses = named.map(|(_, all)| all).unwrap_or_default();
            let mut silent = round(internal, external, &witnesses).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot check the links toward clients");
                SilentLinks::new()
            });
            let count = |address: &Ipv4Addr| {
                (*address, failures.get(address).map_or(1, |rounds| rounds.saturating_add(1)))
            };
            failures = silent.keys().map(count).collect();
            silent.retain(|address, _| failures.get(address) >= Some(&ROUNDS));
            publish(&silent);
            self.silent.send_replace(silent);
            sleep(ROUND_INTERVAL).await;
        }
    }
}

/// The links on which nothing answers now.
async fn round(
    internal: Option<IpAddr>,
    external: Option<IpAddr>,
    witnesses: &BTreeSet<Ipv4Addr>,
) -> io::Result<SilentLinks> {
    let mut silent = SilentLinks::new();
    if external.is_none() && witnesses.is_empty() {
        return Ok(silent);
    }
    let read = || io::Result::Ok((Machine::read()?, fs::read_to_string("/proc/net/route")?));
    let (machine, routes) = tokio::task::spawn_blocking(read).await??;
    let of_cluster = machine.own.iter().find(|own| Some(own.address.into()) == internal);
    let is_checked = |own: &&Own| {
        machine.with_arp.contains(&own.link)
            && of_cluster.is_none_or(|other| other.link != own.link)
    };
    let is_foreign = |address: &Ipv4Addr| machine.own.iter().all(|own| own.address != *address);
    for own in machine.own.iter().filter(is_checked) {
        let mut targets: Vec<_> = witnesses
            .iter()
            .copied()
            .filter(is_foreign)
            .filter(|address| own.is_beside(*address))
            .collect();
        if targets.is_empty() && Some(own.address.into()) != external {
            continue;
        }
        targets.splice(..0, router(&routes, &own.link));
        let works = match machine.links.get(&own.link) {
            Some(link) => targets.is_empty() || is_answered(link, own.address, &targets).await?,
            None => false,
        };
        if !works {
            silent.insert(own.address, own.link.clone());
        }
    }
    Ok(silent)
}

async fn is_answered(link: &LinkAddr, own: Ipv4Addr, targets: &[Ipv4Addr]) -> io::Result<bool> {
    let link = *link;
    let mac = link.addr().unwrap_or_default();
    // Binding and closing a packet socket each take milliseconds.
    let socket = tokio::task::spawn_blocking(move || Socket::open(&link)).await??;
    let mut is_answered = false;
    for target in targets.iter().cycle().take(REQUESTS_MAX) {
        // A link that refuses the request is silent too.
        socket.ask(mac, own, *target).ok();
        sleep(ANSWER_TIME).await;
        is_answered = socket.has_reply(mac);
        if is_answered {
            break;
        }
    }
    tokio::task::spawn_blocking(move || drop(socket));
    Ok(is_answered)
}

/// The first gateway of a link in the text of `/proc/net/route`.
fn router(routes: &str, link: &str) -> Option<Ipv4Addr> {
    routes.lines().find_map(|line| {
        let mut columns = line.split_whitespace();
        columns.next().filter(|name| *name == link)?;
        let bits = u32::from_str_radix(columns.nth(1)?, 16).ok()?;
        (bits != 0).then(|| bits.to_ne_bytes().into())
    })
}
