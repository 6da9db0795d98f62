//! Session affinity: selects an endpoint by session cookie or by consistent hashing.

use std::net::{IpAddr, SocketAddr};

/// The part of a request that ties it to an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affinity {
    /// Cookie affinity: the cookie holds the ID of an endpoint.
    Cookie {
        /// The seed from which endpoint IDs are computed.
        seed: u64,
        /// The endpoint ID in the cookie.
        name: u64,
    },
    /// Consistent hashing: the hash of the request attribute that selects the endpoint.
    Group(u64),
}

impl Affinity {
    /// Whether the session cookie refers to `endpoint`.
    #[must_use]
    pub fn refers_to(self, endpoint: SocketAddr) -> bool {
        match self {
            Self::Cookie { seed, name } => endpoint_id(seed, endpoint) == name,
            Self::Group(_) => false,
        }
    }

    /// Returns the index of the preferred endpoint among those that `fit` accepts.
    ///
    /// Uses rendezvous hashing: adding or removing an endpoint moves only that endpoint's share of the requests.
    pub fn choose(
        self,
        all: impl Iterator<Item = SocketAddr>,
        fit: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let mut all = all.enumerate();
        match self {
            Self::Cookie { .. } => {
                let (index, _) = all.find(|(_, endpoint)| self.refers_to(*endpoint))?;
                fit(index).then_some(index)
            }
            Self::Group(group) => {
                let fit = all.filter(|(index, _)| fit(*index));
                let most = fit.max_by_key(|(_, endpoint)| endpoint_id(group, *endpoint));
                most.map(|(index, _)| index)
            }
        }
    }
}

/// The opaque ID of an endpoint, as used in cookies. Every gateway computes the same ID.
#[must_use]
pub fn endpoint_id(seed: u64, endpoint: SocketAddr) -> u64 {
    let address = match endpoint.ip() {
        IpAddr::V4(v4) => v4.to_ipv6_mapped(),
        IpAddr::V6(v6) => v6,
    };
    let after = fnv1a(seed, &address.octets());
    mixed(fnv1a(after, &endpoint.port().to_be_bytes()))
}

/// FNV-1a hash. A non-cryptographic hash is enough, because collisions give an attacker no advantage.
#[must_use]
pub fn hash(bytes: &[u8]) -> u64 {
    mixed(fnv1a(0xcbf2_9ce4_8422_2325, bytes))
}

fn fnv1a(before: u64, bytes: &[u8]) -> u64 {
    let add = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(before, add)
}

/// Hash finalizer: spreads the effect of the last input bytes over all bits.
fn mixed(hash: u64) -> u64 {
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_spread_evenly_and_stay_where_they_are() {
        let all: Vec<SocketAddr> = (1..=5).map(|last| ([10, 0, 0, last], 80).into()).collect();
        let index = |group: u64, out: usize| {
            let chosen = Affinity::Group(hash(&group.to_be_bytes()));
            chosen.choose(all.iter().copied(), |index| index != out).unwrap()
        };
        let before: Vec<usize> = (0..5000).map(|group| index(group, usize::MAX)).collect();
        for endpoint in 0..5 {
            let count = before.iter().filter(|index| **index == endpoint).count();
            assert!((800..1200).contains(&count), "{endpoint} has {count} of 5000");
        }
        for (group, was) in (0..5000).zip(before) {
            let now = index(group, 2);
            assert!(now == was || was == 2, "{group} moved for nothing");
        }
    }
}
