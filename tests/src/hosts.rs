//! Simulates several hosts on one machine. Each host is a network namespace, linked to a bridge (the switch) in a
//! separate namespace, and its link can be cut. The test process has its own link, which is never cut. Some hosts can
//! be on a second switch, behind a router.

use std::process::Command;

use crate::claim;
use crate::skiff::run;

/// The simulated hosts of one test.
pub struct Hosts {
    prefix: String,
    count: usize,
    /// The third octet of the hosts' addresses, unique among running tests.
    subnet: u16,
    /// The number of the first host on the second switch.
    far: usize,
}

impl Hosts {
    /// Creates `count` hosts on one switch.
    ///
    /// # Panics
    /// Without root, or without `ip` and `nft`.
    #[must_use]
    pub fn new(count: usize) -> Self {
        Self::with_far(count, count)
    }

    /// Creates `count` hosts. Those numbered `far` and higher are behind a router.
    ///
    /// # Panics
    /// Without root, or without `ip` and `nft`.
    #[must_use]
    pub fn with_far(count: usize, far: usize) -> Self {
        let id = std::process::id();
        let subnet = claim::subnet();
        let hosts = Self {
            // Interface names are limited to 15 characters. One process may have several sets of hosts.
            prefix: format!("k{:x}n{subnet:x}", id & 0xff_ffff),
            count,
            subnet,
            far,
        };
        hosts.build();
        hosts
    }

    fn build(&self) {
        let switch = self.switch();
        ip(&format!("netns add {switch}"));
        ip(&format!("-n {switch} link set lo up"));
        let subnet = self.subnet;
        for (bridge, net) in [("br0", 98), ("br1", 97)] {
            ip(&format!("-n {switch} link add {bridge} type bridge"));
            ip(&format!("-n {switch} link set {bridge} up"));
            ip(&format!("-n {switch} addr add 10.{net}.{subnet}.254/24 dev {bridge}"));
        }
        let forward = ["netns", "exec", &switch, "sysctl", "-qw", "net.ipv4.ip_forward=1"];
        run(Command::new("ip").args(forward)).ok();
        for number in 0..self.count {
            let (host, port) = (self.namespace(number), port(number));
            ip(&format!("netns add {host}"));
            ip(&format!("-n {host} link set lo up"));
            ip(&format!("link add eth0 netns {host} type veth peer name {port} netns {switch}"));
            let bridge = if number < self.far { "br0" } else { "br1" };
            ip(&format!("-n {switch} link set {port} master {bridge} up"));
            let address = self.address(number);
            ip(&format!("-n {host} addr add {address}/24 dev eth0"));
            ip(&format!("-n {host} link set eth0 up"));
            let router = format!("10.{}.{subnet}.254", self.net(number));
            ip(&format!("-n {host} route add default via {router}"));
        }
        let own = self.own_link();
        ip(&format!("link add {own} type veth peer name test netns {switch}"));
        ip(&format!("-n {switch} link set test master br0 up"));
        ip(&format!("addr add {}/24 dev {own}", self.own_address()));
        ip(&format!("link set {own} up"));
    }

    /// Gives a host of the first switch a second link, `eth1`, to the second switch.
    pub fn add_public_link(&self, number: usize) {
        let host = self.namespace(number);
        let switch = self.switch();
        let address = self.public_address(number);
        ip(&format!(
            "link add eth1 netns {host} type veth peer name public{number} netns {switch}"
        ));
        ip(&format!("-n {switch} link set public{number} master br1 up"));
        ip(&format!("-n {host} addr add {address}/24 dev eth1"));
        ip(&format!("-n {host} link set eth1 up"));
    }

    /// A host's address on the link of [`Hosts::add_public_link`].
    #[must_use]
    pub fn public_address(&self, number: usize) -> String {
        format!("10.97.{}.{}", self.subnet, 11 + number)
    }

