//! Carries out what `tenure` decides, for all floating addresses of a node. Without addresses it has no socket.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::LinkAddr;
use skiff_api::address::Assignment;

use super::arp::{Mac, Socket};
use super::hook::Hook;
use super::kernel::{Addresses, LOOPBACK, Machine};
use super::tenure::{self, Action, LIFETIME, Tenure};
use super::{Settings, label};

/// How often the machine's links are read again, to notice a lost carrier.
const REFRESH_INTERVAL: Duration = Duration::from_millis(400);

/// One address.
#[derive(Debug)]
struct Slot {
    tenure: Tenure,
    /// The index of the link that has the address, or will get it.
    link: Option<u32>,
    hook: Hook,
    /// The other machine that last answered for the address.
    rival: Option<Mac>,
    /// Why the last action failed.
    failure: Option<String>,
    /// The problem that was last logged.
    logged: Option<String>,
}

impl Slot {
    fn new(tenure: Tenure, link: Option<u32>) -> Self {
        Self { tenure, link, hook: Hook::default(), rival: None, failure: None, logged: None }
    }

    /// Why the address does not work, if it does not.
    fn problem(&self, now: Duration) -> Option<String> {
        let rival = self.rival.filter(|_| self.tenure.is_blocked(now)).map(|mac| {
            let mac = mac.map(|octet| format!("{octet:02x}")).join(":");
            format!("the machine with the MAC address {mac} uses it; free the address, or choose another one")
        });
        self.failure.clone().or(rival).or_else(|| self.hook.failure.clone())
    }
}

/// The kernel's side: what exists only while the node has addresses.
#[derive(Debug)]
struct Network {
    addresses: Addresses,
    machine: Machine,
    refresh_at: Duration,
    /// The ARP socket of each link, by index.
    sockets: BTreeMap<u32, Socket>,
}

/// The floating addresses of a node.
#[derive(Debug)]
pub(super) struct Holder {
    settings: Arc<Settings>,
    slots: BTreeMap<Ipv4Addr, Slot>,
    network: Option<Network>,
}

impl Holder {
    pub(super) fn new(settings: Arc<Settings>) -> Self {
        Self { settings, slots: BTreeMap::new(), network: None }
    }

    fn open(&self) -> io::Result<Network> {
        Ok(Network {
            addresses: Addresses::open(label(self.settings.overlay, &self.settings.node))?,
            machine: Machine::default(),
            refresh_at: Duration::ZERO,
            sockets: BTreeMap::new(),
        })
    }

    /// Takes over the addresses that the previous agent has left in the kernel.
    pub(super) async fn adopt(&mut self) {
        let now = (self.settings.clock)();
        let listed = async { self.open()?.addresses.list().await };
        let listed = listed.await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list this node's floating addresses");
            Vec::new()
        });
        for (address, link) in listed {
            tracing::info!(%address, "adopted a floating address from the previous agent");
            self.slots.insert(address, Slot::new(Tenure::held(now), Some(link)));
        }
    }

    /// Applies a new assignment, if any, and does what is due. Returns each address with its problem.
    pub(super) async fn pass(
        &mut self,
        assignment: Option<Assignment>,
    ) -> BTreeMap<Ipv4Addr, Option<String>> {
        let settings = Arc::clone(&self.settings);
        let mut ended = assignment.map(|assignment| self.assign(&assignment)).unwrap_or_default();
        if self.slots.is_empty() {
            return BTreeMap::new();
        }
        let mut network = match self.network.take().map_or_else(|| self.open(), Ok) {
            Ok(network) => network,
            Err(error) => {
                let failure = Some(format!("cannot open a netlink socket: {error}"));
                self.slots.retain(|address, _| !ended.contains_key(address));
                return self.slots.keys().map(|address| (*address, failure.clone())).collect();
            }
        };
        network.refresh((settings.clock)()).await;
        ended.extend(self.listen(&network));
        let mut status = BTreeMap::new();
        for (address, slot) in &mut self.slots {
            let stepped = match ended.get(address) {
                Some(why) => Err(*why),
                None => network.step(*address, slot, &settings).await,
            };
            if let Err(why) = stepped {
                tracing::info!(%address, why, "giving up a floating address");
                network.remove(*address, slot).await;
                continue;
            }
            let problem = slot.problem((settings.clock)());
            if let Some(why) = problem.as_ref()
                && problem != slot.logged
            {
                tracing::warn!(%address, why, "cannot take a floating address; will retry");
            }
            slot.logged.clone_from(&problem);
            status.insert(*address, problem);
        }
        self.slots.retain(|address, _| status.contains_key(address));
        network.sockets.retain(|link, _| self.slots.values().any(|slot| slot.link == Some(*link)));
        self.network = Some(network).filter(|_| !status.is_empty());
        status
    }

    /// Adds and confirms the assigned addresses. Returns the others, with the reason to give them up.
    fn assign(&mut self, assignment: &Assignment) -> BTreeMap<Ipv4Addr, &'static str> {
        let now = (self.settings.clock)();
        let first = match self.settings.hook {
            Some(_) => Tenure::held(now),
            None => Tenure::probing(now),
        };
        for address in &assignment.addresses {
            let slot = self.slots.entry(*address).or_insert_with(|| Slot::new(first, None));
            if !slot.tenure.is_confirmed(now) {
                slot.hook.request(now);
            }
            slot.tenure.confirmed_until = tenure::confirmed_until(assignment);
        }
        let others = self.slots.keys().filter(|address| !assignment.addresses.contains(address));
        others.map(|address| (*address, "the leader has withdrawn it")).collect()
    }

    /// Reads the ARP packets of other machines. Returns the addresses to give up, with the reason.
    fn listen(&mut self, network: &Network) -> BTreeMap<Ipv4Addr, &'static str> {
        let mut ended = BTreeMap::new();
        for (link, socket) in &network.sockets {
            for (address, heard, mac) in socket.read() {
                // Another link of this machine may be on the same network.
                let is_foreign = !network.machine.macs.contains(&mac);
                let slot = self.slots.get_mut(&address);
                let Some(slot) = slot.filter(|slot| is_foreign && slot.link == Some(*link)) else {
                    continue;
                };
                slot.rival = Some(mac);
                if !slot.tenure.hear(heard, (self.settings.clock)()) {
                    ended.insert(address, "another machine has announced it");
                }
            }
        }
        ended
    }

    /// Leaves the held addresses in the kernel for `time`, or removes them if that is zero.
    pub(super) async fn finish(self, time: Duration) {
        let Some(network) = &self.network else { return };
        for (address, slot) in &self.slots {
            let is_kept = !time.is_zero()
                && slot.failure.is_none()
                && slot.tenure.is_held((self.settings.clock)());
            let Some(link) = slot.link.filter(|_| is_kept) else {
                network.remove(*address, slot).await;
                continue;
            };
            if let Err(error) = network.addresses.hold(*address, link, time).await {
                tracing::warn!(%address, %error, "cannot keep a floating address for the next agent");
            }
        }
    }
}

