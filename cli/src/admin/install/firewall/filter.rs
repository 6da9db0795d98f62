//! Follows the first packet of a connection through packet filter rules. Pure. Where a condition cannot be decided it
//! follows both ways, so it never calls a packet accepted that a rule might drop.

use std::collections::BTreeMap;
use std::net::IpAddr;

use skiff_network::catalog::Cidr;

/// The kernel's limit for nested chains in nftables.
const DEPTH_MAX: usize = 16;
/// A port that every system may choose for a client.
const CLIENT_PORT: u16 = 50_000;

/// The first packet of a connection from another machine, whose address is not known.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packet<'a> {
    /// The link on which it arrives.
    pub link: &'a str,
    /// One of this machine's addresses.
    pub destination: IpAddr,
    /// `tcp` or `udp`.
    pub protocol: &'a str,
    pub port: u16,
}

/// An IP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    V4,
    V6,
}

impl Family {
    pub(super) const fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }
}

/// What a condition tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    /// `ipv4` or `ipv6`.
    Family,
    Protocol,
    /// The state or status of connection tracking.
    State,
    Link,
    Source,
    SourcePort,
    Destination,
    Port,
    /// Whether the destination is local, broadcast or multicast.
    DestinationType,
    /// Anything else.
    Unknown,
}

/// Holds if the field has one of the values, or none if it is negated.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    pub field: Field,
    /// In iptables' notation, such as `80:90`, `10.0.0.0/8` or `eth+`.
    pub values: Vec<String>,
    pub is_negated: bool,
}

/// What a rule does with a packet that meets its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Action {
    #[default]
    Continue,
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
    /// It may accept or drop the packet.
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Rule {
    pub conditions: Vec<Condition>,
    pub action: Action,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Chain {
    /// The policy, if every incoming packet enters this chain.
    pub policy: Option<Action>,
    pub rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
pub(super) struct Table {
    pub name: String,
    /// `None` if it sees both.
    pub family: Option<Family>,
    pub chains: BTreeMap<String, Chain>,
}

/// What may happen to a packet.
#[derive(Clone, Copy, Debug, Default)]
struct Fates {
    accepted: bool,
    dropped: bool,
    returned: bool,
}

impl Condition {
    pub(super) fn is(field: Field, value: &str) -> Self {
        Self { field, values: vec![value.to_owned()], is_negated: false }
    }

    pub(super) fn unknown() -> Self {
        Self::is(Field::Unknown, "")
    }

    /// `None` if that is not known.
    fn holds(&self, packet: &Packet<'_>) -> Option<bool> {
        let lacks = |value: &String| packet.has(self.field, value).map(|has| !has);
        all(self.values.iter().map(lacks)).map(|has_none| has_none == self.is_negated)
    }
}

/// Logical "and" of answers that may be unknown.
fn all(answers: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(true);
    for answer in answers {
        match answer {
            Some(false) => return Some(false),
            Some(true) => {}
            None => result = None,
        }
    }
    result
}

fn range(text: &str) -> Option<Cidr> {
    let single = |address| Cidr::new(address, u8::MAX);
    text.parse().ok().or_else(|| text.parse().ok().map(single))
}

fn has_port(ports: &str, port: u16) -> Option<bool> {
    let (first, last) = ports.split_once(':').unwrap_or((ports, ports));
    Some((first.parse::<u16>().ok()?..=last.parse().ok()?).contains(&port))
}

impl Packet<'_> {
    fn has(&self, field: Field, value: &str) -> Option<bool> {
        let is = |own: &str| Some(value.eq_ignore_ascii_case(own));
        match field {
            Field::Family if self.destination.is_ipv4() => is("ipv4"),
            Field::Family => is("ipv6"),
            // Without /etc/protocols, the tools print numbers.
            Field::Protocol => match value {
                "6" => Some(self.protocol == "tcp"),
                "17" => Some(self.protocol == "udp"),
                _ => is(self.protocol),
            },
            Field::State => is("new"),
            Field::Link => Some(match value.strip_suffix(['+', '*']) {
                Some(start) => self.link.starts_with(start),
                None => self.link == value,
            }),
            Field::Source => match range(value)? {
                Cidr { prefix: 0, .. } => Some(true),
                Cidr { address, .. } if address.is_loopback() => Some(false),
                Cidr { .. } => None,
            },
            Field::SourcePort => has_port(value, CLIENT_PORT),
            Field::Destination => Some(range(value)?.contains(self.destination)),
            Field::Port => has_port(value, self.port),
            Field::DestinationType => is("local"),
            Field::Unknown => None,
        }
    }
}

/// Whether all tables accept a packet; `None` if that depends on the client, or on a rule that is not understood.
pub(super) fn accepts(tables: &[Table], packet: &Packet<'_>) -> Option<bool> {
    let family = Family::of(packet.destination);
    let seeing = tables.iter().filter(|table| table.family.is_none_or(|own| own == family));
    // An accept ends only its own base chain, so the order of the chains does not matter.
    let verdicts = seeing.flat_map(|table| {
        table.chains.iter().filter_map(move |(name, chain)| {
            let policy = chain.policy.as_ref()?;
            let fates = table.follow(name, packet, 0);
            let accepted = fates.accepted || (fates.returned && *policy == Action::Accept);
            let dropped = fates.dropped || (fates.returned && *policy != Action::Accept);
            Some((accepted != dropped).then_some(accepted))
        })
    });
    all(verdicts)
}

impl Table {
    fn follow(&self, name: &str, packet: &Packet<'_>, depth: usize) -> Fates {
        let mut fates = Fates::default();
        let Some(chain) = self.chains.get(name).filter(|_| depth <= DEPTH_MAX) else {
            fates.accepted = true;
            fates.dropped = true;
            return fates;
        };
        for rule in &chain.rules {
            let applies = all(rule.conditions.iter().map(|each| each.holds(packet)));
            if applies == Some(false) {
                continue;
            }
            let mut continues = applies.is_none();
            match &rule.action {
                Action::Continue => continues = true,
                Action::Accept => fates.accepted = true,
                Action::Drop => fates.dropped = true,
                Action::Return => fates.returned = true,
                Action::Unknown => {
                    fates.accepted = true;
                    fates.dropped = true;
                }
                Action::Jump(target) | Action::Goto(target) => {
                    let inner = self.follow(target, packet, depth + 1);
                    fates.accepted |= inner.accepted;
                    fates.dropped |= inner.dropped;
                    if matches!(rule.action, Action::Goto(_)) {
                        fates.returned |= inner.returned;
                    } else {
                        continues |= inner.returned;
                    }
                }
            }
            if !continues {
                return fates;
            }
        }
        fates.returned = true;
        fates
    }
}