    /// Like [`Hosts::plug`], for the link of [`Hosts::add_public_link`].
    pub fn plug_public(&self, number: usize, state: &str) {
        ip(&format!("-n {} link set public{number} {state}", self.switch()));
    }

    /// Connects a host's public link to its switch, or disconnects it and leaves its carrier up.
    pub fn switch_public(&self, number: usize, is_connected: bool) {
        let master = if is_connected { "master br1" } else { "nomaster" };
        ip(&format!("-n {} link set public{number} {master}", self.switch()));
    }

    /// Gives a host the address [`Hosts::address_v6`] on a link.
    pub fn add_ipv6(&self, number: usize, link: &str) {
        ip(&format!(
            "-n {} addr add {}/64 dev {link} nodad",
            self.namespace(number),
            Self::address_v6(number)
        ));
    }

    /// A host's address after [`Hosts::add_ipv6`].
    #[must_use]
    pub fn address_v6(number: usize) -> String {
        format!("fd00:5::{}", number + 1)
    }

    /// Sets the percentage of packets that a host's first link drops in each direction.
    pub fn set_loss(&self, number: usize, inbound_percent: u8, outbound_percent: u8) {
        let table = format!("bridge loss{number}");
        let rule = |side: &str, percent: u8| {
            format!("{side} \"{}\" numgen random mod 100 offset 1 <= {percent} drop;", port(number))
        };
        let sides = [("oifname", inbound_percent), ("iifname", outbound_percent)];
        let lossy = sides.into_iter().filter(|(_, percent)| *percent > 0);
        let rules: String = lossy.map(|(side, percent)| rule(side, percent)).collect();
        let chain = format!("chain c {{ type filter hook forward priority 0; {rules} }}");
        self.nft(&format!("table {table}; delete table {table}; table {table} {{ {chain}; }}"));
    }

    /// Makes the switch drop the IPv4 packets that match an nftables expression. `FOREIGN` in it stands for the addresses
    /// outside the hosts' subnets, such as those of pods. Replaces the earlier filters.
    pub fn set_filters(&self, filters: &[&str]) {
        let rules = filters.iter().map(|filter| format!("{filter} drop; "));
        let foreign = "!= { 10.97.0.0/16, 10.98.0.0/16 }";
        let rules = rules.collect::<String>().replace("FOREIGN", foreign);
        let chain = format!("chain c {{ type filter hook forward priority 0; {rules} }}");
        self.nft(&format!(
            "table bridge filters; delete table bridge filters; table bridge filters {{ {chain}; }}"
        ));
    }

    /// Makes the switch drop a host's packets from and to foreign addresses, as a cloud's source and destination check
    /// does. Replaces the earlier filters.
    pub fn check_addresses(&self, number: usize) {
        let port = port(number);
        self.set_filters(&[
            &format!("iifname {port} ip saddr FOREIGN"),
            &format!("oifname {port} ip daddr FOREIGN"),
        ]);
    }

    /// Makes the switch drop a host's large packets without a word. Replaces the earlier filters.
    pub fn drop_large_packets(&self, number: usize) {
        let port = port(number);
        self.set_filters(&[
            &format!("iifname {port} meta length > 1400"),
            &format!("oifname {port} meta length > 1400"),
        ]);
    }

    /// The number of hosts.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// A host's initial address.
    #[must_use]
    pub fn address(&self, number: usize) -> String {
        format!("10.{}.{}.{}", self.net(number), self.subnet, 11 + number)
    }

    /// The address at which the hosts reach the test process.
    #[must_use]
    pub fn own_address(&self) -> String {
        format!("10.98.{}.1", self.subnet)
    }

    /// The second octet of a host's address.
    fn net(&self, number: usize) -> u8 {
        if number < self.far { 98 } else { 97 }
    }

