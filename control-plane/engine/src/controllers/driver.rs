//! Runs the controllers and the scheduler. One pass turns a snapshot of the cluster state into writes to propose and
//! keys to requeue. The server, the simulator and the unit tests all use this code, and differ only in how they wait
//! between passes.

mod keys;
pub mod reviews;

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

pub use self::keys::Keys;
use crate::controllers::workloads::job;
use crate::controllers::{Controller, warning};
use crate::object::event;
use crate::policy::quota;
use crate::policy::refused::Refused;
use crate::schedule::Cluster;
use crate::{Outcome, Stamper, State, Write};
use skiff_api::fault::Fault;
use skiff_api::{Key, Kind};

/// Interval at which all keys are requeued. It limits the delay that a lost wake-up can cause.
pub const RESYNC: Duration = Duration::from_secs(60);
/// Maximum number of keys reconciled on one snapshot. Their writes go into one command.
pub const BATCH: usize = 256;
/// Delay before retrying after a refused or failed write: long enough for the conflicting write to be applied.
pub const RETRY: Duration = Duration::from_millis(50);
/// Maximum number of pods bound by one command. This keeps a log entry to a few MB and lets other writes through
/// between batches.
const SCHEDULER_BATCH: usize = 1024;
/// Delay before a key is reconciled again after its writes were refused for quota or size.
const REFUSED_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The result of running a controller once on a batch of keys.
#[derive(Clone, Debug, Default)]
pub struct Pass {
    /// Writes to propose together. Their keys must not be reconciled again until the outcome is known.
    pub writes: Vec<Write>,
    /// Keys to requeue, each with its delay.
    pub requeues: Vec<(Key, Duration)>,
    /// Writes held back for admission webhooks, by controller key: all writes of each key that creates a pod which a
    /// webhook must review. These writes are not charged to quotas yet.
    pub for_review: BTreeMap<Key, Vec<Write>>,
    /// The key that produced each write, parallel to `writes`.
    write_keys: Vec<Key>,
}

impl Pass {
    /// Reconciles `keys` on one snapshot.
    #[must_use]
    pub fn run(
        controller: &Controller,
        state: &State,
        keys: Vec<Key>,
        stamper: &mut Stamper,
    ) -> Self {
        let mut pass = Self::default();
        for key in keys {
            let result = (controller.reconcile)(state, &key, stamper);
            if let Some(at) = result.requeue_at {
                pass.requeues.push((key.clone(), at.since(stamper.at())));
            }
            pass.write_keys.extend(std::iter::repeat_n(key, result.writes.len()));
            pass.writes.extend(result.writes);
        }
        pass.for_review = pass.take_writes_by_key(|write| reviews::is_reviewed(state, write));
        pass.charge(state, stamper);
        pass
    }

    /// Removes and returns the writes of every key for which the predicate `chosen` accepts at least one write.
    fn take_writes_by_key(&mut self, chosen: impl Fn(&Write) -> bool) -> BTreeMap<Key, Vec<Write>> {
        let keys = self.write_keys.iter().zip(&self.writes).filter(|(_, write)| chosen(write));
        let mut taken: BTreeMap<_, _> = keys.map(|(key, _)| (key.clone(), Vec::new())).collect();
        let writes = take(&mut self.writes);
        for (key, write) in take(&mut self.write_keys).into_iter().zip(writes) {
            if let Some(writes) = taken.get_mut(&key) {
                writes.push(write);
            } else {
                self.write_keys.push(key);
                self.writes.push(write);
            }
        }
        taken
    }

    /// Charges each key's writes to its namespace's quotas. Writes that exceed a quota, or do not fit in a log entry,
    /// are replaced by an Event so that they do not block other keys.
    fn charge(&mut self, state: &State, stamper: &mut Stamper) {
        let has_quotas = state.list(Kind::ResourceQuota, None).next().is_some();
        let is_too_large = |write: &Write| write.size() > Write::BYTES_MAX;
        for (key, writes) in self.take_writes_by_key(|write| has_quotas || is_too_large(write)) {
            let writes = match quota::charge(state, &key.namespace, writes) {
                Ok(writes) if writes.iter().any(is_too_large) => {
                    let why = "the objects that the controller must write atomically exceed the size limit of one write";
                    self.refuse(state, &key, Refused::other(why.into()), stamper)
                }
                Ok(writes) => writes,
                Err(refusal) => self.refuse(state, &key, refusal, stamper),
            };
            self.write_keys.extend(std::iter::repeat_n(key, writes.len()));
            self.writes.extend(writes);
        }
    }

    /// Requeues `key` with a delay and returns the write for an Event that explains why.
    fn refuse(
        &mut self,
        state: &State,
        key: &Key,
        Refused { code, message }: Refused,
        stamper: &mut Stamper,
    ) -> Vec<Write> {
        self.requeues.retain(|(other, _)| other != key);
        self.requeues.push((key.clone(), REFUSED_RETRY_DELAY));
        let note = |about| warning(about, "controller-manager", "FailedCreate", &message);
        let fault = Fault::Refused(code);
        state
            .get(key)
            .map(note)
            .into_iter()
            .map(|note| event::record_coded(state, &note, Some(&fault), stamper))
            .collect()
    }

    /// The keys to requeue because one of their writes was refused or has an unknown outcome.
    #[must_use]
    pub fn refused(self, outcomes: &[Outcome]) -> Vec<Key> {
        let refused =
            |(index, _): &(usize, Key)| !matches!(outcomes.get(*index), Some(Outcome::Done(_)));
        self.write_keys.into_iter().enumerate().filter(refused).map(|(_, key)| key).collect()
    }
}

/// One pass of the scheduler: binds a batch of pending pods. The writes may be empty.
/// `None` if no pod is due for a scheduling attempt.
pub fn schedule(cluster: &mut Cluster, state: &State, stamper: &mut Stamper) -> Option<Vec<Write>> {
    cluster.update_requests(|namespace, known| job::requests(state, namespace, known));
    let decisions = cluster.schedule(state, SCHEDULER_BATCH, stamper)?;
    Some(decisions.writes(state, stamper))
}

#[cfg(test)]
mod tests {
    use crate::Draft;
    use skiff_api::Millis;

    use super::*;

    #[test]
    fn writes_that_are_too_large_block_no_other_key() {
        let mut stamper = Stamper::new(Millis(0), 1);
        let writes = [("large", Write::BYTES_MAX), ("small", 1)].map(|(name, bytes)| {
            let draft = Draft::new(Kind::ConfigMap, "d", name, &mut stamper);
            draft.with("data", "x".repeat(bytes).into()).create()
        });
        let [large, small] = writes.each_ref().map(|write| write.key().clone());
        let mut pass = Pass {
            write_keys: vec![large.clone(), small.clone()],
            writes: writes.into(),
            ..Pass::default()
        };
        pass.charge(&State::default(), &mut stamper);
        assert_eq!(
            (pass.write_keys, pass.requeues),
            (vec![small], vec![(large, REFUSED_RETRY_DELAY)])
        );
    }
}
