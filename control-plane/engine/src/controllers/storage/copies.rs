//! Builds the writes for volume backups, restores and moves. Data is only ever copied into a new directory, which has
//! its own PersistentVolume (the "copy"). One atomic group of writes then swaps the directories of the copy and of the
//! claim's volume.

pub mod exchange;
pub mod staging;

use std::time::Duration;

use serde_json::Value;
use skiff_api::json::{self, annotation};
use skiff_api::volume::health::{FILE_SYSTEM, HELD, awaits_restore};
use skiff_api::volume::inventory::{FORMER_ROLE, PURPOSE, is_missing};
use skiff_api::volume::replicated::{RECORD, Record};
use skiff_api::volume::{
    self, BACKUP_TO, COPY_OF, COPYING_AT, LAST_BACKUP, LAST_BACKUP_AT, Purpose, Step, TAKEN, USED,
};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{
    AnyObject as _, Parse as _, PersistentVolume, PersistentVolumeClaim, WorkloadSpec,
};

use self::exchange::{Exchange, Pods};
use crate::controllers::controller_key;
use crate::controllers::storage::replication::operations::check_node;
use crate::controllers::storage::tasks::DataLocation;
use crate::object::edit::{entry, set_or_remove};
use crate::policy::replicated::{self, CONVERTED};
use crate::policy::volume::{
    SELECTED_NODE, active_users, any_node, bind, bound_volume, class_of, draft_for, is_lost,
    is_ready, local_source,
};
use crate::{Draft, Stamper, State, Write};

/// An incomplete copy of a volume expires this long after its last recorded activity.
pub const COPY_MAX: Duration = Duration::from_secs(24 * 3600);
/// Claim annotation, set during a move: the name of the PersistentVolume that the data is being copied to. The claim
/// controller removes the annotation when a pod uses the claim, which cancels the move.
pub(crate) const MOVING: &str = "skiff.io/moving-to";

/// The claim whose data is being copied, with its bound volume.
struct CopiedClaim<'a> {
    state: &'a State,
    claim: &'a Object,
    volume: Option<&'a Object>,
}

/// Builds the atomic group of writes for one step of a backup, restore or move. If the step writes a copy's
/// PersistentVolume, the group has that volume's key.
///
/// # Errors
/// A message that says why the step is not possible and how to fix that.
pub fn decide(
    state: &State,
    claim: &Key,
    step: &Step,
    stamper: &mut Stamper,
) -> Result<Write, String> {
    let subject = CopiedClaim::read(state, claim)?;
    let writes = match step {
        Step::Reserve { node, purpose } => subject.reserve(node.as_deref(), *purpose, stamper)?,
        Step::Record { place, taken } => subject.record(place, taken, stamper)?,
        Step::Switch(copy) => subject.switch(copy, stamper)?.into_iter().collect(),
        Step::Discard(copy) => subject.discard(copy, stamper)?,
    };
    Ok(subject.group(writes))
}

/// Reserves a replicated volume for the data of a `local` claim. The other steps are those of a move.
pub(crate) fn reserve_conversion(
    state: &State,
    claim: &Key,
    node: Option<&str>,
    stamper: &mut Stamper,
) -> Result<Write, String> {
    let subject = CopiedClaim::read(state, claim)?;
    check_unused(state, claim, Purpose::Move)?;
    Ok(subject.group(writes(subject.draft_conversion(node, stamper)?)))
}

/// Deletes the PersistentVolume of a copy, which also deletes its directory on the node.
pub fn delete(state: &State, copy: &Object, stamper: &mut Stamper) -> Option<Write> {
    crate::controllers::delete(state, copy, stamper)
}

fn is_incomplete(copy: &Object, purpose: Purpose) -> bool {
    let value = copy.to_value();
    annotation(&value, PURPOSE) == format!("{purpose:?}") && annotation(&value, TAKEN).is_empty()
}

