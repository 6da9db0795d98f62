//! Tests of the firewall check. The files in `dumps/` are the output of `iptables-save` and `nft --json list table`,
//! the latter with line breaks added.

use std::net::Ipv4Addr;

use super::*;

/// The input rules of Oracle Cloud's Ubuntu images, with a rule each of Docker and of Skiff.
const ORACLE: &str = include_str!("dumps/oracle.txt");
/// What nft shows of the same rules.
const ORACLE_AS_NFT: &str = include_str!("dumps/oracle.json");
/// A table with a set, verdict maps, a rate limit and a chain at the hook `prerouting`.
const NATIVE: &str = include_str!("dumps/native.json");
/// ufw 0.36 after `allow 80/tcp`, `limit 22/tcp`, and an `allow` of 8472/udp from one address.
const UFW: &str = include_str!("dumps/ufw.txt");
const UFW_V6: &str = include_str!("dumps/ufw6.txt");
/// firewalld 1.3 with its defaults, after `--add-port 80/tcp`. `docker0` is in a zone that accepts everything.
const FIREWALLD: &str = include_str!("dumps/firewalld.json");

const OWN_V4: &str = "192.0.2.1";
const OWN_V6: &str = "2001:db8::1";
const OPEN: Option<bool> = Some(true);
const CLOSED: Option<bool> = Some(false);
const UNCLEAR: Option<bool> = None;

fn v4(dump: &str) -> Vec<Table> {
    iptables::parse(dump, Family::V4)
}

fn nft(listing: &str) -> Vec<Table> {
    vec![nftables::parse(listing).unwrap().unwrap()]
}

/// A filter table whose `INPUT` accepts by default. Semicolons separate the rules.
fn input(rules: &str) -> Vec<Table> {
    let rules = rules.replace("; ", "\n");
    v4(&format!("*filter\n:INPUT ACCEPT [0:0]\n:own - [0:0]\n{rules}\nCOMMIT\n"))
}

