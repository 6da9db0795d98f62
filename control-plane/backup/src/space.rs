//! Refuses a copy that would fill a node's disk.

use serde::Deserialize;
use skiff_api::quantity::size;

/// A copy leaves this part of each disk free. With less, a node may purge its trash and evict pods.
pub const RESERVE_PERCENT: u64 = 10;
/// Daily restore points leave this part free, so they go before anything else has to.
pub const DAILY_RESERVE_PERCENT: u64 = 15;

/// Why a node cannot take a copy.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NoRoom {
    #[error("node {0} does not report its free space")]
    Unknown(String),
    #[error(
        "not enough space on node {node}: {purpose} needs {}, but only {} is free above the reserve of {reserve_percent}%",
        size(*needed),
        size(*room)
    )]
    Short { node: String, purpose: &'static str, needed: u64, room: u64, reserve_percent: u64 },
}

/// What a node reports of its disk.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Summary {
    node: Node,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    fs: Disk,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Disk {
    available_bytes: Option<u64>,
    capacity_bytes: Option<u64>,
}

impl Disk {
    fn room(&self, reserve_percent: u64) -> Option<u64> {
        let reserve = self.capacity_bytes? / 100 * reserve_percent;
        Some(self.available_bytes?.saturating_sub(reserve))
    }
}

impl Summary {
    /// The path at which the API serves that of a node.
    #[must_use]
    pub fn path(node: &str) -> String {
        format!("/api/v1/nodes/{node}/proxy/stats/summary")
    }

    /// Fails unless the node has room for `needed` bytes. `purpose` names what needs them, as in `the clone`.
    ///
    /// # Errors
    /// If it has not, or does not say.
    pub fn check(&self, node: &str, needed: u64, purpose: &'static str) -> Result<(), NoRoom> {
        self.check_above(RESERVE_PERCENT, node, needed, purpose)
    }

    /// Like [`Self::check`], with another reserve.
    ///
    /// # Errors
    /// As there.
    pub fn check_above(
        &self,
        reserve_percent: u64,
        node: &str,
        needed: u64,
        purpose: &'static str,
    ) -> Result<(), NoRoom> {
        let node = node.to_owned();
        match self.node.fs.room(reserve_percent) {
            None => Err(NoRoom::Unknown(node)),
            Some(room) if needed > room => {
                Err(NoRoom::Short { node, purpose, needed, room, reserve_percent })
            }
            Some(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_tenth_of_the_disk_stays_free() {
        for (available, expected) in [(Some(300), Some(200)), (Some(50), Some(0)), (None, None)] {
            let disk = super::Disk { available_bytes: available, capacity_bytes: Some(1000) };
            assert_eq!(disk.room(super::RESERVE_PERCENT), expected, "{available:?}");
        }
    }
}
