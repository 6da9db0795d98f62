//! Validation of IP addresses and CIDR ranges.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::object::field::{At, Errors};

const NO_ADDRESS: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
const NO_RANGE: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";

/// Validates and parses an IPv4 or IPv6 address.
pub(super) fn address(at: &At<'_, '_>, errors: &mut Errors) -> Option<IpAddr> {
    let parsed = at.text().parse().ok();
    if parsed.is_none() {
        errors.invalid(at, NO_ADDRESS);
    }
    parsed
}

/// Validates an IP address that traffic can be sent to.
pub(super) fn target(at: &At<'_, '_>, errors: &mut Errors) {
    if let Some(address) = address(at, errors) {
        reject_special(at, address, errors);
    }
}

/// Validates an IPv4 address that traffic can be sent to.
pub(super) fn target_v4(at: &At<'_, '_>, errors: &mut Errors) {
    match at.text().parse() {
        Ok(address) => reject_special(at, IpAddr::V4(address), errors),
        Err(_) => errors.invalid(at, "must be a valid IPv4 address"),
    }
}

/// Validates an IPv6 address that traffic can be sent to.
pub(super) fn target_v6(at: &At<'_, '_>, errors: &mut Errors) {
    match at.text().parse() {
        Ok(address) => reject_special(at, IpAddr::V6(address), errors),
        Err(_) => errors.invalid(at, "must be a valid IPv6 address"),
    }
}

/// Rejects unspecified, loopback and link-local addresses. They mean something different on each host, and could expose
/// host-local services.
fn reject_special(at: &At<'_, '_>, address: IpAddr, errors: &mut Errors) {
    if address.is_unspecified() {
        errors.invalid(at, &format!("may not be unspecified ({})", at.text()));
    }
    if address.is_loopback() {
        errors.invalid(at, "may not be in the loopback range (127.0.0.0/8, ::1/128)");
    }
    let (link_local, multicast) = match address {
        IpAddr::V4(v4) => (v4.is_link_local(), v4.octets().starts_with(&[224, 0, 0])),
        IpAddr::V6(v6) => (v6.is_unicast_link_local(), v6.octets().starts_with(&[0xff, 2])),
    };
    if link_local {
        let detail = "may not be in the link-local range (169.254.0.0/16, fe80::/10)";
        errors.invalid(at, detail);
    }
    if multicast {
        let detail = "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)";
        errors.invalid(at, detail);
    }
}

/// Validates and parses a CIDR range.
pub(super) fn range(at: &At<'_, '_>, errors: &mut Errors) -> Option<IpNet> {
    let parsed = parse_range(at.text());
    if parsed.is_none() {
        errors.invalid(at, NO_RANGE);
    }
    parsed
}

/// Parses a CIDR range. Unlike `IpNet`'s own parser, rejects leading zeros in the address.
fn parse_range(text: &str) -> Option<IpNet> {
    let (address, prefix) = text.split_once('/')?;
    // Reject a prefix length with a plus sign, such as `+8`, which `parse` would accept.
    let prefix = Some(prefix).filter(|prefix| !prefix.starts_with('+'))?;
    IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok()
}
