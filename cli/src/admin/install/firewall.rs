//! The check of the machine's packet filter: whether other machines can connect to Skiff's ports. It reads the rules of
//! iptables and nftables, and so also those of ufw and firewalld. Never changes them, and never passes what it could
//! not evaluate.

mod filter;
mod iptables;
mod nftables;
#[cfg(test)]
mod tests;

use std::fs;
use std::net::{IpAddr, Ipv6Addr};

use skiff_commands::output::error::CliError;
use skiff_network::floating;
use skiff_util::Chain;

use self::filter::{Family, Packet, Table};
use super::checks::Check;
use super::checks::Outcome::{Passed, Unknown, Warning};
use super::files::find_program;
use super::systemd::output;

const NAME: &str = "firewall";

/// A port that other machines must reach.
#[derive(Clone, Debug)]
pub(super) struct Port {
    pub number: u16,
    /// `tcp` or `udp`.
    pub protocol: &'static str,
    /// The addresses at which it listens. An unspecified one stands for all of its family.
    pub addresses: Vec<IpAddr>,
    /// Who needs it, as a remark for the report; empty if everyone does.
    pub remark: &'static str,
}

/// One of the machine's addresses, with the name of its link.
type Address = (String, IpAddr);

/// Checks that the packet filter accepts connections to `ports`.
pub(super) async fn check(ports: &[Port]) -> Check {
    if !rustix::process::geteuid().is_root() {
        return Unknown.of(NAME, "only root can read the firewall's rules");
    }
    let read = async { Ok::<_, CliError>((tables().await?, addresses()?)) };
    match read.await {
        Ok((tables, addresses)) => judge(&tables, &addresses, ports),
        Err(error) => Unknown.of(
            NAME,
            format!(
                "cannot read the firewall's rules ({}); check that they allow {}",
                Chain(&error),
                listed(ports.iter().map(|port| label(port, "")))
            ),
        ),
    }
}

async fn tables() -> Result<Vec<Table>, CliError> {
    let mut legacy = Vec::new();
    let mut translated = Vec::new();
    for (family, program, names) in [
        (Family::V4, "iptables", "/proc/net/ip_tables_names"),
        (Family::V6, "ip6tables", "/proc/net/ip6_tables_names"),
    ] {
        if fs::read(names).is_ok_and(|names| !names.is_empty()) {
            let dump = output(&format!("{program}-legacy-save"), &[]).await?;
            legacy.extend(iptables::parse(&dump, family));
        }
        // If this fails, nft lists the same rules, of which fewer are then understood.
        if let Ok(dump) = output(&format!("{program}-nft-save"), &[]).await {
            translated.extend(iptables::parse(&dump, family));
        }
    }
    if find_program("nft").is_none() {
        return Err(CliError::usage("nft is not installed"));
    }
    let mut native = Vec::new();
    for line in output("nft", &["list", "tables"]).await?.lines() {
        // Skiff's own tables are large, and close only what its settings say.
        if let ["table", family, name, ..] = line.split(' ').collect::<Vec<_>>().as_slice()
            && !["arp", "bridge"].contains(family)
            && !name.starts_with("skiff-")
        {
            let listing = output("nft", &["--json", "list", "table", family, name]).await?;
            let unreadable = |source| CliError::process(format!("cannot parse {line}"), source);
            native.extend(nftables::parse(&listing).map_err(unreadable)?);
        }
    }
    legacy.extend(merge(translated, native));
    Ok(legacy)
}

/// Joins the tables of iptables' nft back end with those that nft lists. Both have iptables' chains, but nft does not
/// show all of their conditions.
fn merge(mut translated: Vec<Table>, mut native: Vec<Table>) -> Vec<Table> {
    for table in &mut native {
        let twin =
            translated.iter().find(|twin| twin.family == table.family && twin.name == table.name);
        for (name, chain) in &mut table.chains {
            let known = twin.and_then(|twin| twin.chains.get(name));
            if known.is_some_and(|known| known.policy.is_some()) {
                chain.policy = None;
            }
        }
    }
    translated.extend(native);
    translated
}

/// The addresses at which other machines reach this one.
fn addresses() -> Result<Vec<Address>, CliError> {
    let failed = |source| CliError::process("cannot list this machine's addresses", source);
    let own = floating::own_addresses().map_err(failed)?.into_iter();
    let mut all: Vec<Address> = own.map(|(link, own)| (link, own.into())).collect();
    // The file is missing if IPv6 is turned off.
    let table = fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    all.extend(table.lines().filter_map(global_ipv6));
    all.retain(|(link, _)| !is_container_bridge(link));
    Ok(all)
}

