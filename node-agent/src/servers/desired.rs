//! Watches the pods that are bound to this node. Publishes the full current set, never individual changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;
use skiff_api::k8s_openapi::api::core::v1::Pod;
use skiff_api::{Kind, Revision};
use skiff_client::{Client, Event, ListOptions, Watcher};
use skiff_network::{ServiceKey, skipped};
use skiff_objects::AnyObject as _;
use skiff_util::Chain;
use tokio::sync::watch;

use crate::pod::{DesiredPod, Pods};

/// The desired state of this node, as reported by the servers.
#[derive(Clone, Debug, Default)]
pub struct Desired {
    /// Whether the initial pod list has arrived. Until then, a pod missing from `pods` must not be treated as deleted.
    pub synced: bool,
    /// Whether the host is shutting down.
    pub is_halting: bool,
    /// The pods bound to this node.
    pub pods: Pods,
    /// The newest change that `pods` has. Heartbeats report it.
    pub revision: Revision,
    /// The uids of pods that were force-deleted since the watch started. Their containers must be killed immediately. A
    /// normally deleted pod stays in the API until this node confirms that it has stopped.
    pub killed: BTreeSet<Arc<str>>,
}

/// Maximum number of force-deleted pods to remember in `Desired::killed`. The set is cleared when it is full; by then
/// its older pods are long gone.
const KILLED_MAX: usize = 1024;

/// Watches the node's pods and publishes them to `desired`. Runs until dropped.
pub async fn follow(client: Client, node: &str, desired: &watch::Sender<Desired>) {
    let options = ListOptions::field(format!("spec.nodeName={node}"));
    let mut watcher = Watcher::new(client, Kind::Pod, None, options);
    let mut failing = false;
    loop {
        match watcher.next().await {
            Ok(event) => {
                failing = false;
                desired.send_modify(|desired| apply(desired, event));
            }
            Err(error) if failing || error.is_unauthorized() => {
                tracing::debug!(error = %Chain(&error), "still cannot watch the node's pods");
            }
            Err(error) => {
                failing = true;
                tracing::warn!(error = %Chain(&error), "cannot watch the node's pods; will retry");
            }
        }
    }
}

fn apply(desired: &mut Desired, event: Event) {
    skipped::forget(Kind::Pod, &event);
    desired.revision = match &event {
        Event::Restarted(all) => all.iter().map(revision).max().unwrap_or_default(),
        Event::Applied(pod) | Event::Deleted(pod) => revision(pod).max(desired.revision),
    };
    match event {
        Event::Restarted(all) => {
            // A pod that can no longer be parsed keeps running as it was.
            let known = |pod: Value| {
                let before = desired.pods.remove_entry(pod.metadata().uid());
                read(pod).or(before)
            };
            desired.pods = all.into_iter().filter_map(known).collect();
            desired.synced = true;
        }
        Event::Applied(pod) => desired.pods.extend(read(pod)),
        Event::Deleted(pod) => {
            let uid = pod.metadata().uid_opt();
            if let Some((uid, _)) = uid.and_then(|uid| desired.pods.remove_entry(uid)) {
                if desired.killed.len() >= KILLED_MAX {
                    desired.killed.clear();
                }
                desired.killed.insert(uid);
            }
        }
    }
}

fn revision(pod: &Value) -> Revision {
    let text = pod.metadata().resource_version();
    Revision(text.parse().unwrap_or_default())
}

/// Removes what other programs record in a pod, and what running it does not need.
fn without_records(mut pod: Value) -> Value {
    if let Some(fields) = pod.pointer_mut("/metadata/managedFields") {
        fields.take();
    }
    let conditions = pod.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in conditions.into_iter().flatten().filter_map(Value::as_object_mut) {
        condition.retain(|field, _| !field.ends_with("Time"));
    }
    pod
}

/// Parses a pod and records the unsupported fields that prevent it from running.
pub(crate) fn read(value: Value) -> Option<(Arc<str>, Arc<DesiredPod>)> {
    match skiff_api::typed::<Pod>(&value)
        .or_else(|_| skiff_api::typed(&without_records(value.clone())))
    {
        Ok(mut pod) => {
            pod.spec.iter_mut().for_each(crate::pod::service_account::automount);
            let mut pod = DesiredPod::read(pod)?;
            let spec = value.get("spec").unwrap_or(&Value::Null);
            pod.unmet = skiff_api::unmet(spec, "spec");
            pod.unmet.retain(|unmet| unmet.is_refused);
            Some((Arc::clone(&pod.pod.uid), Arc::new(pod)))
        }
        Err(error) => {
            skipped::record(Kind::Pod, ServiceKey::of(&value), &error);
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_removed_during_a_watch_is_killed() {
        let pod =
            |uid: &str| json!({"metadata": {"name": uid, "uid": uid}, "spec": {"containers": []}});
        let mut desired = Desired::default();
        apply(&mut desired, Event::Restarted(vec![pod("a"), pod("b"), pod("c")]));
        apply(&mut desired, Event::Deleted(pod("a")));
        apply(&mut desired, Event::Deleted(pod("never seen")));
        // Pod `c` is missing from the relist but is not killed: how it was deleted is unknown, and the list may come
        // from an older cluster state.
        apply(&mut desired, Event::Restarted(vec![pod("b")]));
        assert_eq!(desired.killed, BTreeSet::from(["a".into()]));
        assert_eq!(desired.pods.len(), 1);
    }
}
