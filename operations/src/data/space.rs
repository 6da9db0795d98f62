//! Refuses a copy that would fill a node's disk.

use serde::Deserialize;
use skiff_client::{Client, Request};

use super::DataFailure;
use crate::Error;

/// A copy leaves this part of each disk free. With less, a node may purge its trash and evict pods.
pub const RESERVE_PERCENT: u64 = 10;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Summary {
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
    fn room(&self) -> Option<u64> {
        let reserve = self.capacity_bytes? / 100 * RESERVE_PERCENT;
        Some(self.available_bytes?.saturating_sub(reserve))
    }
}

/// Fails unless a node has room for `needed` bytes. `purpose` names what needs them, as in `the clone`.
///
/// # Errors
/// If it has not, or does not say.
pub async fn check(
    client: &Client,
    node: &str,
    needed: u64,
    purpose: &'static str,
) -> Result<(), Error> {
    let request = Request::get(format!("/api/v1/nodes/{node}/proxy/stats/summary"));
    let summary: Summary = client.json(request).await?;
    let node = node.to_owned();
    match summary.node.fs.room() {
        None => Err(DataFailure::UnknownSpace(node).into()),
        Some(room) if needed > room => {
            Err(Error::Data(DataFailure::NoSpace { node, purpose, needed, room }))
        }
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_tenth_of_the_disk_stays_free() {
        for (available, expected) in [(Some(300), Some(200)), (Some(50), Some(0)), (None, None)] {
            let disk = super::Disk { available_bytes: available, capacity_bytes: Some(1000) };
            assert_eq!(disk.room(), expected, "{available:?}");
        }
    }
}
