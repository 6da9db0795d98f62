//! Pods that a ReplicaSet makes pass the admission webhooks, as those of clients do. Each set waits for its webhooks in
//! a task of its own: one that hangs holds up no other set, least of all the webhook's own.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;
use skiff_api::{Key, Kind, Object, Resource, Status, json};
use skiff_engine::ownership::Writer;
use skiff_engine::webhook::{Attempt, Operation};
use skiff_engine::{Expect, State, Write, admit, plan};
use skiff_store::Store;

use super::{RETRY, stamper, told};
use crate::webhooks::Webhooks;

/// The writer that webhooks are told of. Policies know Kubernetes' controller by this name.
const USER: &str = "system:serviceaccount:kube-system:replicaset-controller";
/// Pods of one set that are under review at once.
const AT_ONCE: usize = 8;
/// How long a set rests after a denial.
const BACK_OFF: Duration = Duration::from_secs(2);

/// The writes of one plan, which wait for webhooks.
pub(super) struct Pending {
    pub(super) store: Store,
    pub(super) webhooks: Arc<Webhooks>,
    pub(super) term: u64,
    /// The snapshot that was planned on.
    pub(super) state: State,
    pub(super) set: Key,
}

/// Whether a write creates a pod that a webhook wants to see.
pub(super) fn is_reviewed(webhooks: &Webhooks, state: &State, write: &Write) -> bool {
    let of = Kind::Pod.into();
    new_pod(write).is_some_and(|pod| {
        let review = webhooks.review(state, attempt(&of, pod));
        review.is_some_and(|review| review.selects(&Value::Null, &pod.to_value()))
    })
}

impl Pending {
    /// Proposes the plan's writes with the pods as webhooks leave them; returns when the set may be planned again.
    pub(super) async fn finish(self, writes: Vec<Write>) -> Key {
        let (pods, others): (Vec<_>, Vec<_>) = writes
            .into_iter()
            .partition(|write| new_pod(write).is_some());
        let pods: Vec<&Object> = pods.iter().filter_map(new_pod).collect();
        let (writes, rest) = match self.admit_all(&pods).await {
            (admitted, None) => ([admitted, others].concat(), RETRY),
            (admitted, Some(why)) if admitted.is_empty() => {
                let plan = plan::replica_set(&self.state, &self.set, Some(&why), &mut stamper());
                (plan.writes, BACK_OFF)
            }
            // Status and events of the plan tell of more pods than there are; the next plan has the right ones.
            (admitted, Some(_)) => (admitted, RETRY),
        };
        let is_current = self.store.state().get(&self.set) == self.state.get(&self.set);
        if is_current && !writes.is_empty() {
            // The set is planned again, whatever the outcome.
            drop(told(self.store.propose_in(self.term, writes).await));
        }
        tokio::time::sleep(rest).await;
        self.set
    }

    /// The writes of the pods that are admitted, and the denial at which the review stopped.
    async fn admit_all(&self, pods: &[&Object]) -> (Vec<Write>, Option<String>) {
        let (mut admitted, mut denial) = (Vec::new(), None);
        // The first pod goes alone: if it is denied, the others would be as well.
        let (first, others) = pods.split_at(pods.len().min(1));
        for some in std::iter::once(first).chain(others.chunks(AT_ONCE)) {
            let reviews: Vec<_> = some.iter().map(|pod| self.admit(pod)).collect();
            for (pod, outcome) in some.iter().zip(join_all(reviews).await) {
                match outcome {
                    Ok(pod) => admitted.push(Write::create(pod)),
                    Err(status) => denial = Some(without_name(&status.message, pod)),
                }
            }
            if denial.is_some() {
                break;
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
        let stamp = admit::Stamp::draw(&mut stamper());
        let request = admit::Request {
            state,
            stamp,
            user: USER,
            writer: Writer::Skiff,
            custom: None,
        };
        let pod = admit::create(Kind::Pod, &self.set.namespace, value, &request)?;
        // The set would make such pods without end.
        if !state
            .get(&self.set)
            .is_some_and(|set| plan::is_claimed_by(set, &pod))
        {
            let why = "a webhook removed the labels or the owner by which its ReplicaSet finds it";
            return Err(Status::forbidden(Kind::Pod, &pod.key().name, why));
        }
        review.validate(&Value::Null, &pod.to_value()).await?;
        Ok(pod)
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
        user: USER,
        groups: &[],
        dry_run: false,
    }
}

/// A message that is the same for each pod of a set, so that its condition is written once.
fn without_name(message: &str, pod: &Object) -> String {
    message.replace(
        &*pod.key().name,
        json::text(&pod.to_value(), "/metadata/generateName"),
    )
}
