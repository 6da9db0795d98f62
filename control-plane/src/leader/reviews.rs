//! Runs admission webhooks on the pods that workload controllers create, as for pods from clients. Each workload waits
//! for its webhooks in its own task, so a hanging webhook blocks no other workload, in particular not the one that runs
//! the webhook.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;
use skiff_api::{Key, Kind, Object, Resource, Status, json};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::webhook::{Attempt, Operation};
use skiff_engine::policy::quota;
use skiff_engine::{Expect, State, Write, admit, controllers};
use skiff_store::Store;

use super::{RETRY, log_failure, stamper};
use crate::api::webhooks::Webhooks;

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

/// Whether `write` creates a pod that a webhook selects.
pub(super) fn is_reviewed(webhooks: &Webhooks, state: &State, write: &Write) -> bool {
    let of = Kind::Pod.into();
    new_pod(write).is_some_and(|pod| {
        let review = webhooks.review(state, attempt(&of, pod));
        review.is_some_and(|review| review.selects(&Value::Null, &pod.to_value()))
    })
}

impl PendingReview {
    /// Proposes the writes, with the pods as mutated by the webhooks. Returns the workload's key once it may be
    /// reconciled again.
    pub(super) async fn finish(self, writes: Vec<Write>) -> Key {
        let rest = self.carry_out(writes).await;
        tokio::time::sleep(rest).await;
        self.set
    }

    /// Reviews and writes the pods in small batches. Returns the delay before the next reconciliation.
    async fn carry_out(&self, writes: Vec<Write>) -> Duration {
        let (pods, others): (Vec<_>, Vec<_>) = writes
            .into_iter()
            .partition(|write| new_pod(write).is_some());
        // Write claims and ControllerRevisions first: a pod must not exist without them.
        let is_basis = |write: &Write| {
            matches!(
                write.key().kind,
                Kind::PersistentVolumeClaim | Kind::ControllerRevision
            )
        };
        let (basis, others): (Vec<_>, Vec<_>) = others.into_iter().partition(is_basis);
        if !basis.is_empty() {
            self.propose(basis).await;
            return RETRY;
        }
        let pods: Vec<&Object> = pods.iter().filter_map(new_pod).collect();
        // Review the first pod alone: if it is denied, the others would be too.
        let (first, later) = pods.split_at(pods.len().min(1));
        for (index, some) in std::iter::once(first)
            .chain(later.chunks(CONCURRENCY))
            .enumerate()
        {
            let (admitted, denial) = self.admit_all(some).await;
            if index == 0 && denial.is_some() {
                let plan = controllers::workload(
                    &self.state,
                    &self.set,
                    denial.as_deref(),
                    &mut stamper(),
                );
                self.propose(plan.writes).await;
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

    /// Returns the writes for the admitted pods, and the message of the last denial.
    async fn admit_all(&self, pods: &[&Object]) -> (Vec<Write>, Option<String>) {
        let (mut admitted, mut denial) = (Vec::new(), None);
        let reviews: Vec<_> = pods.iter().map(|pod| self.admit(pod)).collect();
        for (pod, outcome) in pods.iter().zip(join_all(reviews).await) {
            match outcome {
                Ok(pod) => admitted.push(Write::create(pod)),
                Err(status) => denial = Some(without_name(&status.message, pod)),
            }
        }
        (admitted, denial)
    }

    async fn admit(&self, pod: &Object) -> Result<Object, Status> {
        let (state, of) = (&self.state, Kind::Pod.into());
        let Some(review) = self.webhooks.review(state, attempt(&of, pod)) else {
            return Ok(pod.clone());
        };
        let mut value = pod.to_value();
        review.mutate(&Value::Null, &mut value).await?;
        let stamp = skiff_engine::Stamp::draw(&mut stamper());
        let request = admit::Request {
            state,
            stamp,
            user: user(pod),
            writer: Writer::Skiff,
            custom: None,
        };
        let pod = admit::create(Kind::Pod, &self.set.namespace, value, &request)?;
        // The controller would not recognize this pod and would create new ones forever.
        if !state
            .get(&self.set)
            .is_some_and(|set| controllers::is_claimed_by(set, &pod))
        {
            let why = "a webhook removed the labels or the owner reference by which the pod's controller identifies it";
            return Err(Status::forbidden(Kind::Pod, &pod.key().name, why));
        }
        review.validate(&Value::Null, &pod.to_value()).await?;
        // Check the quota again, including any resources that webhooks added.
        quota::charge(state, &self.set.namespace, vec![Write::create(pod.clone())])?;
        Ok(pod)
    }
}

/// The user name that webhooks see for this pod. Policies identify Kubernetes' controllers by these names.
fn user(pod: &Object) -> &'static str {
    match pod
        .meta()
        .controller()
        .and_then(|owner| owner.served_kind())
    {
        Some(Kind::StatefulSet) => "system:serviceaccount:kube-system:statefulset-controller",
        Some(Kind::DaemonSet) => "system:serviceaccount:kube-system:daemon-set-controller",
        Some(Kind::Job) => "system:serviceaccount:kube-system:job-controller",
        Some(Kind::ReplicationController) => {
            "system:serviceaccount:kube-system:replication-controller"
        }
        _ => "system:serviceaccount:kube-system:replicaset-controller",
    }
}

fn new_pod(write: &Write) -> Option<&Object> {
    let Write::Put {
        expect: Expect::Absent,
        object,
    } = write
    else {
        return None;
    };
    (object.kind() == Kind::Pod).then_some(object)
}

fn attempt<'a>(of: &'a Resource, pod: &'a Object) -> Attempt<'a> {
    Attempt {
        operation: Operation::Create,
        of,
        part: None,
        namespace: &pod.key().namespace,
        name: "",
        user: user(pod),
        groups: &[],
        dry_run: false,
    }
}

/// Replaces the pod's generated name in `message` with its prefix. The message is then the same for all pods of a
/// workload, so the condition is written only once.
fn without_name(message: &str, pod: &Object) -> String {
    match json::text(&pod.to_value(), "/metadata/generateName") {
        "" => message.to_owned(),
        prefix => message.replace(&*pod.key().name, prefix),
    }
}
