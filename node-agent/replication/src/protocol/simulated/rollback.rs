//! A machine that boots from a snapshot of its disk. Its image keeps its id, and has lost writes.

use skiff_api::volume::history::History;
use skiff_api::volume::replication::Placement;

use super::checks::KEPT;
use super::disk::{Files, Image, undamaged};
use super::{Fault, Volume};

/// A node's disk at one instant.
#[derive(Debug)]
pub(super) struct Snapshot {
    node: usize,
    image: Image,
    files: Files,
    placement: Placement,
}

/// The one rollback of a run.
#[derive(Debug)]
pub(super) struct Rollback {
    /// The node, until a resync has repaired its copy.
    node: Option<usize>,
    /// The history of the copy that proves the rollback.
    lost: History,
    /// The acknowledged value of each sector that this copy held.
    values: Vec<u64>,
}

impl Volume {
    /// Takes a snapshot of a copy. A later call restores it, once another copy is far enough ahead to prove that.
    pub fn snapshot_or_roll_back(&mut self) -> Option<String> {
        if self.rollback.is_some() || !self.has_all_maps || self.is_destroyed() {
            return None;
        }
        match self.snapshot.take() {
            Some(snapshot) => self.roll_back(snapshot),
            None => {
                let node = self.rng.below(self.nodes.len());
                let (image, placement) = self.nodes[node].stored.clone()?;
                let mut files = image.files().clone();
                files.storing = None;
                self.snapshot = Some(Snapshot { node, image, files, placement });
                Some(format!("a snapshot of {}", self.nodes[node].name))
            }
        }
    }

    fn roll_back(&mut self, snapshot: Snapshot) -> Option<String> {
        let node = snapshot.node;
        let (image, _) = self.nodes[node].stored.clone()?;
        let has_grown = image.sectors().cached.len() != snapshot.files.data.cached.len();
        if image.id != snapshot.image.id || has_grown {
            return None;
        }
        let witness = self.witness(&snapshot).filter(|_| !self.has_deposed_primary());
        let Some(witness) = witness else {
            self.snapshot = Some(snapshot);
            return None;
        };
        let lost = witness.files().history.clone();
        let durable = witness.sectors().durable.clone();
        let values = durable
            .into_iter()
            .zip(&self.checks.acknowledged)
            .map(|(held, acknowledged)| undamaged(held).min(*acknowledged));
        self.rollback = Some(Rollback { node: Some(node), lost, values: values.collect() });
        self.checks.coverage.rollbacks += 1;
        *image.files() = snapshot.files;
        self.nodes[node].stored = Some((image, snapshot.placement));
        let length = self.rng.millis(&[100, 2000, 6000]);
        self.inject(node, Fault::PowerLoss, length);
        let name = &self.nodes[node].name;
        Some(format!("{name} returns to its snapshot in {length:.1?}"))
    }

    /// Another image that is ahead of the snapshot: one that is in sync, if there are any.
    fn witness(&self, snapshot: &Snapshot) -> Option<Image> {
        let is_other = |node: &usize| *node != snapshot.node;
        let mut nodes: Vec<_> = self.intact().filter(is_other).collect();
        if nodes.is_empty() {
            nodes.extend((0..self.nodes.len()).filter(is_other));
        }
        let stored = nodes.into_iter().filter_map(|node| self.nodes[node].stored.clone());
        let mut images = stored.map(|(image, _)| image);
        images.find(|image| image.files().history.is_ahead_of(&snapshot.files.history))
    }

    /// Whether a node has missed its demotion. A copy that forgot the newer epoch would follow it, which is a limit.
    fn has_deposed_primary(&self) -> bool {
        let epoch = self.placement().map_or(0, |placement| placement.epoch);
        self.nodes.iter().any(|node| {
            let stored = node.stored.as_ref();
            stored.is_some_and(|(_, known)| known.primary == node.name && known.epoch < epoch)
        })
    }

    /// Whether the node's copy still lacks what it has lost.
    pub(super) fn is_rolled_back(&self, node: usize) -> bool {
        self.rollback.as_ref().is_some_and(|rollback| rollback.node == Some(node))
    }

    /// Whether a copy that has gone back in time is the primary of this placement.
    pub(super) fn is_led_by_snapshot(&self, placement: &Placement) -> bool {
        let primary = self.nodes.iter().position(|node| node.name == placement.primary);
        primary.is_some_and(|node| self.is_rolled_back(node))
    }

    /// Notices a repair, and checks that some image still has the writes that the snapshot lacked.
    pub(super) fn check_rollback(&mut self) {
        let Some(rollback) = &mut self.rollback else {
            return;
        };
        rollback.node.take_if(|node| {
            let stored = self.nodes[*node].stored.as_ref();
            stored.is_none_or(|(image, _)| !rollback.lost.is_ahead_of(&image.files().history))
        });
        let mut images = self.nodes.iter().filter_map(|node| node.stored.as_ref());
        let is_kept = images.any(|(image, _)| {
            let sectors = image.sectors();
            let mut values = rollback.values.iter().enumerate();
            values.all(|(at, value)| {
                sectors.durable.get(at).map_or(0, |held| undamaged(*held)) >= *value
            })
        });
        if !is_kept {
            self.checks.fail(KEPT, "no image has them any more".into());
        }
        let is_lost = self.intact().next().is_none();
        self.checks.has_diverged |= is_lost;
    }
}
