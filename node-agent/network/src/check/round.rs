//! One round of checks: sends the packets from the probe and collects the replies. Decides nothing.
//!
//! Replies are read after each wait, never under a timeout, so a stalled agent loses none.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};

use super::{CheckedNode, DnsReplies, PeerReplies, Probe, Replies, Trial, TrialReplies};
use crate::catalog::trial_addresses;
use crate::icmp;

/// Maximum attempts per packet. The first large ping may be lost to path MTU discovery.
const ATTEMPTS: usize = 3;

/// After each attempt, the sockets are read `POLLS` times at this interval.
const POLL: Duration = Duration::from_millis(100);
const POLLS: usize = 10;

/// Maximum packets read from a socket at a time, because any pod can flood the probe.
const READS_MAX: usize = 1024;

/// The size in bytes of a small ping, and the TTL of a ping that should arrive. Both are the defaults of `ping`.
const SMALL: usize = 84;
const TTL: u32 = 64;

const DNS_PORT: u16 = 53;

struct Ping<'a> {
    socket: &'a UdpSocket,
    to: Ipv4Addr,
    size: usize,
    ttl: u32,
    /// Whether the round goes on until this ping is answered.
    is_awaited: bool,
    answered: bool,
}

/// The pings to one peer. The last one tests whether the peer's host sends ICMP errors at all. It goes last because
/// hosts rate-limit those errors.
fn pings<'a>(socket: &'a UdpSocket, target: &CheckedNode, mtu: usize) -> [Ping<'a>; 5] {
    let hops = if target.same_host { 1 } else { 2 };
    let [first, second] = target.pods;
    let all = [
        (target.probe, SMALL, TTL),
        (target.probe, mtu, TTL),
        (first, SMALL, hops),
        (second, SMALL, hops),
        (target.probe, SMALL, hops),
    ];
    all.map(|(to, size, ttl)| Ping { socket, to, size, ttl, is_awaited: true, answered: false })
}

/// The pings of a trial. The direct one goes last, so that a link that recovers in between does not seem to drop it.
fn trial_pings<'a>(sockets: &'a [UdpSocket; 2], trial: &Trial) -> [Ping<'a>; 2] {
    let [direct_socket, vxlan_socket] = sockets;
    let [direct, vxlan] = trial_addresses(trial.probe);
    let both = [(vxlan_socket, vxlan, false), (direct_socket, direct, trial.is_awaited)];
    both.map(|(socket, to, is_awaited)| Ping {
        socket,
        to,
        size: SMALL,
        ttl: TTL,
        is_awaited,
        answered: false,
    })
}

impl Probe {
    /// Checks the targets and the DNS server, and runs the trials. Takes at most three seconds.
    ///
    /// # Errors
    /// A socket cannot be set up. A packet that cannot be sent counts as lost.
    pub async fn round(
        &self,
        targets: &[CheckedNode],
        trials: &[Trial],
        domain: &str,
    ) -> io::Result<Replies> {
        let sockets = &self.sockets;
        let mtu = usize::try_from(self.context.mtu).map_err(io::Error::other)?;
        let of_targets = targets.iter().flat_map(|target| pings(&sockets.icmp, target, mtu));
        let of_trials = trials.iter().flat_map(|trial| trial_pings(&sockets.trials, trial));
        let mut all: Vec<Ping<'_>> = of_targets.chain(of_trials).collect();
        let mut replies =
            Replies { dns: self.exchange(&mut all, domain).await?, ..Replies::default() };
        let mut answers = all.iter().map(|ping| ping.answered);
        let mut next = || answers.next().unwrap_or_default();
        for target in targets {
            let [small, large, first, second, host] = std::array::from_fn(|_| next());
            let answered = PeerReplies { small, large, host, pods: first && second };
            replies.peers.insert(Arc::clone(&target.node), answered);
        }
        for trial in trials {
            let [vxlan, direct] = std::array::from_fn(|_| next());
            let answered = TrialReplies { direct, vxlan };
            replies.trials.insert(Arc::clone(&trial.node), answered);
        }
        Ok(replies)
    }

