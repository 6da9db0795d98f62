//! The one way to give claims other data. Their copies are filled beforehand. One atomic write then gives all claims their
//! new data, changes their workloads and replaces the pods, so an interruption leaves neither a mixture nor a stopped workload.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skiff_api::volume::health::awaits_restore;
use skiff_api::volume::inventory::{PURPOSE, Role, data_name};
use skiff_api::volume::replicated::Record;
use skiff_api::volume::{self, Purpose};
use skiff_api::{Key, Kind, Object, Phase, json};
use skiff_objects::Parse as _;
use skiff_records::lease::{Hold, LeaseId};
use skiff_records::points::CopyContents;

use super::{CopiedClaim, MOVING, check_unused};
use crate::admit::deletion::{self, DeletionMode};
use crate::controllers::storage::{trash, writers};
use crate::controllers::workloads::deployment::stop_old_versions;
use crate::object::owners;
use crate::policy::release::{COMPOSE_PROJECT, hold_of, lease_of};
use crate::policy::volume::{bound_volume, claims_of, is_lost};
use crate::{Draft, Fork, Stamper, State, Write};

/// The claims of one namespace that get other data together.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Exchange {
    /// The namespace.
    pub namespace: String,
    /// The new data of each claim: a copy, or a volume in the trash.
    pub copies: BTreeMap<String, CopyContents>,
    /// Which pods are replaced.
    pub pods: Pods,
    /// What the command has held while it copied. The exchange lifts that hold, and is refused if it has ended before.
    pub hold: Option<(LeaseId, Hold)>,
}

/// The pods that an exchange replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Pods {
    /// None: a pod that may write to one of the claims makes it refuse.
    #[default]
    Refuse,
    /// Those that use the claims.
    Users,
    /// Also all others of this project.
    Project(String),
}

/// What an exchange or a hold replaces.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Replaced {
    /// The namespace.
    pub namespace: String,
    /// The UID of each pod, by name.
    pub pods: BTreeMap<String, String>,
    /// The kinds and names of their workloads.
    pub workloads: BTreeSet<(String, String)>,
    /// The PersistentVolume that has the former data of each claim that had any.
    pub former_data: BTreeMap<String, String>,
}

/// Why there is no exchange.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Refused {
    #[error("{0}")]
    Claim(String),
    #[error("pv/{0} no longer has the data that was to be restored")]
    OtherData(String),
    #[error(
        "claim {claim} has been converted since; copy the data with `skiff volume restore {claim} --from pv/{volume}`"
    )]
    Converted { claim: String, volume: String },
    #[error("a pod used the claim during the copy, so the move was cancelled")]
    Used,
    #[error("the command has stalled, and its pods have started again; repeat it")]
    HoldEnded,
    #[error("another command has taken over the project")]
    TakenOver,
    #[error("pod {0} uses the data, and no controller would replace it; stop it first")]
    BarePod(String),
    #[error("pod {0} uses the claim; add --restart-pods to replace it")]
    InUse(String),
}

/// Makes the exchanges on a fork, which may have changes of their workloads. Returns all of that as one atomic write, which
/// conflicts unless the command still has its leases.
///
/// # Errors
/// If one claim cannot take its copy.
pub fn commit(
    mut fork: Fork,
    exchanges: &[Exchange],
    leases: &[LeaseId],
    stamper: &mut Stamper,
) -> Result<(Option<Write>, Vec<Replaced>), Refused> {
    let mut writes = Vec::new();
    for id in leases {
        writes.push(Write::unchanged(lease_of(&fork.base, id).ok_or(Refused::TakenOver)?));
    }
    let mut all_replaced = Vec::new();
    for exchange in exchanges {
        let (write, replaced) = exchange.decide(&fork.state, stamper)?;
        fork.apply(write.into_iter().collect());
        all_replaced.push(replaced);
    }
    writes.extend(fork.as_write());
    Ok((writes.into_iter().reduce(Write::and), all_replaced))
}

impl Exchange {
    /// The exchange of one claim's data for what a PersistentVolume holds now.
    pub(crate) fn of_claim(claim: &Key, source: &Object, pods: Pods) -> Self {
        let copies = [(claim.name.to_string(), CopyContents::of(&source.to_value()))].into();
        Self { namespace: claim.namespace.to_string(), copies, pods, hold: None }
    }

