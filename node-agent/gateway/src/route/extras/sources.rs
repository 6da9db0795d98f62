//! Access control by client IP address.

use std::net::IpAddr;

/// An allowlist and a denylist of address ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressRules {
    /// If not empty, only these ranges are allowed.
    allowed: Vec<Range>,
    /// These ranges are denied, even if they are in `allowed`.
    denied: Vec<Range>,
}

/// A CIDR range. IPv4 is stored as IPv4-mapped IPv6 (RFC 4291, 2.5.5.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Range {
    begin: u128,
    mask: u128,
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

    /// Whether the client's address is allowed.
    #[must_use]
    pub fn admit(&self, client: IpAddr) -> bool {
        let client = number(client);
        let within = |range: &Range| client & range.mask == range.begin;
        let allowed = self.allowed.is_empty() || self.allowed.iter().any(within);
        allowed && !self.denied.iter().any(within)
    }
}

fn ranges(text: &str) -> Result<Vec<Range>, String> {
    let ranges = text.split(',').map(str::trim);
    let ranges = ranges.map(|text| {
        range(text).ok_or_else(|| {
            format!("{text:?} is not a valid CIDR range; expected one like 10.0.0.0/8")
        })
    });
    ranges.collect()
}

fn range(text: &str) -> Option<Range> {
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(bits.parse::<u32>().ok()?)),
        None => (text, None),
    };
    let address: IpAddr = address.parse().ok()?;
    let (most, before) = if address.is_ipv4() {
        (32, 96)
    } else {
        (128, 0)
    };
    let bits = bits.unwrap_or(most);
    if bits > most {
        return None;
    }
    let mask = u128::MAX.checked_shl(128 - bits - before).unwrap_or(0);
    Some(Range {
        begin: number(address) & mask,
        mask,
    })
}

fn number(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_come_from_where_they_may() {
        let cases = [
            ("", "", "192.0.2.1", true),
            ("10.0.0.0/8", "", "10.1.2.3", true),
            ("10.0.0.0/8", "", "11.1.2.3", false),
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
        for text in [
            "",
            "10.0.0.0/33",
            "10.0.0/8",
            "all",
            "10.0.0.0/8,",
            "::/129",
        ] {
            assert!(AddressRules::default().allow(text).is_err(), "{text:?}");
        }
    }
}