fn has_expired(copy: &Object, now: Millis) -> bool {
    let is_old = |time| now.since(time) > COPY_MAX;
    is_old(copy.meta().created)
        && Millis::parse(annotation(&copy.to_value(), COPYING_AT)).is_none_or(is_old)
}

/// Whether a volume is an expired, incomplete backup or staged copy. Other copies for a move or restore are never treated
/// as abandoned: after a cluster restore, they may hold the claim's data.
pub(crate) fn is_abandoned(copy: &Object, now: Millis) -> bool {
    has_expired(copy, now) && (is_incomplete(copy, Purpose::Backup) || staging::is_staged(copy))
}

/// If a volume's last backup is gone, updates its annotations to refer to the newest remaining backup.
pub(crate) fn follow_backups(state: &State, claim: &Value, volume: &mut Draft) {
    let Some(last) = annotation(&volume.value, LAST_BACKUP).strip_prefix("pv/") else {
        return;
    };
    let is_kept = |copy: &&Object| copy.meta().deletion.is_none() && !is_missing(&copy.to_value());
    let backup = state.get(&Key::cluster(Kind::PersistentVolume, last));
    if backup.filter(is_kept).is_some() {
        return;
    }
    let of = format!("{}/{}", json::namespace(claim), json::name(claim));
    let created = claim.metadata().creation_timestamp_text();
    let volumes = state.list(Kind::PersistentVolume, None);
    let copies = volumes.filter(is_kept).map(Object::to_value);
    // After a cluster restore, the newest backup is unknown data. Only the node that was trusted with the last one counts.
    let last = backup.map(Object::to_value).unwrap_or_default();
    let is_backup = |copy: &Value| {
        annotation(copy, PURPOSE) == "Backup"
            || (annotation(copy, FORMER_ROLE) == "backup"
                && volume::node(copy) == volume::node(&last))
    };
    let backups = copies.filter(|copy| annotation(copy, COPY_OF) == of && is_backup(copy));
    let newest = backups
        .map(|copy| {
            let destination = format!("pv/{}", json::name(&copy));
            (annotation(&copy, TAKEN).to_owned(), destination)
        })
        .max();
    let (taken, destination) = newest.filter(|(taken, _)| taken.as_str() >= created).unzip();
    volume.annotate(LAST_BACKUP, destination.as_deref());
    volume.annotate(LAST_BACKUP_AT, taken.as_deref());
}

/// Advice on how to stop a pod without losing its claims.
fn how_to_stop(state: &State, pod: &Object) -> &'static str {
    let set = controller_key(pod, Kind::StatefulSet).and_then(|key| state.get(&key));

    if set.is_some_and(|set| {
        set.parse_spec::<WorkloadSpec>().persistent_volume_claim_retention_policy().when_scaled()
            == "Delete"
    }) {
        "scaling its StatefulSet down DELETES the claim, so set `whenScaled: Retain` before you stop it"
    } else {
        "stop it first, for example with `skiff scale KIND/NAME --replicas 0`, or wait if it is already terminating; a restore can also replace it, with --restart-pods"
    }
}

/// Fails if a pod uses the claim. Pods on lost nodes do not block a restore, because a restore keeps the old directory that
/// those pods use. Neither do the pods that wait for the restore.
fn check_unused(state: &State, claim: &Key, purpose: Purpose) -> Result<(), String> {
    let volume = state.get(claim).and_then(|claim| bound_volume(state, &claim.to_value()));
    let volume = volume.map(Object::to_value).unwrap_or_default();
    let blocks = |(pod, node): &(&Object, &str)| {
        purpose == Purpose::Move
            || !(is_lost(state, node) || awaits_restore(&pod.to_value(), &volume))
    };
    match active_users(state, claim).find(blocks) {
        Some((pod, _)) => {
            Err(format!("pod {} uses the claim; {}", pod.key().name, how_to_stop(state, pod)))
        }
        None => Ok(()),
    }
}