fn accepts(tables: &[Table], address: &str, port: &str) -> Option<bool> {
    let (port, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
    let packet = Packet {
        link: "eth0",
        destination: address.parse().unwrap(),
        protocol,
        port: port.parse().unwrap(),
    };
    filter::accepts(tables, &packet)
}

#[track_caller]
fn assert_ports(tables: &[Table], address: &str, expected: &[(&str, Option<bool>)]) {
    for (port, expected) in expected {
        assert_eq!(accepts(tables, address, port), *expected, "{port}");
    }
}

#[test]
fn a_last_reject_closes_a_chain_whose_policy_accepts() {
    let expected = [("22", OPEN), ("80", CLOSED), ("8472/udp", CLOSED)];
    assert_ports(&v4(ORACLE), OWN_V4, &expected);
    assert_ports(&merge(v4(ORACLE), nft(ORACLE_AS_NFT)), OWN_V4, &expected);
    assert_ports(&v4(ORACLE), OWN_V6, &[("80", OPEN)]);
    assert_ports(&nft(ORACLE_AS_NFT), OWN_V4, &[("80", UNCLEAR)]);
}

#[test]
fn iptables_rules_are_followed() {
    #[rustfmt::skip]
    let cases = [
        ("no rules", "", OPEN),
        ("a range", "-A INPUT -p tcp -m multiport --dports 22,70:90 -j DROP", CLOSED),
        ("all other ports", "-A INPUT -p tcp -m tcp ! --dport 80 -j DROP", OPEN),
        ("another protocol", "-A INPUT -p udp -j DROP", OPEN),
        ("a protocol's number", "-A INPUT -p 6 -j DROP", CLOSED),
        ("this link", "-A INPUT -i eth+ -j DROP", CLOSED),
        ("all but loopback", "-A INPUT ! -i lo -j DROP", CLOSED),
        ("this address", "-A INPUT -d 192.0.2.0/24 -j DROP", CLOSED),
        ("an accept behind the drop", "-A INPUT -j DROP; -A INPUT -j ACCEPT", CLOSED),
        ("a log rule", "-A INPUT -j LOG --log-prefix \"-j ACCEPT \"; -A INPUT -j DROP", CLOSED),
        ("a comment", "-A INPUT -m comment --comment \"a \\\" -j ACCEPT\" -j DROP", CLOSED),
        ("a drop in a chain", "-A INPUT -j own; -A own -j DROP", CLOSED),
        ("a jump returns", "-A INPUT -j own; -A INPUT -j DROP; -A own -j RETURN; -A own -j ACCEPT", CLOSED),
        ("a goto does not", "-A INPUT -g own; -A INPUT -j DROP", OPEN),
        ("some clients", "-A INPUT -s 10.0.0.0/8 -j ACCEPT; -A INPUT -j DROP", UNCLEAR),
        ("some clients are accepted early", "-A INPUT -s 10.0.0.0/8 -j ACCEPT", OPEN),
        ("an unknown match", "-A INPUT -m set --match-set banned src -j DROP", UNCLEAR),
        ("the same for another port", "-A INPUT -p tcp -m tcp --dport 22 -m recent --update -j DROP", OPEN),
        ("an unknown target", "-A INPUT -j NFQUEUE --queue-num 1", UNCLEAR),
        ("a loop", "-A INPUT -j own; -A own -j own", UNCLEAR),
    ];
    for (name, rules, expected) in cases {
        assert_eq!(accepts(&input(rules), OWN_V4, "80"), expected, "{name}");
    }
}

#[test]
fn native_tables_are_followed() {
    let expected = [
        ("80", OPEN),
        ("8100", OPEN),
        ("8080", CLOSED),
        ("443", OPEN),
        ("53/udp", OPEN),
        ("80/udp", CLOSED),
        ("6443", UNCLEAR),
        ("25", UNCLEAR),
        ("22", CLOSED),
    ];
    assert_ports(&nft(NATIVE), OWN_V4, &expected);
    let expected = [("80", OPEN), ("443", CLOSED), ("6443", CLOSED)];
    assert_ports(&nft(NATIVE), OWN_V6, &expected);
    let both = merge(v4(ORACLE), nft(NATIVE));
    assert_ports(&both, OWN_V4, &[("22", CLOSED), ("80", CLOSED)]);
}

#[test]
fn the_rules_of_ufw_and_firewalld_are_followed() {
    let ufw = [v4(UFW), iptables::parse(UFW_V6, Family::V6)].concat();
    let firewalld = nft(FIREWALLD);
    for address in [OWN_V4, OWN_V6] {
        let expected = [("80", OPEN), ("6443", CLOSED), ("22", UNCLEAR)];
        assert_ports(&ufw, address, &expected);
        let expected = [("80", OPEN), ("6443", CLOSED), ("22", OPEN)];
        assert_ports(&firewalld, address, &expected);
    }
    assert_ports(&ufw, OWN_V4, &[("8472/udp", UNCLEAR)]);
    assert_eq!(manager(&ufw).0, "ufw");
    assert_eq!(manager(&firewalld).0, "firewalld");
}

#[test]
fn only_ports_that_are_seen_to_be_open_pass() {
    let addresses = [OWN_V4, OWN_V6].map(|own| ("eth0".to_owned(), own.parse().unwrap()));
    let everywhere = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let vpn = [Ipv4Addr::new(100, 64, 0, 1).into()];
    let loopback = [Ipv4Addr::LOCALHOST.into()];
    #[rustfmt::skip]
    let cases = [
        (80, &everywhere[..], Passed, "accepts 80/tcp on eth0"),
        (22, &everywhere, Warning, "the firewall blocks 22/tcp on eth0"),
        (443, &everywhere, Warning, "blocks 443/tcp over IPv6 on eth0"),
        (25, &everywhere, Unknown, "may block 25/tcp for some clients"),
        (80, &vpn, Unknown, "may block 80/tcp"),
        (22, &loopback, Passed, "only on loopback"),
    ];
    for (number, listens_at, outcome, words) in cases {
        let port = Port { number, protocol: "tcp", addresses: listens_at.to_vec(), remark: "" };
        let check = judge(&nft(NATIVE), &addresses, &[port]);
        assert!(check.outcome == outcome && check.detail.contains(words), "{words}: {check:?}");
    }
}

#[test]
fn only_global_ipv6_addresses_count() {
    let global = "20010db8000000000000000000000001 02 40 00 80     eth0";
    let found = global_ipv6(global);
    assert_eq!(found, Some(("eth0".to_owned(), OWN_V6.parse().unwrap())));
    let local = "fe800000000000000000000000000001 02 40 20 80     eth0";
    assert_eq!(global_ipv6(local), None);
}