/// The address in a line of `/proc/net/if_inet6`, if its scope is global.
fn global_ipv6(line: &str) -> Option<Address> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [address, _, _, "00", _, link] = fields.as_slice() else {
        return None;
    };
    let address = Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?);
    Some(((*link).to_owned(), address.into()))
}

/// Whether Docker or Skiff has named a link.
fn is_container_bridge(link: &str) -> bool {
    let id = link.strip_prefix("br-").unwrap_or_default();
    link.starts_with("docker") || link.starts_with("sk") || id.len() == 12
}

/// Whether a port is open at all of its addresses of a family, or at none. The outer `None` means that it has no such
/// address.
fn is_open(
    tables: &[Table],
    addresses: &[Address],
    port: &Port,
    family: Family,
) -> Option<Option<bool>> {
    let serves = |own: IpAddr| {
        port.addresses
            .iter()
            .any(|at| Family::of(*at) == family && (at.is_unspecified() || *at == own))
    };
    let served = addresses.iter().filter(|(_, own)| Family::of(*own) == family && serves(*own));
    let verdicts = served.map(|(link, destination)| {
        let packet =
            Packet { link, destination: *destination, protocol: port.protocol, port: port.number };
        filter::accepts(tables, &packet)
    });
    verdicts.reduce(|all, next| all.filter(|_| all == next))
}

fn judge(tables: &[Table], addresses: &[Address], ports: &[Port]) -> Check {
    let mut open = Vec::new();
    let mut closed = Vec::new();
    let mut unclear = Vec::new();
    for port in ports {
        let v4 = is_open(tables, addresses, port, Family::V4);
        let v6 = is_open(tables, addresses, port, Family::V6).filter(|v6| Some(*v6) != v4);
        // It listens on a link that was not examined, such as a VPN.
        let is_elsewhere = v4.or(v6).is_none() && !port.addresses.iter().all(IpAddr::is_loopback);
        let verdicts = [(v4, ""), (v6, " over IPv6"), (is_elsewhere.then_some(None), "")];
        for (verdict, suffix) in verdicts {
            match verdict {
                Some(Some(true)) => open.push(label(port, suffix)),
                Some(Some(false)) => closed.push(label(port, suffix)),
                Some(None) => unclear.push(label(port, suffix)),
                None => {}
            }
        }
    }
    let mut links: Vec<&str> = addresses.iter().map(|(link, _)| link.as_str()).collect();
    links.sort_unstable();
    links.dedup();
    let links = links.join(", ");
    let (manager, remedy) = manager(tables);
    let doubt =
        format!("{manager} may block {} for some clients; check its rules", listed(unclear.iter()));
    match (closed.as_slice(), unclear.as_slice()) {
        ([], []) if open.is_empty() => Passed.of(NAME, "Skiff listens only on loopback"),
        ([], []) => Passed.of(NAME, format!("accepts {} on {links}", listed(open.iter()))),
        ([], _) => Unknown.of(NAME, doubt),
        _ => {
            let closed = listed(closed.iter());
            let mut why = format!("{manager} blocks {closed} on {links}; {remedy}");
            if !unclear.is_empty() {
                why = format!("{why}. Also, {doubt}");
            }
            Warning.of(NAME, why)
        }
    }
}

/// The program that has written the rules, and how to open a port with it.
fn manager(tables: &[Table]) -> (&'static str, &'static str) {
    let mut chains = tables.iter().flat_map(|table| table.chains.iter());
    if tables.iter().any(|table| table.name == "firewalld") {
        let remedy = "run `firewall-cmd --permanent --add-port PORT` for each that you need, then `firewall-cmd --reload`";
        ("firewalld", remedy)
    } else if chains.any(|(name, chain)| name == "ufw-before-input" && !chain.rules.is_empty()) {
        ("ufw", "run `ufw allow PORT` for each that you need")
    } else {
        let remedy = "accept those that you need in the rules that `iptables-save` or `nft list ruleset` shows";
        ("the firewall", remedy)
    }
}

fn label(port: &Port, suffix: &str) -> String {
    format!("{}/{}{suffix}{}", port.number, port.protocol, port.remark)
}

fn listed(labels: impl Iterator<Item = impl ToString>) -> String {
    let labels: Vec<String> = labels.map(|label| label.to_string()).collect();
    labels.join(", ")
}