impl<'a> CopiedClaim<'a> {
    fn read(state: &'a State, claim: &Key) -> Result<Self, String> {
        let claim =
            state.get(claim).ok_or_else(|| format!("claim {} does not exist", claim.name))?;
        let volume = bound_volume(state, &claim.to_value());
        if volume.is_some_and(|volume| DataLocation::of(&volume.to_value()).is_none()) {
            return Err("the claim's volume is not a local volume provisioned by Skiff".into());
        }
        Ok(Self { state, claim, volume })
    }

    fn group(&self, writes: Vec<Write>) -> Write {
        let group = writes.into_iter().reduce(Write::and);
        group.unwrap_or_else(|| Write::unchanged(self.claim))
    }

    /// Whether a restore may be reading one of the claim's backups.
    fn is_restoring(&self, now: Millis) -> bool {
        self.state.list(Kind::PersistentVolume, None).any(|copy| {
            !has_expired(copy, now)
                && self.copy(&copy.key().name).is_ok()
                && is_incomplete(copy, Purpose::Restore)
        })
    }

    fn name(&self) -> String {
        format!("{}/{}", self.claim.key().namespace, self.claim.key().name)
    }

    fn copy(&self, name: &str) -> Result<&Object, String> {
        let found = self.state.get(&Key::cluster(Kind::PersistentVolume, name));
        let is_its = |copy: &&Object| {
            copy.meta().deletion.is_none() && annotation(&copy.to_value(), COPY_OF) == self.name()
        };
        found
            .filter(is_its)
            .ok_or_else(|| format!("PersistentVolume {name} is not a copy of this claim's data"))
    }

    fn reserve(
        &self,
        node: Option<&str>,
        purpose: Purpose,
        stamper: &mut Stamper,
    ) -> Result<Vec<Write>, String> {
        if purpose != Purpose::Backup {
            check_unused(self.state, self.claim.key(), purpose)?;
        }
        self.draft_copy(node, purpose, stamper).map(writes)
    }

    /// Drafts the PersistentVolume of a copy, and the change to the claim.
    fn draft_copy(
        &self,
        node: Option<&str>,
        purpose: Purpose,
        stamper: &mut Stamper,
    ) -> Result<[Draft; 2], String> {
        let volume = self.volume.map(Object::to_value).unwrap_or_default();
        let is_replicated = match self.volume {
            Some(_) => Record::of(&volume).is_some(),
            None => replicated::is_wanted(self.state, &self.claim.parse()),
        };
        match purpose {
            Purpose::Restore if is_replicated => {
                return self.draft_replicated(node, purpose, stamper);
            }
            Purpose::Move if is_replicated => {
                return Err("moving a replicated volume needs a newer `skiff` client".into());
            }
            Purpose::Backup | Purpose::Restore | Purpose::Move => {}
        }
        let own = volume::node(&volume).filter(|node| is_ready(self.state, node));
        let node = node
            .or(own)
            .or_else(|| any_node(self.state))
            .ok_or("no node is ready to receive a copy of the volume")?;
        if !is_ready(self.state, node) {
            return Err(format!("node {node} does not exist or is not ready"));
        }
        if purpose != Purpose::Restore && own == Some(node) {
            return Err(format!("the claim's data is on node {node}; choose a different node"));
        }
        if purpose == Purpose::Move
            && annotation(&volume, BACKUP_TO).strip_prefix("node/") == Some(node)
        {
            return Err(format!(
                "the claim's scheduled backups go to node {node}, and would fail after the move; first run `skiff volume backup {}` with another --to and --every, or with --unschedule",
                self.claim.key().name
            ));
        }
        Ok(self.new_copy(node, purpose, stamper))
    }

    fn draft_conversion(
        &self,
        node: Option<&str>,
        stamper: &mut Stamper,
    ) -> Result<[Draft; 2], String> {
        let used = self.volume.and_then(|volume| volume::used(&volume.to_value()));
        if used.map(i64::unsigned_abs) > Some(replicated::image_bytes(&self.claim.to_value())) {
            return Err("the claim holds more than it requests, and the size of a replicated volume is enforced; raise its storage request first".into());
        }
        self.draft_replicated(node, Purpose::Move, stamper)
    }