impl Network {
    async fn refresh(&mut self, now: Duration) {
        if now >= self.refresh_at
            && let Ok(Ok(machine)) = tokio::task::spawn_blocking(Machine::read).await
        {
            self.machine = machine;
            self.refresh_at = now + REFRESH_INTERVAL;
        }
    }

    /// Does what is due for one address. An error is the reason to give it up.
    async fn step(
        &mut self,
        address: Ipv4Addr,
        slot: &mut Slot,
        settings: &Settings,
    ) -> Result<(), &'static str> {
        if self.machine.own.iter().any(|own| own.address == address) {
            // A renewal could give the machine's own address a lifetime.
            slot.failure =
                Some("it is one of the machine's own addresses; choose another one".to_owned());
            slot.link = None;
            return Ok(());
        }
        let ethernet = if settings.hook.is_none() { self.machine.link_for(address) } else { None };
        let link = match &settings.hook {
            Some(_) => Some(LOOPBACK),
            None => ethernet.and_then(|link| u32::try_from(link.ifindex()).ok()),
        };
        // Without a carrier the node would miss the next holder's claim, and come back with the address.
        let link = link
            .filter(|link| slot.link.is_none_or(|before| before == *link))
            .ok_or("its link is down")?;
        slot.link = Some(link);
        let now = (settings.clock)();
        for action in slot.tenure.step(now) {
            let done = match (action, &ethernet) {
                (Action::Hold, _) => self.addresses.hold(address, link, LIFETIME).await,
                (Action::Remove, _) => self.addresses.remove(address, link).await,
                (Action::Send(message), Some(ethernet)) => {
                    let own = ethernet.addr().unwrap_or_default();
                    self.socket(link, ethernet)
                        .and_then(|socket| socket.send(message, own, address))
                }
                (Action::Send(_), None) => Ok(()),
            };
            if let Err(error) = done {
                slot.failure = Some(format!("cannot add the address or send ARP: {error}"));
                slot.tenure.fail(action, now);
                break;
            } else if action == Action::Hold {
                slot.failure = None;
            }
        }
        if let Some(program) = settings.hook.as_ref()
            && slot.tenure.is_confirmed(now)
        {
            slot.hook.step(program, address, &settings.node, now);
        }
        Ok(())
    }

    fn socket(&mut self, link: u32, ethernet: &LinkAddr) -> io::Result<&Socket> {
        Ok(match self.sockets.entry(link) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Socket::open(ethernet)?),
        })
    }

    async fn remove(&self, address: Ipv4Addr, slot: &Slot) {
        if let Some(link) = slot.link
            && let Err(error) = self.addresses.remove(address, link).await
        {
            tracing::warn!(%address, %error, "cannot remove a floating address; its lifetime will end");
        }
    }
}
