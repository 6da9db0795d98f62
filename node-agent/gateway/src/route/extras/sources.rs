//! Access control by client IP address.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::Ipv6Net;

/// An allowlist and a denylist of address ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressRules {
    /// If not empty, only these ranges are allowed.
    allowed: Vec<Ipv6Net>,
    /// These ranges are denied, even if they are in `allowed`.
    denied: Vec<Ipv6Net>,
}

impl AddressRules {
    /// Sets the allowlist from a list such as `10.0.0.0/8, 2001:db8::/32, 192.0.2.1`.
    pub(in crate::route) fn allow(&mut self, text: &str) -> Result<(), String> {
        self.allowed = ranges(text)?;
        Ok(())
    }

    /// Sets the denylist, in the same format as the allowlist.
    pub(in crate::route) fn deny(&mut self, text: &str) -> Result<(), String> {
        self.denied = ranges(text)?;
        Ok(())
    }

    /// Whether the allowlist names the client's address, and the denylist does not.
    #[must_use]
    pub fn lists(&self, client: IpAddr) -> bool {
        !self.allowed.is_empty() && self.admit(client)
    }

    /// Whether the client's address is allowed.
    #[must_use]
    pub fn admit(&self, client: IpAddr) -> bool {
        let client = as_ipv6(client);
        let within = |range: &Ipv6Net| range.contains(&client);
        let allowed = self.allowed.is_empty() || self.allowed.iter().any(within);
        allowed && !self.denied.iter().any(within)
    }
}

/// Parses an allowlist.
impl std::str::FromStr for AddressRules {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self { allowed: ranges(text)?, denied: Vec::new() })
    }
}

impl AddressRules {
    /// Also allows what `other` allows.
    pub fn extend(&mut self, other: &Self) {
        self.allowed.extend(&other.allowed);
    }
}

fn ranges(text: &str) -> Result<Vec<Ipv6Net>, String> {
    let ranges = text.trim_matches(',').split(',').map(str::trim).map(|text| {
        range(text).ok_or_else(|| {
            format!("{text:?} is not a valid CIDR range; expected one like 10.0.0.0/8")
        })
    });
    ranges.collect()
}

fn range(text: &str) -> Option<Ipv6Net> {
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(bits.parse::<u8>().ok()?)),
        None => (text, None),
    };
    let address: IpAddr = address.parse().ok()?;
    let offset = if address.is_ipv4() { 96 } else { 0 };
    let prefix = bits.map_or(Some(128), |bits| bits.checked_add(offset))?;
    Some(Ipv6Net::new(as_ipv6(address), prefix).ok()?.trunc())
}

/// Maps IPv4 addresses into IPv6, so that one kind of range covers both families.
const fn as_ipv6(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped(),
        IpAddr::V6(v6) => v6,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_ranges_restrict_clients() {
        let cases = [
            ("", "", "192.0.2.1", true),
            ("10.0.0.0/8", "", "10.1.2.3", true),
            ("10.0.0.0/8,", "", "11.1.2.3", false),
            ("10.1.2.3/8, 192.0.2.1", "", "192.0.2.1", true),
            ("10.0.0.0/8", "10.1.0.0/16", "10.1.2.3", false),
            ("", "10.1.0.0/16", "10.2.0.1", true),
            ("0.0.0.0/0", "", "203.0.113.9", true),
            ("0.0.0.0/0", "", "2001:db8::1", false),
            ("2001:db8::/32", "", "2001:db8::1", true),
            ("::/0", "", "2001:db8::1", true),
            ("192.0.2.1", "", "::ffff:192.0.2.1", true),
        ];
        for (allowed, denied, client, expected) in cases {
            let mut sources = AddressRules::default();
            if !allowed.is_empty() {
                sources.allow(allowed).unwrap();
            }
            if !denied.is_empty() {
                sources.deny(denied).unwrap();
            }
            let found = sources.admit(client.parse().unwrap());
            assert_eq!(found, expected, "{client} of {allowed} but {denied}");
        }
        for text in ["", "10.0.0.0/33", "10.0.0/8", "all", ",", "::/129"] {
            assert!(AddressRules::default().allow(text).is_err(), "{text:?}");
        }
    }
}