    fn draft_replicated(
        &self,
        node: Option<&str>,
        purpose: Purpose,
        stamper: &mut Stamper,
    ) -> Result<[Draft; 2], String> {
        replicated::mode_refusal(&self.claim.parse()).map_or(Ok(()), Err)?;
        let data = self.volume.and_then(|volume| DataLocation::of(&volume.to_value()));
        let own = data.as_ref().map(|data| data.node.as_str());
        let node = match node.or(own.filter(|own| check_node(self.state, own).is_ok())) {
            Some(node) => node,
            None => replicated::any_node(self.state)?,
        };
        check_node(self.state, node)?;
        let [mut copy, claim] = self.new_copy(node, purpose, stamper);
        replicated::initialize(&mut copy.value, &claim.value, node);
        if purpose == Purpose::Restore {
            replicated::add_restore_margin(&mut copy.value);
        }
        Ok([copy, claim])
    }

    fn new_copy(&self, node: &str, purpose: Purpose, stamper: &mut Stamper) -> [Draft; 2] {
        let name = format!("pvc-{}", stamper.uid());
        let mut claim = Draft::of(self.claim);
        let mut copy = draft_for(claim.get(), &name, Some(node), stamper);
        // This directory may become the claim's while the copy gets the old one, so it must not have the copy's name.
        copy.edit::<PersistentVolume>().spec_mut().set_local(match purpose {
            Purpose::Backup => local_source(&name),
            Purpose::Restore | Purpose::Move => local_source(&format!("data-{}", stamper.uid())),
        });
        // No StorageClass has this name, so the scheduler never matches the copy to a claim.
        copy.edit::<PersistentVolume>().spec_mut().set_storage_class_name("copy.skiff.io");
        copy.annotate(COPY_OF, Some(&self.name()));
        copy.annotate(PURPOSE, Some(&format!("{purpose:?}")));
        if purpose == Purpose::Move {
            claim.annotate(MOVING, Some(&name));
        }
        [copy, claim]
    }

    /// Records a finished backup. A backup on a node replaces the claim's previous backup on that node.
    fn record(
        &self,
        destination: &str,
        taken: &str,
        stamper: &mut Stamper,
    ) -> Result<Vec<Write>, String> {
        let mut volume = Draft::of(self.volume.ok_or("the claim is not bound")?);
        volume.annotate(LAST_BACKUP, Some(destination));
        volume.annotate(LAST_BACKUP_AT, Some(taken));
        mark_existing(&mut volume);
        let Some(name) = destination.strip_prefix("pv/") else {
            return Ok(writes([volume]));
        };
        let mut copy = Draft::of(self.copy(name)?);
        copy.annotate(TAKEN, Some(taken));
        let has_warning = |copy: &Value| !annotation(copy, volume::BACKUP_WARNING).is_empty();
        let is_replaced = |old: &Value| {
            [COPY_OF, PURPOSE]
                .iter()
                .all(|key| annotation(old, key) == annotation(&copy.value, key))
                && volume::node(old) == volume::node(&copy.value)
                && !annotation(old, TAKEN).is_empty()
                // A backup that may be inconsistent must not replace a good one.
                && (has_warning(old) || !has_warning(&copy.value))
        };
        // Copies older than the claim belong to an earlier claim of the same name.
        let others = self.state.list(Kind::PersistentVolume, None).filter(|old| {
            &*old.key().name != name && old.meta().created >= self.claim.meta().created
        });
        let is_read = self.is_restoring(stamper.at());
        let replaced = others.filter(|old| !is_read && is_replaced(&old.to_value()));
        let deletions = replaced.filter_map(|old| delete(self.state, old, stamper)).collect();
        Ok([writes([copy, volume]), deletions].concat())
    }

