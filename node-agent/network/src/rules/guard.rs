//! The nftables table that makes WireGuard fail closed: it drops every packet with a pod address that would enter or
//! leave the machine outside the tunnel.
//!
//! The table depends on neither the peers nor the device. It therefore also holds while the agent is stopped, when
//! `wireguard-go` has died and its route is gone, and toward nodes that have no key.

use super::{NftError, nft, tables};
use crate::catalog::Cidr;
use crate::routes::Overlay;
use crate::routes::wireguard::device_prefix;

/// The table of one cluster.
#[derive(Clone, Debug)]
pub struct Guard {
    overlay: Overlay,
    pods: Cidr,
    /// The table as `nft` listed it after it was written.
    written: Option<String>,
}

impl Guard {
    /// The table for the cluster with this pod CIDR.
    #[must_use]
    pub const fn new(overlay: Overlay, pods: Cidr) -> Self {
        Self { overlay, pods, written: None }
    }

    /// Writes the table on the first call, and again if another program has changed it. The replacement is atomic.
    ///
    /// # Errors
    /// [`NftError`] if `nft` fails.
    pub async fn ensure(&mut self) -> Result<(), NftError> {
        let name = name(self.overlay);
        let list = ["--stateless", "list", "table", "ip", name.as_str()];
        if let Some(written) = &self.written {
            if nft::run(&list, "").await.is_ok_and(|now| now == *written) {
                return Ok(());
            }
            tracing::warn!("another program changed the nftables table {name}; restoring it");
        }
        self.written = None;
        nft::apply(&script(self.overlay, self.pods)).await?;
        self.written = Some(nft::run(&list, "").await?);
        Ok(())
    }
}

/// Removes a cluster's table, if it exists.
///
/// # Errors
/// [`NftError`] if `nft` fails.
pub async fn remove(overlay: Overlay) -> Result<(), NftError> {
    let name = name(overlay);
    if !tables().await?.contains(&name) {
        return Ok(());
    }
    nft::apply(&removal(&name)).await
}

/// The name of a cluster's table.
#[must_use]
pub fn name(overlay: Overlay) -> String {
    format!("skiff-wireguard-{:06x}", overlay.vni)
}

fn removal(name: &str) -> String {
    format!("add table ip {name}\ndelete table ip {name}\n")
}

fn script(overlay: Overlay, pods: Cidr) -> String {
    let (name, tunnel) = (name(overlay), device_prefix(overlay));
    // The names of pod bridges and WireGuard devices start with `sk`, and so do those of VXLAN devices.
    let rules = |side: &str| {
        format!(
            r#"{side} "lo" accept
            {side} "sk*" {side} != "skvx*" accept
            ip saddr {pods} counter drop
            ip daddr {pods} counter drop"#
        )
    };
    let (received, sent) = (rules("iifname"), rules("oifname"));
    // `received` runs before NAT and `sent` after it, so both see the addresses that are on the wire. Peers accept only
    // sources in this node's pod CIDR, so `sources` translates all others.
    format!(
        r#"{}table ip {name} {{
        chain received {{
            type filter hook prerouting priority -310; policy accept;
            {received}
        }}
        chain sources {{
            type nat hook postrouting priority 110; policy accept;
            oifname "{tunnel}*" ip saddr != {pods} masquerade
        }}
        chain sent {{
            type filter hook postrouting priority 200; policy accept;
            {sent}
        }}
        }}
        "#,
        removal(&name)
    )
}
