//! Matches unbound claims to available volumes, for StorageClasses without a provisioner. Never assigns one volume to
//! two claims.

use serde_json::Value;
use skiff_api::json::{annotation, text};
use skiff_api::{Key, Kind, LabelSelector, Object, quantity};
use skiff_objects::{PersistentVolume, PersistentVolumeClaim};

use super::cluster::Cluster;
use super::node::{Node, Slot};
use crate::State;
use crate::policy::node_affinity::Affinity;
use crate::policy::volume::SELECTED_NODE;

/// A volume or a claim.
struct Storage {
    object: Object,
    value: Value,
    bytes: i64,
}

/// Available volumes and unbound claims, each sorted by ascending size.
pub(super) struct Pool {
    volumes: Vec<(Affinity, Storage)>,
    claims: Vec<Storage>,
}

impl Pool {
    pub(super) fn read(state: &State) -> Self {
        let read = |kind, size| {
            let live = state.list(kind, None).filter(|object| object.meta().deletion.is_none());
            let mut all: Vec<_> = live.map(|object| Storage::read(object, size)).collect();
            all.sort_by_key(|storage| storage.bytes);
            all.into_iter()
        };
        Self {
            volumes: read(Kind::PersistentVolume, "/spec/capacity/storage")
                .filter(|volume| {
                    PersistentVolume::of(&volume.value).status().phase() == "Available"
                })
                .map(|volume| (Affinity::of_volume(PersistentVolume::of(&volume.value)), volume))
                .collect(),
            claims: read(Kind::PersistentVolumeClaim, "/spec/resources/requests/storage")
                .filter(|claim| {
                    PersistentVolumeClaim::of(&claim.value).spec().volume_name().is_empty()
                })
                .collect(),
        }
    }

    /// The sorted indexes of the nodes that have no available volume for at least one of the `wanted` claims. Other
    /// unbound claims that already have a node get their volumes first.
    pub(super) fn unserved(&self, cluster: &Cluster, wanted: &[Key]) -> Vec<Slot> {
        let (own, others): (Vec<_>, Vec<_>) =
            self.claims.iter().partition(|claim| wanted.contains(claim.object.key()));
        let mut promised = vec![false; self.volumes.len()];
        for claim in others {
            let selected = cluster.find(annotation(&claim.value, SELECTED_NODE));
            if let Some(slot) = selected.or_else(|| cluster.users(claim.object.key()).next()) {
                self.reserve_volume(claim, cluster.node(slot), &mut promised);
            }
        }
        let unserved = cluster.nodes().filter(|(_, node)| {
            let mut promised = promised.clone();
            !own.iter().all(|claim| self.reserve_volume(claim, node, &mut promised))
        });
        let mut slots: Vec<Slot> = unserved.map(|(slot, _)| slot).collect();
        slots.sort();
        slots
    }

    /// Reserves the smallest volume that satisfies a claim on a node. Returns false if there is none.
    fn reserve_volume(&self, claim: &Storage, node: &Node, promised: &mut [bool]) -> bool {
        for ((affinity, volume), is_promised) in self.volumes.iter().zip(promised) {
            if !*is_promised && affinity.admits(&node.name, &node.labels) && serves(volume, claim) {
                *is_promised = true;
                return true;
            }
        }
        false
    }
}

impl Storage {
    fn read(object: &Object, size: &str) -> Self {
        let value = object.to_value();
        Self {
            object: object.clone(),
            bytes: quantity::units(text(&value, size)).unwrap_or(0),
            value,
        }
    }
}

fn serves(volume: &Storage, claim: &Storage) -> bool {
    let has = PersistentVolume::of(&volume.value).spec();
    let wants = PersistentVolumeClaim::of(&claim.value).spec();
    let reserved = has.claim_ref();
    let key = claim.object.key();
    volume.bytes >= claim.bytes
        && has.storage_class_name_opt() == wants.storage_class_name_opt()
        && (has.volume_mode() == "Block") == (wants.volume_mode() == "Block")
        && (reserved.is_null()
            || (reserved.namespace() == &*key.namespace && reserved.name() == &*key.name))
        && wants.access_modes().iter().all(|mode| has.access_modes().contains(mode))
        && LabelSelector::from_json(wants.selector())
            .is_ok_and(|selector| selector.matches(&volume.object.meta().labels))
}