    /// Runs a command line on a host and returns its output.
    ///
    /// # Panics
    /// If the command fails.
    #[must_use]
    pub fn run_on(&self, number: usize, line: &str) -> String {
        let mut words = line.split_whitespace();
        let program = words.next().unwrap_or_default();
        let mut command = self.command(number, std::path::Path::new(program));
        run(command.args(words)).ok()
    }

    /// Sets a host's link `up` or `down`, as if its cable were plugged in or pulled.
    pub fn plug(&self, number: usize, state: &str) {
        ip(&format!("-n {} link set {} {state}", self.switch(), port(number)));
    }

    /// Replaces a host's address, as a new DHCP lease would, and returns the new one. Connections on the old address
    /// break, but the routes remain.
    #[must_use]
    pub fn renumber(&self, number: usize) -> String {
        // Promote the new address when the old one is deleted, as most distributions do.
        let promote = "sysctl -qw net.ipv4.conf.eth0.promote_secondaries=1";
        let _nothing = self.run_on(number, promote);
        let (host, old) = (self.namespace(number), self.address(number));
        let new = format!("10.{}.{}.{}", self.net(number), self.subnet, 111 + number);
        ip(&format!("-n {host} addr add {new}/24 dev eth0"));
        ip(&format!("-n {host} addr del {old}/24 dev eth0"));
        new
    }

    /// A command that runs `program` on a host.
    #[must_use]
    pub fn command(&self, number: usize, program: &std::path::Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/var/run/netns/{}", self.namespace(number))).arg(program);
        command
    }

    /// Drops all packets from one host to another. The reverse direction stays open.
    pub fn cut(&self, from: usize, to: usize) {
        let rule = format!(
            "table bridge cut{from}to{to} {{ chain c {{ type filter hook forward priority 0; \
             policy accept; iifname \"{}\" oifname \"{}\" drop; }}; }}",
            port(from),
            port(to)
        );
        self.nft(&rule);
    }

    /// Undoes [`Hosts::cut`].
    pub fn mend(&self, from: usize, to: usize) {
        self.nft(&format!("delete table bridge cut{from}to{to}"));
    }

    /// Drops all packets between a host and the other hosts, in both directions. The test process can still reach it.
    pub fn isolate(&self, number: usize) {
        self.others(number).for_each(|other| {
            self.cut(number, other);
            self.cut(other, number);
        });
    }

    /// Undoes [`Hosts::isolate`].
    pub fn rejoin(&self, number: usize) {
        self.others(number).for_each(|other| {
            self.mend(number, other);
            self.mend(other, number);
        });
    }

    fn others(&self, number: usize) -> impl Iterator<Item = usize> {
        (0..self.count).filter(move |other| *other != number)
    }

    fn nft(&self, rule: &str) {
        let switch = self.switch();
        run(Command::new("ip").args(["netns", "exec", &switch, "nft", rule])).ok();
    }

    /// The path of a host's network namespace.
    #[must_use]
    pub fn namespace_file(&self, number: usize) -> std::path::PathBuf {
        std::path::Path::new("/var/run/netns").join(self.namespace(number))
    }

    /// The path of the network namespace that holds the switches.
    #[must_use]
    pub fn switch_file(&self) -> std::path::PathBuf {
        std::path::Path::new("/var/run/netns").join(self.switch())
    }

    fn namespace(&self, number: usize) -> String {
        format!("{}h{number}", self.prefix)
    }

    fn switch(&self) -> String {
        format!("{}sw", self.prefix)
    }

    fn own_link(&self) -> String {
        format!("{}t", self.prefix)
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        // Deleting a namespace also deletes its links and rules. Ignore errors for those that were never created.
        let names = (0..self.count).map(|number| self.namespace(number));
        for name in names.chain([self.switch()]) {
            run(Command::new("ip").args(["netns", "del", &name]));
        }
        run(Command::new("ip").args(["link", "del", &self.own_link()]));
    }
}

fn port(number: usize) -> String {
    format!("port{number}")
}

fn ip(line: &str) {
    run(Command::new("ip").args(line.split_whitespace())).ok();
}