    fn claim(&self, name: &str) -> Key {
        Key::new(Kind::PersistentVolumeClaim, &self.namespace, name)
    }

    /// The volume that a claim has; null if it has none.
    fn present_volume(&self, state: &State, name: &str) -> serde_json::Value {
        let claim = state.get(&self.claim(name)).map(Object::to_value).unwrap_or_default();
        bound_volume(state, &claim).map(Object::to_value).unwrap_or_default()
    }

    /// Whether it has claims, and they have that data already.
    #[must_use]
    pub fn is_done(&self, state: &State) -> bool {
        let has_data = |(name, copy): (&String, &CopyContents)| {
            data_name(&self.present_volume(state, name)) == Some(&copy.data)
        };
        !self.copies.is_empty() && self.copies.iter().all(has_data)
    }

    /// Its atomic write, which has the key of the volume with the first claim's former data.
    pub(crate) fn decide(
        &self,
        state: &State,
        stamper: &mut Stamper,
    ) -> Result<(Option<Write>, Replaced), Refused> {
        if self.copies.is_empty() {
            return Ok((None, Replaced::default()));
        }
        let mut writes = Vec::new();
        let mut former_data = BTreeMap::new();
        for (name, copy) in &self.copies {
            let write = self.hand_over(state, name, copy, stamper)?;
            if !self.present_volume(state, name).is_null() {
                former_data.insert(name.clone(), write.key().name.to_string());
            }
            writes.push(write);
        }
        writes.extend(self.lift_hold(state)?);
        let pods = self.replaced_pods(state);
        let workloads: BTreeMap<_, _> =
            pods.iter().map(|pod| owners::top(state, pod)).map(|top| (top.key(), top)).collect();
        for workload in workloads.into_values() {
            writes.extend(stop_old_versions(state, workload));
        }
        for pod in &pods {
            let mode = if self.cannot_write(state, pod) {
                DeletionMode::Immediate
            } else {
                DeletionMode::Graceful
            };
            writes.extend(deletion::delete(state, pod, mode, None, stamper));
        }
        for pod in self.outdated_migrations(state) {
            writes.extend(deletion::delete(state, pod, DeletionMode::Immediate, None, stamper));
        }
        let replaced = Replaced { former_data, ..Replaced::of(state, &self.namespace, &pods) };
        Ok((writes.into_iter().reduce(Write::and), replaced))
    }

    /// Gives one claim its data.
    fn hand_over(
        &self,
        state: &State,
        name: &str,
        contents: &CopyContents,
        stamper: &mut Stamper,
    ) -> Result<Write, Refused> {
        let key = self.claim(name);
        let source = trash::unclaimed(state, &contents.volume).map_err(Refused::Claim)?;
        let value = source.to_value();
        if CopyContents::of(&value) != *contents {
            return Err(Refused::OtherData(contents.volume.clone()));
        }
        let is_move = self.is_move(state, contents);
        if is_move || self.pods == Pods::Refuse {
            let purpose = if is_move { Purpose::Move } else { Purpose::Restore };
            check_unused(state, &key, purpose).map_err(Refused::Claim)?;
        }
        if Role::of(&value).is_trash() || Role::of(&value) == Role::Unknown {
            return trash::replace_data(state, &key, source, stamper).map_err(Refused::Claim);
        }
        let subject = CopiedClaim::read(state, &key).map_err(Refused::Claim)?;
        let is_held = self.hold.as_ref().is_some_and(|(_, hold)| hold.claims.contains(name));
        if is_move
            && !is_held
            && subject.claim.annotation(MOVING).as_ref() != Some(&contents.volume)
        {
            return Err(Refused::Used);
        }
        let is_replicated = Record::of(&self.present_volume(state, name)).is_some();
        if !volume::is_incomplete(&value) && is_replicated != Record::of(&value).is_some() {
            let volume = contents.volume.clone();
            return Err(Refused::Converted { claim: name.to_owned(), volume });
        }
        let copy = Draft::of(subject.copy(&contents.volume).map_err(Refused::Claim)?);
        Ok(subject.group(subject.take_data(copy, stamper.at())))
    }