    /// Sends the pings and the DNS query, and repeats those without a reply.
    async fn exchange(&self, pings: &mut [Ping<'_>], domain: &str) -> io::Result<DnsReplies> {
        let socket = &self.sockets.dns;
        // Firewalls accept established flows, so each round has a new ICMP id and a new source port.
        let id = rand::random();
        rustix::net::connect_unspec(socket)?;
        socket.connect((self.context.dns, DNS_PORT))?;
        let query = query(id, domain)?;
        let mut dns = DnsReplies::default();
        let mut host = None;
        // Discard the pings from other nodes that have queued up since the last round.
        drain(&self.sockets.icmp, |_| {});
        for attempt in 0..ATTEMPTS {
            send(id, pings)?;
            if !dns.probe {
                if attempt == 1 {
                    host = Some(self.host_socket()?);
                }
                for socket in [socket].into_iter().chain(&host) {
                    note_loss(socket.send(&query));
                }
            }
            for _ in 0..POLLS {
                tokio::time::sleep(POLL).await;
                self.receive(id, pings);
                dns.host |= host.as_ref().is_some_and(|host| response(host, id).is_some());
                if let Some(response) = response(socket, id) {
                    dns.probe = true;
                    dns.is_upstream_down = !response.additionals.is_empty();
                }
                if dns.probe && pings.iter().all(|ping| ping.answered || !ping.is_awaited) {
                    return Ok(dns);
                }
            }
        }
        Ok(dns)
    }

    fn receive(&self, id: u16, pings: &mut [Ping<'_>]) {
        drain(&self.sockets.icmp, |packet| {
            if let Some(reply) = icmp::reply(packet).filter(|reply| reply.id == id)
                && let Some(ping) = pings.get_mut(usize::from(reply.sequence))
            {
                ping.answered |= reply.expired == (ping.ttl != TTL);
            }
        });
    }

    /// A socket to the DNS server in the host's own namespace.
    fn host_socket(&self) -> io::Result<UdpSocket> {
        let socket = UdpSocket::bind((self.context.dns, 0))?;
        socket.set_nonblocking(true)?;
        socket.connect((self.context.dns, DNS_PORT))?;
        Ok(socket)
    }
}

fn send(id: u16, pings: &[Ping<'_>]) -> io::Result<()> {
    for (sequence, ping) in (0..).zip(pings).filter(|(_, ping)| !ping.answered) {
        ping.socket.set_ttl(ping.ttl)?;
        let request = icmp::request(id, sequence, ping.size);
        note_loss(ping.socket.send_to(&request, (ping.to, 0)));
    }
    Ok(())
}

/// A query that the node's DNS server answers without an upstream server. It adds a record if those are down.
fn query(id: u16, domain: &str) -> io::Result<Vec<u8>> {
    let name = Name::from_ascii(format!("dns-version.{domain}")).map_err(io::Error::other)?;
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(name, RecordType::TXT));
    message.to_vec().map_err(io::Error::other)
}

fn response(socket: &UdpSocket, id: u16) -> Option<Message> {
    let mut found = None;
    drain(socket, |reply| {
        if reply.starts_with(&id.to_be_bytes()) {
            found = Message::from_vec(reply).ok();
        }
    });
    found
}

/// Reads the queued packets and passes the start of each to `take`.
fn drain(socket: &UdpSocket, mut take: impl FnMut(&[u8])) {
    // Large enough for two IP headers with options and two ICMP headers.
    let mut start = [0; 136];
    for _ in 0..READS_MAX {
        match socket.recv(&mut start) {
            Ok(length) => take(start.get(..length).unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            // The error reports an ICMP error for an earlier packet. This `recv` has cleared it, so keep reading.
            Err(_) => {}
        }
    }
}

fn note_loss(sent: io::Result<usize>) {
    if let Err(error) = sent {
        tracing::debug!(%error, "cannot send a network check packet");
    }
}
