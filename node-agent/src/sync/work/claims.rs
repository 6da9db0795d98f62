//! Resolves a pod's PersistentVolumeClaims to volumes, and attaches the volumes before the pod's sandbox starts.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_api::json::{self, flag, items, text};
use skiff_api::k8s_openapi::api::core::v1::Volume;
use skiff_api::{Key, Kind, Labels, volume};
use skiff_util::Chain;
use tokio::time::{Instant, sleep};

use super::{ActionError, PodServices, on_disk};
use crate::pod::DesiredPod;
use crate::pod::transient::FailureKind;
use crate::servers::events::EventType;
use crate::volumes::{ResolvedVolume, claim_name};

/// How long to wait for a claim before reporting an error. A new claim is bound shortly after its pod is scheduled.
const BINDING_WAIT: Duration = Duration::from_secs(3);
/// Interval between checks whether a claim has been bound.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn has_fs_group(pod: &DesiredPod) -> bool {
    let spec = pod.spec();
    spec.security_context
        .as_ref()
        .is_some_and(|context| context.fs_group.is_some())
}

impl PodServices {
    pub(super) async fn attach_claims(&self, pod: &Arc<DesiredPod>) -> Result<(), ActionError> {
        for volume in pod.spec().volumes.iter().flatten() {
            if volume.nfs.is_none() && claim_name(pod, volume).is_none() {
                continue;
            }
            let owned = || (self.volumes.clone(), Arc::clone(pod), volume.clone());
            let (volumes, of, one) = owned();
            let claimed = match on_disk(move || volumes.claimed(&of, &one)).await {
                Ok(Some(known)) => known,
                Ok(None) | Err(_) => self.await_claim(pod, volume).await?,
            };
            if claimed.is_docker() && has_fs_group(pod) {
                let message = format!(
                    "volume {:?}: fsGroup is not applied to a Docker volume",
                    volume.name
                );
                self.events
                    .pod(&pod.pod, EventType::Warning, "FSGroupNotApplied", message);
            }
            let space = self
                .runtime
                .mount_space()
                .await
                .map_err(ActionError::Runtime)?;
            let (volumes, of, one) = owned();
            on_disk(move || volumes.attach(&of, &one, &claimed, &space)).await?;
        }
        Ok(())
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
                Err(why) => {
                    return Err(ActionError::Failed(
                        FailureKind::Volume,
                        format!("volume {:?}: {why}", volume.name),
                    ));
                }
            }
        }
    }

    async fn resolve_claim(
        &self,
        pod: &DesiredPod,
        wire: &Volume,
    ) -> Result<ResolvedVolume, String> {
        let name = claim_name(pod, wire).unwrap_or_default();
        let claim = self
            .object(Key::new(
                Kind::PersistentVolumeClaim,
                &pod.pod.namespace,
                &name,
            ))
            .await?;
        let is_pod =
            |owner: &Value| flag(owner, "/controller") && text(owner, "/uid") == &*pod.pod.uid;
        if wire.ephemeral.is_some()
            && !items(&claim, "/metadata/ownerReferences")
                .iter()
                .any(is_pod)
        {
            return Err(format!("claim {name:?} was not created for this pod"));
        }
        let unbound = || format!("claim {name:?} is not bound; see its events for the reason");
        let key = volume::volume_ref(&claim).filter(|_| text(&claim, "/status/phase") == "Bound");
        let found = self.object(key.ok_or_else(unbound)?).await?;
        if !volume::are_bound(&claim, &found) {
            return Err(unbound());
        }
        let node = self
            .object(Key::cluster(Kind::Node, &self.node.node))
            .await?;
        let labels = Labels::from_json(node.pointer("/metadata/labels"));
        if !volume::is_reachable(&found, &self.node.node, &labels) {
            return Err(format!(
                "the data of claim {name:?} is on {}",
                volume::node(&found).unwrap_or("other nodes")
            ));
        }
        ResolvedVolume::read(wire, &found)
            .ok_or_else(|| format!("this node cannot mount volume {}", json::name(&found)))
    }

    async fn object(&self, key: Key) -> Result<Value, String> {
        let found = self
            .servers
            .read(&key)
            .await
            .map_err(|error| Chain(&error).to_string())?;
        found.ok_or_else(|| format!("{} {:?} not found", key.kind.info().name, key.name))
    }
}
