//! Runs admission webhooks on the pods that workload controllers create, as for pods from clients. Each workload waits
//! for its webhooks in its own task. A hanging webhook therefore blocks no other workload, including the workload that
//! runs the webhook itself.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use skiff_api::fault::Refusal;
use skiff_api::{Key, Kind, Object, Status};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::controllers::RefusedPod;
use skiff_engine::controllers::driver::reviews::{new_pod, user};
use skiff_engine::policy::quota::{self, Quotas};
use skiff_engine::rbac::Subject;
use skiff_engine::write::{self, Change, Operation, WriteProgress};
use skiff_engine::{Stamp, State, Write, controllers};
use skiff_objects::{AnyObject as _, Pod};
use skiff_store::Store;

use super::{RETRY, log_failure};
use crate::api::webhooks::{Denied, Webhooks};
use crate::util::stamper;

/// Maximum number of one workload's pods that are reviewed concurrently.
const CONCURRENCY: usize = 8;
/// Delay before a workload is reconciled again after a denial.
const BACK_OFF: Duration = Duration::from_secs(2);

/// The context of one reconciliation whose writes are waiting for webhooks.
pub(super) struct PendingReview {
    pub(super) store: Store,
    pub(super) webhooks: Arc<Webhooks>,
    pub(super) term: u64,
    /// The snapshot that the reconciliation was based on.
    pub(super) state: State,
    pub(super) set: Key,
}

impl PendingReview {
    /// Proposes the writes, with the pods as mutated by the webhooks. Returns once the workload may be
    /// reconciled again.
    pub(super) async fn finish(self, writes: Vec<Write>) {
        let rest = self.carry_out(writes).await;
        tokio::time::sleep(rest).await;
    }

    /// Reviews and writes the pods in small batches. Returns the delay before the next reconciliation.
    async fn carry_out(&self, writes: Vec<Write>) -> Duration {
        let (pods, others): (Vec<_>, Vec<_>) =
            writes.into_iter().partition(|write| new_pod(write).is_some());
        // Write claims and ControllerRevisions first: a pod must not exist without them.
        let is_basis = |write: &Write| {
            matches!(write.key().kind, Kind::PersistentVolumeClaim | Kind::ControllerRevision)
        };
        let (basis, others): (Vec<_>, Vec<_>) = others.into_iter().partition(is_basis);
        if !basis.is_empty() {
            self.propose(basis).await;
            return RETRY;
        }
        let pods: Vec<&Object> = pods.iter().filter_map(new_pod).collect();
        // Review the first pod alone: if it is denied, the others would be too.
        let (first, later) = pods.split_at(pods.len().min(1));
        for (index, some) in std::iter::once(first).chain(later.chunks(CONCURRENCY)).enumerate() {
            let (admitted, denial) = self.admit_all(some).await;
            if index == 0 && denial.is_some() {
                let denial = denial.as_ref();
                let result = controllers::workload(&self.state, &self.set, denial, &mut stamper());
                self.propose(result.writes).await;
                return BACK_OFF;
            }
            if !self.propose(admitted).await || denial.is_some() {
                // Skip the status and Event writes: they count pods that were not created. The next reconciliation
                // writes correct ones.
                return RETRY;
            }
        }
        self.propose(others).await;
        RETRY
    }

    /// Proposes `writes` unless the workload or its namespace has changed since the snapshot. Returns whether the
    /// proposal succeeded.
    async fn propose(&self, writes: Vec<Write>) -> bool {
        let namespace = Key::cluster(Kind::Namespace, &self.set.namespace);
        let is_current = |key| self.store.state().get(key) == self.state.get(key);
        let writes =
            quota::charge(&self.store.state(), &self.set.namespace, writes).unwrap_or_default();
        is_current(&self.set)
            && is_current(&namespace)
            && !writes.is_empty()
            && log_failure(self.store.propose_in(self.term, writes).await).is_ok()
    }

    /// Returns the writes for the admitted pods, and the last denial.
    async fn admit_all(&self, pods: &[&Object]) -> (Vec<Write>, Option<RefusedPod>) {
        let (mut admitted, mut denial) = (Vec::new(), None);
        let reviews: Vec<_> = pods.iter().map(|pod| self.admit(pod)).collect();
        for (pod, outcome) in pods.iter().zip(join_all(reviews).await) {
            match outcome {
                Ok(pod) => admitted.push(Write::create(pod)),
                Err(Denied { status, code }) => {
                    let message = without_name(&status.message, pod);
                    denial = Some(RefusedPod { code, message });
                }
            }
        }
        (admitted, denial)
    }

    async fn admit(&self, pod: &Object) -> Result<Object, Denied> {
        let request = write::Request {
            state: &self.state,
            stamp: Stamp::draw(&mut stamper()),
            requester: &WorkloadController { set: &self.set, user: user(pod) },
            writer: Writer::Skiff,
            of: &Kind::Pod.into(),
            part: None,
            dry_run: false,
        };
        let namespace = &self.set.namespace;
        // The write path returns only a `Status`. If it refuses the pod that the webhooks have changed, the
        // controllers' checks of that pod give the code.
        let denied = |status, check: Option<RefusedPod>| Denied {
            status: Box::new(status),
            code: check.map_or(Refusal::Other, |refused| refused.code),
        };
        let mut step = write::begin(&request, Operation::Create(namespace, pod.to_value()))?;
        let admitted = loop {
            let mut call = match step {
                WriteProgress::Admitted(admitted) => break admitted,
                WriteProgress::Webhooks(call) => call,
            };
            let warnings = self.webhooks.answer(&mut call).await?;
            let pod = call.new.clone();
            let check = || controllers::next_pod(&self.state, namespace, Pod::of(&pod)).err();
            step = call.resume(warnings).map_err(|status| denied(status, check()))?;
        };
        let pod = admitted.object().clone();
        let check = || Quotas::read(&self.state, namespace).reserve(None, &pod).err();
        // `finish` checks the pod against the quotas, including resources that webhooks added. The quotas are charged
        // later, in `propose`.
        let decision = admitted.finish(&self.state);
        Ok(decision.map_err(|status| denied(status, check()))?.object)
    }
}

const UNCLAIMED: &str = "a webhook removed the labels or the owner reference by which the pod's controller identifies it";

/// The controller of a workload, as the creator of its pods.
struct WorkloadController<'a> {
    set: &'a Key,
    user: &'static str,
}

impl write::Requester for WorkloadController<'_> {
    fn subject(&self) -> Subject<'_> {
        Subject { user: self.user, groups: &[] }
    }

    /// Rejects a pod whose labels or owner reference no longer match the workload. Otherwise the workload's controller
    /// would not count the pod and would keep creating replacements.
    fn authorize(&self, change: Change<'_>, state: &State) -> Result<(), Status> {
        match (change, state.get(self.set)) {
            (Change::Create(pod), Some(set)) if controllers::is_claimed_by(set, pod) => Ok(()),
            _ => Err(Status::forbidden(Kind::Pod, &change.key().name, UNCLAIMED)),
        }
    }
}

/// Replaces the pod's generated name in `message` with its `generateName` prefix. The message is then the same for all
/// pods of a workload, so the workload's failure condition is not rewritten for each pod.
fn without_name(message: &str, pod: &Object) -> String {
    match pod.to_value().metadata().generate_name() {
        "" => message.to_owned(),
        prefix => message.replace(&*pod.key().name, prefix),
    }
}
