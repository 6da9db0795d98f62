//! Restores claims that are in use. Their copies are filled while the pods run. One atomic write then gives all claims
//! their new data and replaces the pods, so an interruption leaves neither a mixture nor a stopped workload.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skiff_api::volume::health::awaits_restore;
use skiff_api::volume::inventory::data_name;
use skiff_api::volume::replicated::Record;
use skiff_api::volume::{self, Purpose};
use skiff_api::{Key, Kind, Object};

use super::CopiedClaim;
use crate::admit::deletion::{self, DeletionMode};
use crate::controllers::workloads::deployment::stop_old_versions;
use crate::object::owners;
use crate::policy::backup::release_points::CopyContents;
use crate::policy::release::COMPOSE_PROJECT;
use crate::policy::volume::{active_users, is_lost};
use crate::{Draft, Stamper, State, Write};

/// The claims of one namespace that get other data together.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Exchange {
    /// The namespace.
    pub namespace: String,
    /// The new data of each claim.
    pub copies: BTreeMap<String, CopyContents>,
    /// The project whose pods are all replaced, also those without a claim.
    pub project: Option<String>,
}

/// What an exchange replaces.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Replaced {
    /// The UID of each pod, by name.
    pub pods: BTreeMap<String, String>,
    /// The kinds and names of their workloads.
    pub workloads: BTreeSet<(String, String)>,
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
}

/// Reserves a copy for a restore, although pods use the claim. The write has the copy's key.
///
/// # Errors
/// If the claim or the node cannot take it.
pub fn stage(
    state: &State,
    claim: &Key,
    node: Option<&str>,
    stamper: &mut Stamper,
) -> Result<Write, String> {
    let subject = CopiedClaim::read(state, claim)?;
    Ok(subject.group(subject.reserve_unchecked(node, Purpose::Restore, stamper)?))
}

impl Exchange {
    fn claim(&self, name: &str) -> Key {
        Key::new(Kind::PersistentVolumeClaim, &self.namespace, name)
    }

    /// The atomic write; `None` if the claims have that data already. Each copy gets its claim's former data.
    ///
    /// # Errors
    /// If one claim cannot take its copy.
    pub fn decide(&self, state: &State, stamper: &mut Stamper) -> Result<Option<Write>, Refused> {
        let mut writes = Vec::new();
        let mut unresponsive = BTreeSet::new();
        for (name, held) in &self.copies {
            let key = self.claim(name);
            let subject = CopiedClaim::read(state, &key).map_err(Refused::Claim)?;
            let own = subject.volume.map(Object::to_value).unwrap_or_default();
            if data_name(&own) == Some(&held.data) {
                continue;
            }
            let copy = Draft::of(subject.copy(&held.volume).map_err(Refused::Claim)?);
            if CopyContents::of(&copy.value) != *held {
                return Err(Refused::OtherData(held.volume.clone()));
            }
            let was_replaced = !volume::is_incomplete(&copy.value);
            if was_replaced && Record::of(&own).is_some() != Record::of(&copy.value).is_some() {
                return Err(Refused::Converted {
                    claim: name.clone(),
                    volume: held.volume.clone(),
                });
            }
            let waiting = active_users(state, &key).filter(|(pod, node)| {
                is_lost(state, node) || awaits_restore(&pod.to_value(), &own)
            });
            unresponsive.extend(waiting.map(|(pod, _)| pod.key().clone()));
            writes.extend(subject.take_data(copy, stamper.at()));
        }
        if writes.is_empty() {
            return Ok(None);
        }
        let pods = self.pods(state);
        let workloads = pods.values().map(|pod| owners::top(state, pod));
        for workload in workloads
            .map(|workload| (workload.key(), workload))
            .collect::<BTreeMap<_, _>>()
            .values()
        {
            writes.extend(stop_old_versions(state, workload));
        }
        for (key, pod) in pods {
            let node = pod.pod().and_then(|view| view.node.as_deref());
            // A lost node cannot confirm a termination, and its pod would keep the next one from starting.
            let mode =
                if unresponsive.contains(key) || node.is_some_and(|name| is_lost(state, name)) {
                    DeletionMode::Immediate
                } else {
                    DeletionMode::Graceful
                };
            writes.extend(deletion::delete(state, pod, mode, None, stamper));
        }
        Ok(writes.into_iter().reduce(Write::and))
    }

    /// The pods that use the claims, and those of the project.
    fn pods<'a>(&self, state: &'a State) -> BTreeMap<&'a Key, &'a Object> {
        let mut users = BTreeSet::new();
        for claim in self.copies.keys().map(|name| self.claim(name)) {
            users.extend(active_users(state, &claim).map(|(pod, _)| pod.key().clone()));
        }
        let is_of_project = |pod: &Object| {
            let label = owners::top(state, pod).meta().labels.get(COMPOSE_PROJECT);
            let is_active = pod.pod().is_some_and(|view| !view.phase.is_terminal());
            is_active && label.is_some() && label == self.project.as_deref()
        };
        let all = state.list(Kind::Pod, Some(&self.namespace));
        let chosen = all.filter(|pod| users.contains(pod.key()) || is_of_project(pod));
        chosen.map(|pod| (pod.key(), pod)).collect()
    }

    /// What it would replace now.
    #[must_use]
    pub fn replaced(&self, state: &State) -> Replaced {
        let mut replaced = Replaced::default();
        for (key, pod) in self.pods(state) {
            let uid = pod.meta().uid.as_str().to_owned();
            replaced.pods.insert(key.name.to_string(), uid);
            let Key { kind, name, .. } = owners::top(state, pod).key();
            let workload = (kind.to_string(), name.to_string());
            replaced.workloads.insert(workload);
        }
        replaced
    }
}