    /// Whether a copy has its claim's present data, in another place.
    fn is_move(&self, state: &State, contents: &CopyContents) -> bool {
        let copy = state.get(&Key::cluster(Kind::PersistentVolume, &contents.volume));
        let copy = copy.map(Object::to_value).unwrap_or_default();
        json::annotation(&copy, PURPOSE) == "Move" && volume::is_incomplete(&copy)
    }

    fn lift_hold(&self, state: &State) -> Result<Option<Write>, Refused> {
        let Some((id, hold)) = &self.hold else {
            return Ok(None);
        };
        let lease = lease_of(state, id).ok_or(Refused::TakenOver)?;
        let has_writers = writers::running(state, &self.namespace, hold).next().is_some();
        if hold_of(lease).as_ref() != Some(hold) || has_writers {
            return Err(Refused::HoldEnded);
        }
        Ok(writers::lift(lease))
    }

    fn replaced_pods<'a>(&self, state: &'a State) -> Vec<&'a Object> {
        let mut data = self.hold.as_ref().map(|(_, hold)| hold.clone()).unwrap_or_default();
        data.claims.extend(self.copies.keys().cloned());
        let is_replaced = |pod: &&Object| {
            let is_scheduled = pod.pod().is_some_and(|view| view.node.is_some());
            let is_user = || writers::uses(pod, &data);
            match &self.pods {
                Pods::Refuse => is_scheduled && is_user(),
                // One that waits for a node may be of the former version.
                Pods::Users => (is_scheduled || pod.meta().controller().is_some()) && is_user(),
                Pods::Project(name) => {
                    owners::top(state, pod).meta().labels.get(COMPOSE_PROJECT) == Some(name)
                        || is_scheduled && is_user()
                }
            }
        };
        state
            .list(Kind::Pod, Some(&self.namespace))
            .filter(|pod| pod.pod().is_some_and(|view| !view.phase.is_terminal()))
            .filter(is_replaced)
            .collect()
    }

    /// Whether a pod is on a lost node, or waits for this data. It would not confirm its termination, and so keep the next
    /// pod from starting.
    fn cannot_write(&self, state: &State, pod: &Object) -> bool {
        let node = pod.pod().and_then(|view| view.node.as_deref());
        let awaits = |claim: &Key| {
            self.copies.contains_key(&*claim.name)
                && awaits_restore(&pod.to_value(), &self.present_volume(state, &claim.name))
        };
        node.is_some_and(|name| is_lost(state, name)) || claims_of(pod).iter().any(awaits)
    }

    /// The completed pods of the projects whose claims get other data. They would tell the next release that their
    /// migrations have run.
    fn outdated_migrations<'a>(&self, state: &'a State) -> Vec<&'a Object> {
        let projects: BTreeSet<_> = self
            .copies
            .iter()
            .filter(|(_, contents)| !self.is_move(state, contents) && self.hold.is_none())
            .filter_map(|(name, _)| {
                state.get(&self.claim(name))?.meta().labels.get(COMPOSE_PROJECT)
            })
            .collect();
        let is_outdated = |pod: &&Object| {
            pod.meta().labels.get(COMPOSE_PROJECT).is_some_and(|name| projects.contains(name))
                && pod.meta().controller().is_none()
                && pod.pod().is_some_and(|view| view.phase == Phase::Succeeded)
        };
        state.list(Kind::Pod, Some(&self.namespace)).filter(is_outdated).collect()
    }
}

impl Replaced {
    pub(in crate::controllers::storage) fn of(
        state: &State,
        namespace: &str,
        pods: &[&Object],
    ) -> Self {
        let mut replaced = Self { namespace: namespace.to_owned(), ..Self::default() };
        for pod in pods {
            replaced.pods.insert(pod.key().name.to_string(), pod.meta().uid.as_str().to_owned());
            let workload = owners::top(state, pod);
            if workload.meta().deletion.is_none() {
                let Key { kind, name, .. } = workload.key();
                replaced.workloads.insert((kind.to_string(), name.to_string()));
            }
        }
        replaced
    }
}
