//! A recovery in a cluster of two servers: the survivor goes on without the other one's machine, and with the copies
//! that are left. Pure.

use skiff_api::Millis;
use skiff_api::volume::claim_ref;
use skiff_engine::policy::{replicated, servers};
use skiff_store::replay;

use super::ExaminedStore;
use crate::cluster::members::{self, Member};

impl ExaminedStore {
    /// The other servers that vote.
    #[must_use]
    pub fn other_voters(&self) -> Vec<Member> {
        let survivor = &self.survivor;
        let votes = |id: u64| survivor.voters.contains(&id) || survivor.outgoing.contains(&id);
        let listed = members::of(&self.at.state).into_values();
        listed.filter(|member| member.id != survivor.id && votes(member.id)).collect()
    }

    /// The node on the machine of the only other voter.
    pub(super) fn lost_node(&self) -> Option<String> {
        let [lost] = <[Member; 1]>::try_from(self.other_voters()).ok()?;
        servers::node_of(&self.at.state, &lost.name, &lost.address).map(str::to_owned)
    }

    /// From when writes may be missing, in the cluster's state and in each replicated volume. One message each.
    #[must_use]
    pub fn missing_writes(&self) -> Vec<String> {
        let state = &self.at.state;
        let newest = || state.objects().map(|object| object.meta().created).max();
        let last = replay::last_written(&self.log.view()).or_else(newest);
        let last = last.unwrap_or(Millis(0)).rfc3339();
        let mut lines = vec![format!(
            "This server has the cluster's changes up to {last}; later ones may be missing"
        )];
        let Some(lost) = self.lost_node() else {
            return lines;
        };
        for (_, volume, record) in replicated::volumes(state) {
            let claim = claim_ref(&volume).filter(|_| record.placement.copies.contains_key(&lost));
            let Some(claim) = claim else { continue };
            let survivor = replicated::survivor(&record, &lost);
            let stale_since =
                survivor.and_then(|node| record.copies.get(node)?.stale_since.as_ref());
            let outlook = match (survivor, stale_since) {
                (None, _) => format!(
                    "has no whole copy outside {lost}, and waits; see `skiff status` afterwards"
                ),
                (Some(node), Some(since)) => format!(
                    "goes on with the stale copy on {node}: writes after {since} are missing"
                ),
                (Some(node), None) => format!(
                    "goes on with the copy on {node}, which was in sync at {last}: later writes are missing only if \
                     {lost} ran on without it"
                ),
            };
            lines.push(format!("Claim {}/{} {outlook}", claim.namespace, claim.name));
        }
        lines
    }
}
