//! Holds the floating addresses that the leader assigns to this node: the virtual IP, and the pool addresses of
//! LoadBalancer Services.
//!
//! An address has a short lifetime in the kernel, so a dead or frozen agent loses it. The kernel is also the only
//! record: a restarted agent adopts what it finds there, and a rebooted machine holds nothing until the leader says so.
//!
//! | module | purpose |
//! |---|---|
//! | `tenure` | pure: when to probe for one address, renew it, announce it and give it up |
//! | `holder` | carries that out for all addresses |
//! | `arp`, `kernel`, `hook` | ARP packets; links and addresses; the command for networks without ARP |
//! | `links` | finds the links toward clients that carry nothing |
//! | `listeners` | the ports that the machine's own programs use |

mod arp;
mod holder;
mod hook;
mod kernel;
mod links;
mod listeners;
mod tenure;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::address::{Assignment, Exchange, ExchangeReply, Report};
use tokio::sync::{Mutex, watch};

use self::holder::Holder;
use self::kernel::{Addresses, Machine};
pub use self::links::SilentLinks;
use crate::catalog::Protocol;
use crate::routes::{FLOATING_LABEL, Overlay};

/// Interval between passes while the node has floating addresses.
const TICK: Duration = Duration::from_millis(100);

/// The subnets in which this machine can hold an address without a hook, each as an address and a prefix length.
///
/// # Errors
/// If the machine's links cannot be listed.
pub fn subnets() -> io::Result<Vec<(Ipv4Addr, u8)>> {
    Ok(Machine::read()?.subnets())
}

/// The machine's own addresses on Ethernet links that are up, each with its link's name.
///
/// # Errors
/// If the machine's links cannot be listed.
pub fn own_addresses() -> io::Result<Vec<(String, Ipv4Addr)>> {
    Ok(Machine::read()?.on_links().map(|(own, _)| (own.link.clone(), own.address)).collect())
}

/// The sockets at which the machine's programs wait for clients.
///
/// # Errors
/// If the kernel's tables cannot be read.
pub fn listening() -> io::Result<Vec<(Protocol, SocketAddr)>> {
    let tcp = listeners::tcp()?.into_iter().map(|address| (Protocol::Tcp, address));
    let udp = listeners::udp()?.into_iter().map(|address| (Protocol::Udp, address));
    Ok(tcp.chain(udp).collect())
}

/// The node's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster's overlay, which tells the clusters on one machine apart.
    pub overlay: Overlay,
    /// The node's name.
    pub node: String,
    /// The command that routes an address to this machine, in place of ARP.
    pub hook: Option<PathBuf>,
    /// The ports of the node's gateway.
    pub gateway_ports: BTreeSet<u16>,
    /// The clock of the agent's heartbeats. It must keep running while the machine is suspended.
    pub clock: fn() -> Duration,
}

/// The floating addresses of one node.
#[derive(Debug)]
pub struct Floating {
    settings: Arc<Settings>,
    assigned: watch::Sender<Assignment>,
    status: watch::Sender<BTreeMap<Ipv4Addr, Option<String>>>,
    witnesses: watch::Sender<links::Witnesses>,
    silent: watch::Sender<SilentLinks>,
    /// `None` after [`Self::finish`].
    holder: Mutex<Option<Holder>>,
}

impl Floating {
    /// Creates the state. Nothing happens until [`Self::run`].
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        let settings = Arc::new(settings);
        Self {
            holder: Mutex::new(Some(Holder::new(Arc::clone(&settings)))),
            settings,
            assigned: watch::Sender::default(),
            status: watch::Sender::default(),
            witnesses: watch::Sender::default(),
            silent: watch::Sender::default(),
        }
    }

    /// Follows the leader's assignments until the future is dropped. Without addresses it only waits.
    pub async fn run(&self) -> std::convert::Infallible {
        let mut assigned = self.assigned.subscribe();
        if let Some(holder) = self.holder.lock().await.as_mut() {
            holder.adopt().await;
        }
        let mut assignment = None;
        loop {
            let mut is_busy = false;
            if let Some(holder) = self.holder.lock().await.as_mut() {
                let status = holder.pass(assignment.take()).await;
                is_busy = !status.is_empty();
                self.status.send_replace(status);
            }
            tokio::select! {
                Ok(()) = assigned.changed() => assignment = Some(assigned.borrow_and_update().clone()),
                () = tokio::time::sleep(TICK), if is_busy => {}
            }
        }
    }

    /// Takes an assignment from the leader, and returns the node's report.
    ///
    /// # Errors
    /// If the machine's links or sockets cannot be listed.
    pub async fn exchange(&self, request: Exchange) -> io::Result<ExchangeReply> {
        let Exchange { assignment, witnesses, .. } = request;
        self.witnesses.send_replace(Some((tokio::time::Instant::now(), witnesses)));
        let mut addresses: BTreeMap<_, _> =
            assignment.addresses.iter().map(|address| (*address, None)).collect();
        let now = (self.settings.clock)();
        self.assigned.send_if_modified(|latest| {
            let is_current = tenure::is_current(&assignment, latest, now);
            if is_current {
                *latest = assignment;
            }
            is_current
        });
        let read = || Ok::<_, io::Error>((Machine::read()?, listeners::tcp()?, listeners::udp()?));
        let (machine, tcp, udp) = tokio::task::spawn_blocking(read).await??;
        addresses.extend(self.status.borrow().clone());
        let mut reply = ExchangeReply::default();
        reply.silent.extend(self.silent.borrow().keys());
        reply.report = Report {
            is_supported: true,
            subnets: machine.subnets(),
            has_hook: self.settings.hook.is_some(),
            gateway_ports: self.settings.gateway_ports.clone(),
            tcp_ports: listeners::exposed(tcp, &machine),
            udp_ports: listeners::exposed(udp, &machine),
            addresses,
        };
        Ok(reply)
    }

    /// Whether the node holds an address, or tries to take one.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        !self.status.borrow().is_empty()
    }

    /// Stops renewing the addresses. The kernel keeps them for `time`, so that the next agent can adopt them.
    pub async fn finish(&self, time: Duration) {
        let holder = self.holder.lock().await.take();
        if let Some(holder) = holder {
            holder.finish(time).await;
        }
    }
}

/// The label of one node's floating addresses. The kernel allows 15 characters.
fn label(overlay: Overlay, node: &str) -> String {
    const FNV_PRIME: u32 = 0x0100_0193;
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(FNV_PRIME);
    format!("{FLOATING_LABEL}{:08x}", node.bytes().fold(overlay.vni, mix))
}

/// Whether an address is a floating address on this machine, and so must not be taken for the machine's own.
#[must_use]
pub fn is_floating(address: IpAddr) -> bool {
    let is_listed =
        |address| Machine::read().is_ok_and(|machine| machine.floating.contains(&address));
    matches!(address, IpAddr::V4(address) if is_listed(address))
}

/// Removes the floating addresses that a stopped agent has left.
///
/// # Errors
/// If a netlink request fails.
pub async fn remove(overlay: Overlay, node: &str) -> io::Result<()> {
    let addresses = Addresses::open(label(overlay, node))?;
    for (address, link) in addresses.list().await? {
        addresses.remove(address, link).await?;
    }
    Ok(())
}
