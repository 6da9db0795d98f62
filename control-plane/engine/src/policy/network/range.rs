//! IPv4 CIDR ranges.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use ipnet::Ipv4Net;

/// An IPv4 CIDR range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Range(Ipv4Net);

/// Why a string is not a valid IPv4 CIDR range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an IPv4 CIDR range: {why}")]
pub struct InvalidRange {
    text: String,
    why: &'static str,
}

impl Range {
    /// The range with this prefix length (capped at 32) that contains `address`.
    #[must_use]
    pub fn new(address: Ipv4Addr, prefix: u8) -> Self {
        Self(Ipv4Net::new_assert(address, prefix.min(32)).trunc())
    }

    /// The prefix length.
    #[must_use]
    pub fn prefix(self) -> u8 {
        self.0.prefix_len()
    }

    /// The number of addresses.
    #[must_use]
    pub fn len(self) -> u64 {
        1 << (32 - u32::from(self.prefix()))
    }

    /// Always false: the smallest range has one address.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        false
    }

    /// The address at offset `n`, or the last address if `n` is out of range.
    #[must_use]
    pub fn nth(self, n: u64) -> Ipv4Addr {
        let offset = n.min(self.len() - 1);
        Ipv4Addr::from_bits(self.0.network().to_bits() + u32::try_from(offset).unwrap_or(0))
    }

    /// Whether the range contains `address`.
    #[must_use]
    pub fn contains(self, address: Ipv4Addr) -> bool {
        self.0.contains(&address)
    }

    /// Whether the two ranges have an address in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.nth(0)) || other.contains(self.nth(0))
    }

    /// Whether `other` lies entirely within this range.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.0.contains(&other.0)
    }

    /// Splits the range into subnets with the given prefix length, in order.
    pub fn split(self, prefix: u8) -> impl Iterator<Item = Self> {
        let subnets = self.0.subnets(prefix.clamp(self.prefix(), 32));
        subnets.into_iter().flatten().map(Self)
    }
}

impl FromStr for Range {
    type Err = InvalidRange;

    fn from_str(text: &str) -> Result<Self, InvalidRange> {
        let no = |why| InvalidRange { text: text.to_owned(), why };
        let (address, prefix) = text
            .split_once('/')
            .ok_or_else(|| no("the prefix length is missing (the /16 in 10.42.0.0/16)"))?;
        let address: Ipv4Addr =
            address.parse().map_err(|_| no("the part before the slash is not an IPv4 address"))?;
        let prefix = prefix
            .parse()
            .ok()
            .filter(|prefix| *prefix <= 32)
            .ok_or_else(|| no("the prefix length must be between 0 and 32"))?;
        let range = Self::new(address, prefix);
        if range.nth(0) != address {
            return Err(no("the part before the slash must be the range's first address"));
        }
        Ok(range)
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
