//! The settings of floating addresses, which move between nodes: the virtual IP and the address pools. Both are
//! ConfigMaps in `kube-system`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use serde_json::json;
use skiff_api::{Key, Kind};
use skiff_objects::{ConfigMap, Parse as _};

use super::{CONFIG_NAMESPACE, Range, Settings};
use crate::state::State;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

/// The ConfigMap in which administrators define address pools, one per key.
pub const POOLS: &str = "skiff-address-pools";
/// The ConfigMap that holds the virtual IP under the key `address`.
pub const VIRTUAL_IP: &str = "skiff-virtual-ip";
/// The pool of the Services that request none.
pub const DEFAULT_POOL: &str = "default";
/// The pool name with which a Service asks for the nodes' own addresses.
pub const NODES_POOL: &str = "nodes";

/// Maximum number of addresses in a pool. A larger pool is probably a mistyped prefix.
const POOL_SIZE_MAX: u64 = 1 << 16;

/// The key of a ConfigMap in `kube-system`.
#[must_use]
pub fn key(name: &str) -> Key {
    Key::new(Kind::ConfigMap, CONFIG_NAMESPACE, name)
}

/// Parses an address that nodes can hold.
///
/// # Errors
/// A message that says why they cannot.
pub fn parse_address(text: &str) -> Result<Ipv4Addr, String> {
    let parsed = text.trim().parse::<Ipv4Addr>();
    let address = parsed.map_err(|_| format!("{text:?} is not an IPv4 address"))?;
    if is_unicast(address) {
        Ok(address)
    } else {
        Err(format!("{address} is a loopback, link-local, multicast or reserved address"))
    }
}

fn is_unicast(address: Ipv4Addr) -> bool {
    matches!(address.octets(), [1..=223, ..]) && !address.is_loopback() && !address.is_link_local()
}

/// The cluster's virtual IP, if it has one.
#[must_use]
pub fn virtual_ip(state: &State) -> Option<Ipv4Addr> {
    let config = state.get(&key(VIRTUAL_IP))?.parse::<ConfigMap>();
    parse_address(config.data().text("address")).ok()
}

/// The write that makes `address` the cluster's virtual IP; `None` if it already is.
#[must_use]
pub fn set_virtual_ip(state: &State, address: Ipv4Addr, stamper: &mut Stamper) -> Option<Write> {
    let draft = match state.get(&key(VIRTUAL_IP)) {
        Some(config) => Draft::of(config),
        None => Draft::new(Kind::ConfigMap, CONFIG_NAMESPACE, VIRTUAL_IP, stamper),
    };
    let data = json!({"address": address.to_string()});
    draft.with("data", data).write()
}

impl Settings {
    /// Whether an address lies in the pod range or the Service range.
    #[must_use]
    pub fn is_internal(&self, address: Ipv4Addr) -> bool {
        self.pods.contains(address) || self.services.contains(address)
    }
}

/// The addresses that Services of type LoadBalancer may get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool(Vec<RangeInclusive<Ipv4Addr>>);

impl Pool {
    /// Parses a comma-separated list of addresses, ranges `FIRST-LAST` and CIDR ranges.
    ///
    /// # Errors
    /// A message that names the invalid entry.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split([',', '\n']).map(str::trim).filter(|part| !part.is_empty());
        let ranges = parts.map(parse_range).collect::<Result<Vec<_>, _>>()?;
        let sizes = ranges
            .iter()
            .map(|range| u64::from(range.end().to_bits() - range.start().to_bits()) + 1);
        match sizes.sum::<u64>() {
            0 => Err("must list addresses, such as 192.0.2.10-192.0.2.19".to_owned()),
            1..=POOL_SIZE_MAX => Ok(Self(ranges)),
            _ => Err(format!("must have at most {POOL_SIZE_MAX} addresses")),
        }
    }

    /// Whether the pool has this address.
    #[must_use]
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        self.0.iter().any(|range| range.contains(&address))
    }

    /// The addresses that are handed out without a request, in order. Those of a range that end in 0 or 255 are left
    /// out, because they are usually the subnet's own address and its broadcast address.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.0.iter().flat_map(|range| {
            let is_single = range.start() == range.end();
            let all = range.clone();
            all.filter(move |address| is_single || !matches!(address.octets(), [.., 0 | 255]))
        })
    }
}

fn parse_range(text: &str) -> Result<RangeInclusive<Ipv4Addr>, String> {
    let (first, last) = if let Some((first, last)) = text.split_once('-') {
        (parse_address(first)?, parse_address(last)?)
    } else if text.contains('/') {
        let range = text.parse::<Range>().map_err(|error| error.to_string())?;
        (range.nth(0), range.nth(range.len()))
    } else {
        let address = parse_address(text)?;
        (address, address)
    };
    if first > last {
        return Err(format!("the range {text:?} ends before it starts"));
    }
    if !is_unicast(first) || !is_unicast(last) {
        return Err(format!("the range {text:?} has reserved addresses"));
    }
    Ok(first..=last)
}

/// The valid address pools, by name.
#[must_use]
pub fn pools(state: &State) -> BTreeMap<String, Pool> {
    let config =
        state.get(&key(POOLS)).map(|config| config.parse::<ConfigMap>()).unwrap_or_default();
    let parsed = config
        .data()
        .entries()
        .filter_map(|(name, pool)| Some((name.to_owned(), Pool::parse(pool.as_str()?).ok()?)));
    parsed.collect()
}

/// Why an entry of the ConfigMap `name` in `kube-system` is invalid, if that ConfigMap configures floating addresses.
pub(crate) fn problem(name: &str, key: &str, value: &str) -> Option<String> {
    match (name, key) {
        (POOLS, NODES_POOL) => Some("this name is reserved for the nodes' own addresses".into()),
        (POOLS, _) => Pool::parse(value).err(),
        (VIRTUAL_IP, "address") => parse_address(value).err(),
        (VIRTUAL_IP, _) => Some("the only supported key is `address`".into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pools_are_parsed() {
        let cases = [
            ("one address", "192.0.2.7", Ok("7")),
            ("a list", "192.0.2.9,\n 192.0.2.3 - 192.0.2.4", Ok("9 3 4")),
            ("no broadcast address", "192.0.2.252/30", Ok("252 253 254")),
            ("unless it is named", "192.0.2.255", Ok("255")),
            ("nothing", " , ", Err("must list addresses")),
            ("backwards", "192.0.2.9-192.0.2.1", Err("ends before")),
            ("a short end", "192.0.2.1-9", Err("not an IPv4 address")),
            ("IPv6", "2001:db8::1", Err("not an IPv4 address")),
            ("loopback", "127.0.0.0/24", Err("reserved")),
            ("everything", "0.0.0.0/0", Err("reserved")),
            ("too large", "10.0.0.0/8", Err("at most 65536")),
        ];
        for (name, text, expected) in cases {
            match (Pool::parse(text), expected) {
                (Ok(pool), Ok(ends)) => {
                    let all = pool.addresses().map(|address| address.octets()[3].to_string());
                    assert_eq!(all.collect::<Vec<_>>().join(" "), ends, "{name}");
                }
                (Err(why), Err(words)) => assert!(why.contains(words), "{name}: {why}"),
                (found, _) => panic!("{name}: {found:?}"),
            }
        }
    }
}
