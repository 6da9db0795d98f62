//! Chooses the addresses of deferred sandboxes, which must be known before Docker attaches anything to the network.
//!
//! They come from the upper half of the pod CIDR. Docker assigns the lowest free address to all other sandboxes, and
//! refuses to start a container whose address is in use.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use skiff_network::catalog::Cidr;

/// Addresses left free below the broadcast address: that of the network probe, and the eight that it keeps clear.
const RESERVED: u32 = 9;

/// The addresses of the node's sandboxes.
#[derive(Debug, Default)]
// A std mutex: held only for map operations, never across an await.
pub(super) struct Addresses(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// When each address was last known to be in use; `None` while its sandbox is being created.
    used: BTreeMap<Ipv4Addr, Option<Instant>>,
    /// Whether `used` includes the sandboxes of earlier agents.
    is_listed: bool,
    /// The address that was reserved last.
    last: u32,
}

/// An address for a sandbox that is being created. Once this is dropped, a listing without the address frees it.
pub(super) struct Reservation<'a> {
    all: &'a Addresses,
    pub(super) address: Ipv4Addr,
}

impl Addresses {
    /// Records the addresses in a listing that started at `began`. It may lack the sandboxes created since then.
    pub(super) fn observe(&self, began: Instant, listed: impl IntoIterator<Item = IpAddr>) {
        let mut state = self.lock();
        state.is_listed = true;
        state.used.retain(|_, at| at.is_none_or(|at| at >= began));
        for address in listed {
            if let IpAddr::V4(address) = address {
                state.used.entry(address).or_insert(Some(began));
            }
        }
    }

    /// Reserves the next free address in rotation, so that other nodes have forgotten its previous pod. Returns `None`
    /// before the first listing, and if no address is free.
    pub(super) fn reserve(&self, subnet: Cidr) -> Option<Reservation<'_>> {
        let mut state = self.lock();
        let range = upper_half(subnet)?;
        if !state.is_listed {
            return None;
        }
        let later = range.clone().filter(|bits| *bits > state.last);
        let address = later
            .chain(range)
            .map(Ipv4Addr::from_bits)
            .find(|address| !state.used.contains_key(address))?;
        state.last = address.to_bits();
        state.used.insert(address, None);
        Some(Reservation { all: self, address })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut state = self.all.lock();
        state.used.insert(self.address, Some(Instant::now()));
    }
}

fn upper_half(subnet: Cidr) -> Option<Range<u32>> {
    let IpAddr::V4(first) = subnet.address else {
        return None;
    };
    let host_bits = u32::MAX.checked_shr(subnet.prefix.into())?;
    let broadcast = first.to_bits() | host_bits;
    Some(broadcast - host_bits / 2..broadcast.saturating_sub(RESERVED))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Reserves all free addresses, and returns their last bytes.
    fn reserve_all(addresses: &Addresses, subnet: &str) -> Vec<u8> {
        let all = std::iter::from_fn(|| addresses.reserve(subnet.parse().unwrap()));
        all.map(|reservation| reservation.address.octets()[3]).collect()
    }

    #[test]
    fn addresses_come_from_the_upper_half_below_the_probe() {
        let cases = [
            ("10.42.3.0/24", (128..=245).collect()),
            ("10.42.3.0/28", vec![]),
            ("10.42.3.0/32", vec![]),
        ];
        for (subnet, expected) in cases {
            let addresses = Addresses::default();
            assert!(reserve_all(&addresses, subnet).is_empty(), "not listed");
            addresses.observe(Instant::now(), []);
            assert_eq!(reserve_all(&addresses, subnet), expected, "{subnet}");
        }
    }

    #[test]
    fn an_address_is_freed_only_by_a_listing_that_would_show_it() {
        let (addresses, subnet, began) = (Addresses::default(), "10.42.3.0/27", Instant::now());
        let later = |hours: u64| began + Duration::from_secs(hours * 3600);
        let listed = [IpAddr::from([10, 42, 3, 17])];
        addresses.observe(began, listed);
        let creating = addresses.reserve(subnet.parse().unwrap()).unwrap();
        assert_eq!(reserve_all(&addresses, subnet), [18, 19, 20, 21]);
        addresses.observe(began, listed);
        assert!(reserve_all(&addresses, subnet).is_empty(), "an old listing");
        addresses.observe(later(1), listed);
        let next = addresses.reserve(subnet.parse().unwrap()).unwrap();
        assert_eq!(next.address.octets()[3], 18, "16 is being created");
        drop((creating, next));
        addresses.observe(later(2), []);
        assert_eq!(reserve_all(&addresses, subnet), [19, 20, 21, 16, 17, 18]);
    }
}