    /// The exchange of this claim alone, which no pod may use.
    fn switch(&self, name: &str, stamper: &mut Stamper) -> Result<Option<Write>, String> {
        let copy = self.copy(name)?;
        if !volume::is_incomplete(&copy.to_value()) {
            return Err(format!("the data has already been copied to PersistentVolume {name}"));
        }
        let exchange = Exchange::of_claim(self.claim.key(), copy, Pods::Refuse);
        let (write, _) = exchange.decide(self.state, stamper).map_err(|error| error.to_string())?;
        Ok(write)
    }

    /// Gives the claim the data of a copy, and the copy the claim's.
    fn take_data(&self, mut copy: Draft, now: Millis) -> Vec<Write> {
        let is_move = annotation(&copy.value, PURPOSE) == "Move";
        copy.annotate(staging::STAGED, None);
        let mut claim = Draft::of(self.claim);
        claim.annotate(MOVING, None);
        claim.annotate(SELECTED_NODE, volume::node(&copy.value));
        let mut volume = self.volume.map(Draft::of);
        if let Some(volume) = &mut volume {
            if is_move && Record::of(&copy.value).is_some() {
                claim.annotate(CONVERTED, Some("true"));
                volume
                    .edit::<PersistentVolume>()
                    .spec_mut()
                    .set_capacity(copy.get::<PersistentVolume>().spec().capacity().clone());
            }
            swap_data(volume, &mut copy);
            mark_existing(volume);
            copy.annotate(TAKEN, Some(&now.rfc3339()));
        } else {
            self.adopt(claim.edit(), &mut copy);
        }
        writes([copy, claim].into_iter().chain(volume))
    }

    /// Makes a copy's PersistentVolume the volume of a claim that has none yet, and binds the two.
    fn adopt(&self, claim: &mut PersistentVolumeClaim, copy: &mut Draft) {
        copy.annotate(COPY_OF, None);
        copy.annotate(PURPOSE, None);
        mark_existing(copy);
        let class = class_of(self.state, claim).unwrap_or_default();
        let spec = copy.edit::<PersistentVolume>().spec_mut();
        spec.set_persistent_volume_reclaim_policy(class.reclaim_policy_opt().unwrap_or("Retain"));
        spec.set_storage_class_name(claim.spec().storage_class_name());
        bind(claim, copy.edit());
    }

    fn discard(&self, name: &str, stamper: &mut Stamper) -> Result<Vec<Write>, String> {
        let copy = self.copy(name)?;
        let value = copy.to_value();
        let mut users = active_users(self.state, self.claim.key());
        match users.find(|(_, node)| volume::node(&value) == Some(node)) {
            Some((pod, node)) => Err(format!(
                "pod {} started on node {node} during the move; the data there is kept as pv/{name}",
                pod.key().name
            )),
            None => Ok(delete(self.state, copy, stamper).into_iter().collect()),
        }
    }
}

/// Exchanges the directories or images of two PersistentVolumes.
pub(super) fn swap_data(first: &mut Draft, other: &mut Draft) {
    let sources = [other.value.clone(), first.value.clone()];
    for (draft, source) in [first, other].into_iter().zip(&sources) {
        for field in ["csi", "local", "nodeAffinity"] {
            set_or_remove(
                entry(&mut draft.value, "spec"),
                field,
                PersistentVolume::of(source).spec().get(field),
            );
        }
        draft.annotate(FILE_SYSTEM, None);
        draft.annotate(HELD, None);
        draft.annotate(crate::policy::anonymous::EMPTY, None);
        draft.annotate(RECORD, source.metadata().annotations().get(RECORD));
    }
}

/// Marks the volume as having data, so that a node without its directory reports an error instead of creating an empty
/// one.
fn mark_existing(volume: &mut Draft) {
    if volume::used(&volume.value).is_none() {
        volume.annotate(USED, Some("0"));
    }
}

fn writes(drafts: impl IntoIterator<Item = Draft>) -> Vec<Write> {
    drafts.into_iter().filter_map(Draft::write).collect()
}
