//! The node constraints that follow from a pod's claims, and the claims for which the scheduler must select a node.

use skiff_api::json::annotation;
use skiff_api::volume::replicated::{Health, Record};
use skiff_api::{Key, Kind, Object, Uid};
use skiff_objects::{
    Parse as _, PersistentVolume, PersistentVolumeClaim, PodSpec, StorageClass, Volume,
};

use super::cluster::Cluster;
use super::demand::Demand;
use super::filter::Snapshot;
use super::node::{Node, Slot};
use super::verdict::Unfit;
use crate::State;
use crate::policy::backup::points;
use crate::policy::node_affinity::Affinity;
use crate::policy::volume::SELECTED_NODE;
use crate::policy::{release, replicated, servers};

/// The provisioner of StorageClasses whose volumes are created manually.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// A claim that a pod uses.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) key: Key,
    /// For an ephemeral volume, the UID of the pod that must own the claim.
    owner: Option<Uid>,
}

impl Claim {
    /// The claims in a pod's spec.
    pub(super) fn all(pod: &Object, spec: &PodSpec) -> Vec<Self> {
        let key = |name: &str| Key::new(Kind::PersistentVolumeClaim, &pod.key().namespace, name);
        let claim = |volume: &Volume| {
            if let Some(name) = volume.persistent_volume_claim().claim_name_opt() {
                return Some(Self { key: key(name), owner: None });
            }
            volume.has_ephemeral().then(|| Self {
                key: key(&format!("{}-{}", pod.key().name, volume.name())),
                owner: Some(pod.meta().uid.clone()),
            })
        };
        spec.volumes().iter().filter_map(claim).collect()
    }

    fn find<'a>(&self, state: &'a State) -> Result<&'a Object, &'static str> {
        let object = state.get(&self.key).ok_or("not found")?;
        let controller = object.meta().controller().map(|owner| &owner.uid);
        if object.meta().deletion.is_some() {
            Err("is being deleted")
        } else if self.owner.is_some() && self.owner.as_ref() != controller {
            Err("was not created for this pod")
        } else {
            Ok(object)
        }
    }
}

/// Whether a command keeps pods away from some of this data.
fn is_held(state: &State, demand: &Demand) -> bool {
    if demand.claims.is_empty() && demand.host_paths.is_empty() {
        return false;
    }
    release::holds(state, &demand.id.namespace).any(|hold| {
        demand.claims.iter().any(|claim| hold.claims.contains(&*claim.key.name))
            || demand.host_paths.iter().any(|path| hold.has_path(path))
    })
}

/// The conditions that a pod's claims put on its node.
#[derive(Default)]
pub(super) struct Volumes {
    /// Unbound claims whose selected node will be set to the pod's node.
    pub(super) unselected: Vec<Object>,
    affinities: Vec<(Affinity, Unfit)>,
    selected: Vec<Slot>,
    /// Claims that need a manually created volume.
    pooled: Vec<Key>,
    /// The sorted indexes of the nodes that have no available volume for at least one of the `pooled` claims.
    unserved: Vec<Slot>,
    for_one_node: Vec<Key>,
    for_one_pod: Vec<Key>,
    /// For each replicated volume, the nodes that can serve it.
    copies: Vec<Vec<Slot>>,
    /// The node that should serve them: that of the only voter, or else the one that serves the first of them now. That
    /// has run the pod's image, and needs no handover.
    pub(super) primary: Option<Slot>,
    /// Whether a replicated volume will be provisioned on the pod's node.
    needs_replication: bool,
}

impl Volumes {
    /// Collects the node constraints of a pod's claims.
    ///
    /// # Errors
    /// A message, if a claim keeps the pod from running on any node.
    pub(super) fn read(
        cluster: &Cluster,
        snapshot: &mut Snapshot<'_>,
        demand: &Demand,
    ) -> Result<Self, String> {
        if is_held(snapshot.state, demand) {
            return Err("the pod waits while a command copies its data".into());
        }
        let mut volumes = Self::default();
        for claim in &demand.claims {
            volumes
                .add(cluster, snapshot.state, claim)
                .map_err(|why| format!("persistentvolumeclaim {:?} {why}", claim.key.name))?;
        }
        if volumes.needs_replication || !volumes.copies.is_empty() {
            let voter = servers::voter_node(snapshot.state).and_then(|node| cluster.find(&node));
            let voter = voter.filter(|slot| volumes.missing_copy(*slot).is_none());
            volumes.primary = voter.or(volumes.primary);
        }
        if !volumes.pooled.is_empty() {
            volumes.unserved = snapshot.pool().unserved(cluster, &volumes.pooled);
        }
        Ok(volumes)
    }

