//! Kubernetes' libraries for IP addresses, CIDR ranges and URLs.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

use crate::cel::{Budget, Result, Val, excerpt, failed, no_overload};
use crate::object::uri::Uri;

pub(super) const ADDRESSES: &str = "
    isIP isCIDR ip.isCanonical: string -> bool
    ip: string -> IP
    .family: IP -> int
    .isUnspecified .isLoopback .isLinkLocalMulticast .isLinkLocalUnicast .isGlobalUnicast: IP -> bool
    cidr: string -> CIDR
    .containsIP: CIDR IP|string -> bool
    .containsCIDR: CIDR CIDR|string -> bool
    .ip: CIDR -> IP
    .masked: CIDR -> CIDR
    .prefixLength: CIDR -> int";

pub(super) const URLS: &str = "
    isURL: string -> bool
    url: string -> URL
    .getScheme .getHost .getHostname .getPort .getEscapedPath: URL -> string
    .getQuery: URL -> {string}";

pub(super) fn addresses<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    budget.charge(10 + args.iter().map(Val::byte_count).sum::<usize>() / 8)?;
    Ok(match (name, args) {
        ("isIP", [Val::Str(text)]) => ip(text).is_ok().into(),
        ("isCIDR", [Val::Str(text)]) => cidr(text).is_ok().into(),
        ("ip.isCanonical", [Val::Str(text)]) => (ip(text)?.to_string() == **text).into(),
        ("ip", [Val::Str(text)]) => Val::Ip(ip(text)?),
        ("ip", [Val::Cidr(range)]) => Val::Ip(range.addr()),
        ("cidr", [Val::Str(text)]) => Val::Cidr(cidr(text)?),
        ("family", [Val::Ip(ip)]) => Val::Int(if ip.is_ipv4() { 4 } else { 6 }),
        ("isUnspecified", [Val::Ip(ip)]) => ip.is_unspecified().into(),
        ("isLoopback", [Val::Ip(ip)]) => ip.is_loopback().into(),
        ("isLinkLocalUnicast", [Val::Ip(ip)]) => is_link_local(*ip).into(),
        ("isLinkLocalMulticast", [Val::Ip(IpAddr::V4(ip))]) => {
            matches!(ip.octets(), [224, 0, 0, _]).into()
        }
        ("isLinkLocalMulticast", [Val::Ip(IpAddr::V6(ip))]) => {
            (ip.segments()[0] & 0xff0f == 0xff02).into()
        }
        ("isGlobalUnicast", [Val::Ip(ip)]) => {
            let is_local = ip.is_unspecified() || ip.is_loopback() || is_link_local(*ip);
            (!is_local && !ip.is_multicast() && *ip != Ipv4Addr::BROADCAST).into()
        }
        ("containsIP", [Val::Cidr(range), Val::Ip(ip)]) => range.contains(ip).into(),
        ("containsIP", [Val::Cidr(range), Val::Str(text)]) => range.contains(&ip(text)?).into(),
        ("containsCIDR", [Val::Cidr(range), Val::Cidr(other)]) => range.contains(other).into(),
        ("containsCIDR", [Val::Cidr(range), Val::Str(text)]) => range.contains(&cidr(text)?).into(),
        ("masked", [Val::Cidr(range)]) => Val::Cidr(range.trunc()),
        ("prefixLength", [Val::Cidr(range)]) => Val::Int(range.prefix_len().into()),
        _ => return Err(no_overload()),
    })
}

const fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// As in Kubernetes, an IPv4-mapped IPv6 address is invalid.
fn ip(text: &str) -> Result<IpAddr> {
    let parsed = text.parse().ok().filter(|ip: &IpAddr| ip.to_canonical() == *ip);
    parsed.ok_or_else(|| failed(format!("invalid IP address \"{}\"", excerpt(text))))
}

fn cidr(text: &str) -> Result<IpNet> {
    let (address, bits) = text.split_once('/').unwrap_or_default();
    let length = bits.parse().ok().filter(|length: &u8| length.to_string() == bits);
    let parsed = length.and_then(|length| IpNet::new(ip(address).ok()?, length).ok());
    parsed.ok_or_else(|| failed(format!("invalid CIDR range \"{}\"", excerpt(text))))
}

pub(super) fn urls<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let [Val::Str(text) | Val::Url(text)] = args else {
        return Err(no_overload());
    };
    budget.charge(10 + 2 * text.len())?;
    let url = Uri::parse(text);
    if name == "isURL" {
        return Ok(url.is_some().into());
    }
    let url = url.ok_or_else(|| failed(format!("invalid URL \"{}\"", excerpt(text))))?;
    Ok(match name {
        "url" => Val::Url(text.clone()),
        "getScheme" => Val::text(url.scheme.to_ascii_lowercase()),
        "getHost" => Val::text(url.host),
        "getHostname" => Val::text(url.host_and_port().0),
        "getPort" => Val::text(url.host_and_port().1),
        "getEscapedPath" => Val::text(url.escaped_path()),
        _ => {
            let mut all = BTreeMap::<_, Vec<_>>::new();
            for (key, value) in url.query_pairs() {
                budget.items(8)?;
                all.entry(key).or_default().push(Ok(Val::text(value)));
            }
            let entries = all
                .into_iter()
                .map(|(key, values)| Ok((Val::text(key), Val::list(values, budget)?)));
            Val::map(entries.collect::<Result<_>>()?, budget)?
        }
    })
}
