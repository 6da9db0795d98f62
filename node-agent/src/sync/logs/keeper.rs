//! The task that maintains the kept logs: it fetches each pod's receipt while the pod exists, and removes what exceeds
//! the limits. It has no timer of its own, and scans the disk only if containers changed or a log expired.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use skiff_api::protocol;
use skiff_client::{Client, Request};
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::KeptLogs;
use crate::identity::Identity;
use crate::runtime::PodRef;
use crate::sync::reconcile::View;

/// Delay before a receipt is requested again after a failure.
const RECEIPT_RETRY: Duration = Duration::from_secs(20);
/// Minimum interval between two scans of the kept logs.
const PRUNE_GAP: Duration = Duration::from_secs(2);

/// The inputs of the task.
pub(crate) struct Keeper {
    pub(crate) logs: KeptLogs,
    pub(crate) client: Client,
    /// The node's certificate. It changes when the CA is rotated, which invalidates the receipts.
    pub(crate) identity: watch::Receiver<Arc<Identity>>,
    pub(crate) view: watch::Receiver<View>,
}

/// The state of a pod's receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Receipt {
    /// Stored, for the labels and the certificate with this hash.
    Stored(u64),
    /// The last attempt failed at this time.
    Failed(Instant),
}

impl Keeper {
    /// Runs until dropped.
    pub(crate) async fn run(self) {
        tokio::join!(self.fetch_receipts(), self.prune());
        // The reconciler has ended, so the agent is stopping.
        std::future::pending().await
    }

    async fn fetch_receipts(&self) {
        let (mut views, mut identity) = (self.view.clone(), self.identity.clone());
        let mut receipts: BTreeMap<Arc<str>, Receipt> = BTreeMap::new();
        while self.logs.is_enabled() {
            // A CA rotation can finish between two reconcile passes.
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                Ok(()) = identity.changed() => {}
            }
            let pods = views.borrow_and_update().desired.pods.clone();
            receipts.retain(|uid, _| pods.contains_key(uid));
            let signer = digest(&identity.borrow_and_update().pair);
            for (uid, pod) in &pods {
                let wanted = digest(&(signer, &pod.wire.metadata.labels));
                match receipts.get(uid) {
                    Some(Receipt::Stored(hash)) if *hash == wanted => continue,
                    Some(Receipt::Failed(at)) if at.elapsed() < RECEIPT_RETRY => continue,
                    Some(Receipt::Stored(_) | Receipt::Failed(_)) | None => {}
                }
                let receipt = match self.fetch_receipt(pod.pod.clone()).await {
                    Ok(()) => Receipt::Stored(wanted),
                    Err(error) => {
                        tracing::debug!(pod = %pod.pod, error, "cannot get a pod's log receipt; will retry");
                        Receipt::Failed(Instant::now())
                    }
                };
                receipts.insert(Arc::clone(uid), receipt);
                // Without a server each request takes seconds, so do not work through an outdated list.
                if receipt != Receipt::Stored(wanted) && views.has_changed().unwrap_or(true) {
                    break;
                }
            }
        }
    }

    async fn fetch_receipt(&self, pod: PodRef) -> Result<(), String> {
        let request = Request::get(protocol::LOGS_RECEIPT)
            .query("namespace", &*pod.namespace)
            .query("name", &*pod.name)
            .query("uid", &*pod.uid);
        let receipt = self.client.json::<String>(request).await;
        let receipt = receipt.map_err(|error| Chain(&error).to_string())?;
        let logs = self.logs.clone();
        let stored = spawn_blocking(move || logs.store_receipt(&pod.namespace, &pod.uid, &receipt));
        let stored = stored.await.map_err(|error| error.to_string())?;
        stored.map_err(|error| error.to_string())
    }

    async fn prune(&self) {
        let mut views = self.view.clone();
        let (mut pruned, mut expiry) = (None, None::<Instant>);
        while views.changed().await.is_ok() {
            let Some((uids, containers)) = summary(&views.borrow_and_update()) else {
                continue;
            };
            let current = Some(digest(&(&uids, containers)));
            if current == pruned && expiry.is_none_or(|at| at > Instant::now()) {
                continue;
            }
            // Also spare the pods that arrive during the scan: their receipts may be written meanwhile.
            let (logs, latest) = (self.logs.clone(), self.view.clone());
            let exists = move |uid: &str| {
                uids.contains(uid) || latest.borrow().desired.pods.contains_key(uid)
            };
            let scan = spawn_blocking(move || logs.prune(SystemTime::now(), exists));
            pruned = current;
            expiry = match scan.await.unwrap_or_else(|error| Err(error.into())) {
                Ok(left) => left.and_then(|left| Instant::now().checked_add(left)),
                Err(error) => {
                    tracing::warn!(%error, "cannot remove old logs of deleted pods");
                    None
                }
            };
            tokio::time::sleep(PRUNE_GAP).await;
        }
    }
}

/// The uids of the node's pods, and a hash of its containers; `None` until the pods are known.
fn summary(view: &View) -> Option<(BTreeSet<Arc<str>>, u64)> {
    let uids = view.desired.pods.keys().chain(view.observed_pods.keys());
    let containers: Vec<_> = view
        .observed_pods
        .values()
        .flat_map(|pod| pod.all())
        .map(|container| &container.id)
        .collect();
    let is_known = view.desired.synced;
    is_known.then(|| (uids.cloned().collect(), digest(&containers)))
}

fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
