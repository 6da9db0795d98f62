//! Sends a pod's queries for Docker's DNS server to the node's. Docker's own knows no service, and would answer with the
//! hostnames of other projects' pods on the same node.

use std::net::{IpAddr, Ipv4Addr};
use std::{fs, io};

use super::nft;

/// The address of Docker's DNS server in each container.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// Writes the rules. This thread must be in the pod's network namespace, and run the future to its end.
///
/// # Errors
/// If `nft` fails, or the kernel's setting cannot be written.
pub async fn redirect(server: IpAddr) -> io::Result<()> {
    // The translation precedes Docker's. The filter keeps the pod's loopback addresses closed in spite of the setting.
    let script = format!(
        "table ip skiff-dns
        delete table ip skiff-dns
        table ip skiff-dns {{
            chain output {{
                type nat hook output priority -110
                ip daddr {ADDRESS} udp dport 53 dnat to {server}
                ip daddr {ADDRESS} tcp dport 53 dnat to {server}
            }}
            chain postrouting {{
                type nat hook postrouting priority 90
                ip saddr 127.0.0.0/8 ip daddr {server} masquerade
            }}
            chain prerouting {{
                type filter hook prerouting priority -300
                iifname != \"lo\" ip daddr 127.0.0.0/8 drop
                iifname != \"lo\" ip saddr 127.0.0.0/8 drop
            }}
        }}
        "
    );
    nft::apply(&script).await.map_err(io::Error::other)?;
    fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1")
}
