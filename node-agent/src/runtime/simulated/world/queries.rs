//! Read-only queries on a simulated node.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::World;
use crate::runtime::{ContainerId, SandboxId};

impl World {
    /// The lowest address that no sandbox has.
    pub(super) fn free_address(&self) -> Option<IpAddr> {
        let IpAddr::V4(gateway) = self.subnet.gateway() else {
            return None;
        };
        let taken: BTreeSet<IpAddr> =
            self.sandboxes.values().filter_map(|sandbox| sandbox.ip).collect();
        (gateway.to_bits().saturating_add(1)..)
            .map(|bits| IpAddr::V4(bits.into()))
            .take_while(|address| self.subnet.contains(*address))
            .find(|address| !taken.contains(address))
    }

    pub(in crate::runtime::simulated) fn sandbox_ip(&self, id: &SandboxId) -> Option<IpAddr> {
        self.sandboxes.get(id)?.ip
    }

    /// A container's disk usage. Only its log counts, because it has no other files.
    pub(in crate::runtime::simulated) fn disk_use(&self, id: &ContainerId) -> i64 {
        let log = self.containers.get(id).and_then(|entry| entry.log.as_ref());
        log.map_or(0, |log| log.borrow().bytes())
    }
}