    fn add(&mut self, cluster: &Cluster, state: &State, claim: &Claim) -> Result<(), String> {
        let object = claim.find(state)?;
        let value = object.parse::<PersistentVolumeClaim>();
        let modes = || value.spec().access_modes().iter();
        if modes().any(|mode| mode == "ReadWriteOncePod") {
            self.for_one_pod.push(claim.key.clone());
        } else if modes().all(|mode| mode == "ReadWriteOnce") {
            self.for_one_node.push(claim.key.clone());
        }
        let name = value.spec().volume_name();
        if name.is_empty() {
            return self.add_unbound(cluster, state, object, &value);
        }
        let volume = state.get(&Key::cluster(Kind::PersistentVolume, name));
        let volume =
            volume.ok_or_else(|| format!("is bound to volume {name:?}, which does not exist"))?;
        let volume = volume.parse::<PersistentVolume>();
        if let Some(record) = Record::of(&volume) {
            return self.add_replicated(cluster, &record);
        }
        let affinity = Affinity::of_volume(&volume);
        let admits = |(_, node): (Slot, &Node)| affinity.admits(&node.name, &node.labels);
        if affinity != Affinity::default() && !cluster.nodes().any(admits) {
            let restore = skiff_api::volume::directory(&volume)
                .map(|_| format!(", or {}", points::advice(state, &claim.key)))
                .unwrap_or_default();
            return Err(format!(
                "is bound to volume {name:?}, whose node no longer exists ({}): rejoin the node{restore}",
                affinity.named()
            ));
        }
        self.affinities.push((affinity, Unfit::VolumeAffinity));
        Ok(())
    }

    fn add_replicated(&mut self, cluster: &Cluster, record: &Record) -> Result<(), String> {
        if record.health == Health::Unavailable || record.is_unconfirmed {
            let problem = record.problem.as_deref().unwrap_or_default();
            return Err(format!("is unavailable. {problem}"));
        }
        // The primary of a new volume is not in sync yet.
        let nodes = record.healthy().chain([record.placement.primary.as_str()]);
        self.primary = self.primary.or_else(|| cluster.find(&record.placement.primary));
        self.copies.push(nodes.filter_map(|node| cluster.find(node)).collect());
        Ok(())
    }

    fn add_unbound(
        &mut self,
        cluster: &Cluster,
        state: &State,
        claim: &Object,
        value: &PersistentVolumeClaim,
    ) -> Result<(), String> {
        let name = value.spec().storage_class_name();
        let class = state.get(&Key::cluster(Kind::StorageClass, name));
        if class.is_none() && !name.is_empty() {
            return Err(format!("is not bound, and there is no StorageClass {name:?}"));
        }
        let class = class.map(Object::parse::<StorageClass>).unwrap_or_default();
        if class.volume_binding_mode() != "WaitForFirstConsumer" {
            return Err("is not bound yet".into());
        }
        let node = annotation(value, SELECTED_NODE);
        if !node.is_empty() {
            let gone = || format!("is waiting for a volume on node {node}, which no longer exists");
            self.selected.push(cluster.find(node).ok_or_else(gone)?);
            return Ok(());
        }
        self.needs_replication |= replicated::is_wanted(state, value);
        self.unselected.push(claim.clone());
        // If several pods share the unbound claim, the first one placed determines the node for all of them.
        self.for_one_node.push(claim.key().clone());
        self.affinities.push((Affinity::of_class(&class), Unfit::NoVolume));
        if class.provisioner() == NO_PROVISIONER {
            self.pooled.push(claim.key().clone());
        }
        Ok(())
    }

    /// Why the pod's volumes are not available on a node.
    pub(super) fn excludes(&self, slot: Slot, node: &Node) -> Option<Unfit> {
        if self.selected.iter().any(|selected| *selected != slot) {
            return Some(Unfit::VolumeAffinity);
        }
        if self.needs_replication && !node.can_replicate {
            return Some(Unfit::NoReplication);
        }
        if self.unserved.binary_search(&slot).is_ok() {
            return Some(Unfit::NoVolume);
        }
        let (_, unfit) = self
            .affinities
            .iter()
            .find(|(affinity, _)| !affinity.admits(&node.name, &node.labels))?;
        Some(unfit.clone())
    }

    /// Whether a node lacks an in-sync copy of one of the pod's replicated volumes.
    pub(super) fn missing_copy(&self, slot: Slot) -> Option<Unfit> {
        self.copies.iter().any(|nodes| !nodes.contains(&slot)).then_some(Unfit::NoCopy)
    }

    /// Why other pods that use the same claims exclude a node.
    pub(super) fn conflict(&self, cluster: &Cluster, slot: Slot) -> Option<Unfit> {
        let users = |claim| cluster.users(claim);
        if self.for_one_pod.iter().flat_map(users).next().is_some() {
            return Some(Unfit::ClaimInUse);
        }
        let mut nodes = self.for_one_node.iter().flat_map(users);
        nodes.any(|other| other != slot).then_some(Unfit::ClaimOnOtherNode)
    }
}
