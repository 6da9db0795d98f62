//! Resolves a pod's PersistentVolumeClaims to volumes, and attaches the volumes before the pod's sandbox starts.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_api::fault::Fault;
use skiff_api::json;
use skiff_api::k8s_openapi::api::core::v1::Volume;
use skiff_api::{Key, Kind, Labels, volume};
use skiff_objects::{AnyObject as _, OwnerReference, PersistentVolume, PersistentVolumeClaim};
use skiff_util::Chain;
use tokio::time::{Instant, sleep};

use super::{ActionError, PodServices, on_disk};
use crate::pod::DesiredPod;
use crate::pod::transient::FailureKind;
use crate::volumes::{ResolvedVolume, Unusable, claim_name};

/// How long to wait for a claim before reporting an error. A new claim is bound shortly after its pod is scheduled.
const BINDING_WAIT: Duration = Duration::from_secs(3);
/// Interval between checks whether a claim has been bound.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl PodServices {
    pub(super) async fn attach_claims(&self, pod: &Arc<DesiredPod>) -> Result<(), ActionError> {
        for volume in pod.volumes() {
            if volume.nfs.is_none() && claim_name(pod, volume).is_none() {
                continue;
            }
            let owned = || (self.volumes.clone(), Arc::clone(pod), volume.clone());
            let (volumes, of, other) = owned();
            let claimed = match on_disk(move || volumes.claimed(&of, &other)).await {
                Ok(Some(known)) => known,
                Ok(None) | Err(_) => self.await_claim(pod, volume).await?,
            };
            if claimed.is_docker() && pod.fs_group().is_some() {
                let name = &volume.name;
                let message = format!("volume {name:?}: fsGroup is not applied to a Docker volume");
                self.events.warn(&pod.pod, "FSGroupNotApplied", message);
            }
            self.mount_replicated(pod, volume, &claimed).await?;
            let space = self.runtime.mount_space().await?;
            let (volumes, of, candidate) = owned();
            let attached = on_disk(move || volumes.attach(&of, &candidate, &claimed, &space)).await;
            if let Err(ActionError::Failed(_, Some(Fault::DataUnusable { .. }), why)) = &attached {
                return Err(unusable(pod, volume, why));
            }
            attached?;
        }
        Ok(())
    }

    /// Checks before a container starts that the pod's replicated volumes are still mounted.
    pub(super) async fn confirm_replicated(
        &self,
        pod: &Arc<DesiredPod>,
    ) -> Result<(), ActionError> {
        for volume in pod.volumes() {
            if claim_name(pod, volume).is_none() {
                continue;
            }
            let (volumes, of, other) = (self.volumes.clone(), Arc::clone(pod), volume.clone());
            if let Ok(Some(claimed)) = on_disk(move || volumes.claimed(&of, &other)).await
                && !self.mount_replicated(pod, volume, &claimed).await?
            {
                // The sandbox was removed with the failed mount.
                return Err(ActionError::Retry(format!(
                    "volume {:?} was mounted again",
                    volume.name
                )));
            }
        }
        Ok(())
    }

    /// Mounts a volume if it is replicated. Returns false if the pod did not have that mount before.
    async fn mount_replicated(
        &self,
        pod: &DesiredPod,
        volume: &Volume,
        claimed: &ResolvedVolume,
    ) -> Result<bool, ActionError> {
        let Some(name) = claimed.replicated() else {
            return Ok(true);
        };
        let failed = |error| {
            if Unusable::is(&error) {
                unusable(pod, volume, &format!("volume {:?}: {error}", volume.name))
            } else {
                not_mounted(volume, error)
            }
        };
        let space = self.runtime.mount_space().await?;
        let replicated = self.volumes.replicated().map_err(failed)?;
        replicated.attach(name, &pod.pod.uid, &space).await.map_err(failed)
    }

    async fn await_claim(
        &self,
        pod: &DesiredPod,
        volume: &Volume,
    ) -> Result<ResolvedVolume, ActionError> {
        let until = Instant::now() + BINDING_WAIT;
        loop {
            match self.resolve_claim(pod, volume).await {
                Ok(claimed) => return Ok(claimed),
                Err(_) if Instant::now() < until => sleep(POLL_INTERVAL).await,
                Err(why) => return Err(not_mounted(volume, why)),
            }
        }
    }

    async fn resolve_claim(
        &self,
        pod: &DesiredPod,
        wire: &Volume,
    ) -> Result<ResolvedVolume, String> {
        let name = claim_name(pod, wire).unwrap_or_default();
        let key = Key::new(Kind::PersistentVolumeClaim, &pod.pod.namespace, &name);
        let claim = self.object(key).await?;
        let is_pod = |owner: &OwnerReference| owner.controller() && owner.uid() == &*pod.pod.uid;
        let owners = claim.metadata().owner_references();
        if wire.ephemeral.is_some() && !owners.iter().any(is_pod) {
            return Err(format!("claim {name:?} was not created for this pod"));
        }
        let unbound = || format!("claim {name:?} is not bound; see its events for the reason");
        let key = volume::volume_ref(&claim)
            .filter(|_| PersistentVolumeClaim::of(&claim).status().phase() == "Bound");
        let found = self.object(key.ok_or_else(unbound)?).await?;
        if !volume::are_bound(&claim, &found) {
            return Err(unbound());
        }
        if volume::health::Hold::of(&found).is_some() {
            return Err(format!(
                "claim {name:?} waits after a restore of the cluster, because it may have newer data; see `skiff status`"
            ));
        }
        let resolved = ResolvedVolume::read(wire, PersistentVolume::of(&found));
        // The placement decides where a replicated volume can be opened.
        if let Some(resolved) = resolved.clone().filter(|volume| volume.replicated().is_some()) {
            return Ok(resolved);
        }
        let key = Key::cluster(Kind::Node, &self.node.node);
        let node = self.object(key).await?;
        let labels = Labels::from_json(Some(node.metadata().labels()));
        if !volume::is_reachable(&found, &self.node.node, &labels) {
            let holder = volume::node(&found).unwrap_or("other nodes");
            return Err(format!("the data of claim {name:?} is on {holder}"));
        }
        resolved.ok_or_else(|| format!("this node cannot mount volume {}", json::name(&found)))
    }

    async fn object(&self, key: Key) -> Result<Value, String> {
        let found = self.servers.read(&key).await;
        let found = found.map_err(|error| Chain(&error).to_string())?;
        found.ok_or_else(|| format!("{} {:?} not found", key.kind.info().name, key.name))
    }
}

fn unusable(pod: &DesiredPod, volume: &Volume, why: &str) -> ActionError {
    let claim = claim_name(pod, volume).unwrap_or_default();
    let namespace = &pod.pod.namespace;
    let message = format!("{why}; `skiff why pvc/{claim} -n {namespace}` shows how to restore it");
    let volume = volume.name.clone();
    let fault = Fault::DataUnusable { volume };
    ActionError::Failed(FailureKind::Volume, Some(fault), message)
}

fn not_mounted(volume: &Volume, why: impl std::fmt::Display) -> ActionError {
    let volume = volume.name.clone();
    let message = format!("volume {volume:?}: {why}");
    ActionError::Failed(FailureKind::Volume, Some(Fault::Mount { volume }), message)
}
