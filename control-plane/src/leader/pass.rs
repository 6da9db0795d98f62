//! One pass of one controller over a batch of keys: computes the writes to propose and the keys to requeue. Does no
//! I/O, so the server and the simulator share it.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use skiff_api::{Key, Kind};
use skiff_engine::controllers::Controller;
use skiff_engine::object::event::{self, Note, Severity};
use skiff_engine::policy::quota;
use skiff_engine::{Outcome, Stamper, State, Write};
use skiff_store::WRITE_BYTES;

/// Delay before a key is reconciled again after its writes were refused for quota or size.
const REFUSED_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The result of a pass.
#[derive(Clone, Debug, Default)]
pub struct Pass {
    /// Writes to propose together. Their keys must not be reconciled again until the outcome is known.
    pub writes: Vec<Write>,
    /// Keys to requeue, each with its delay.
    pub again: Vec<(Key, Duration)>,
    /// The key that produced each write, parallel to `writes`.
    write_keys: Vec<Key>,
}

impl Pass {
    /// Reconciles `keys` on one snapshot.
    #[must_use]
    pub fn reconcile(
        controller: &Controller,
        state: &State,
        keys: Vec<Key>,
        stamper: &mut Stamper,
    ) -> Self {
        let mut pass = Self::default();
        for key in keys {
            let plan = (controller.reconcile)(state, &key, stamper);
            if let Some(at) = plan.requeue_at {
                pass.again.push((key.clone(), at.since(stamper.at())));
            }
            pass.write_keys
                .extend(std::iter::repeat_n(key, plan.writes.len()));
            pass.writes.extend(plan.writes);
        }
        pass
    }

    /// Removes and returns all writes of every key that has at least one `chosen` write.
    pub fn take_writes_by_key(
        &mut self,
        chosen: impl Fn(&Write) -> bool,
    ) -> BTreeMap<Key, Vec<Write>> {
        let keys = self
            .write_keys
            .iter()
            .zip(&self.writes)
            .filter(|(_, write)| chosen(write));
        let mut taken: BTreeMap<_, _> = keys.map(|(key, _)| (key.clone(), Vec::new())).collect();
        for (key, write) in take(&mut self.write_keys)
            .into_iter()
            .zip(take(&mut self.writes))
        {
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
    pub fn charge(&mut self, state: &State, stamper: &mut Stamper) {
        let has_quotas = state.list(Kind::ResourceQuota, None).next().is_some();
        let is_too_large = |write: &Write| write.size() > WRITE_BYTES;
        for (key, writes) in self.take_writes_by_key(|write| has_quotas || is_too_large(write)) {
            let writes = match quota::charge(state, &key.namespace, writes) {
                Ok(writes) if writes.iter().any(is_too_large) => {
                    let why = "the objects that must be written together are too large";
                    self.refuse(state, &key, why, stamper)
                }
                Ok(writes) => writes,
                Err(refusal) => self.refuse(state, &key, &refusal.message, stamper),
            };
            self.write_keys
                .extend(std::iter::repeat_n(key, writes.len()));
            self.writes.extend(writes);
        }
    }

    /// Requeues `key` with a delay and returns the write for an Event that explains why.
    fn refuse(
        &mut self,
        state: &State,
        key: &Key,
        message: &str,
        stamper: &mut Stamper,
    ) -> Vec<Write> {
        self.again.retain(|(other, _)| other != key);
        self.again.push((key.clone(), REFUSED_RETRY_DELAY));
        let note = state.get(key).map(|about| Note {
            about,
            severity: Severity::Warning,
            reason: "FailedCreate",
            message,
            source: "controller-manager",
        });
        note.iter()
            .map(|note| event::record(state, note, stamper))
            .collect()
    }

    /// The keys to requeue because a write of theirs was refused or has an unknown outcome.
    #[must_use]
    pub fn refused(self, outcomes: &[Outcome]) -> Vec<Key> {
        let refused =
            |(index, _): &(usize, Key)| !matches!(outcomes.get(*index), Some(Outcome::Done(_)));
        let keys = self.write_keys.into_iter().enumerate().filter(refused);
        keys.map(|(_, key)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use skiff_api::Millis;
    use skiff_engine::Draft;

    use super::*;

    #[test]
    fn a_plan_that_is_too_large_rests_and_the_others_go_on() {
        let mut stamper = Stamper::new(Millis(0), 1);
        let writes = [("large", WRITE_BYTES), ("small", 1)].map(|(name, bytes)| {
            let draft = Draft::new(Kind::ConfigMap, "d", name, &mut stamper);
            draft.with("data", "x".repeat(bytes).into()).create()
        });
        let [large, small] = writes.each_ref().map(|write| write.key().clone());
        let mut pass = Pass {
            write_keys: vec![large.clone(), small.clone()],
            writes: writes.into(),
            again: Vec::new(),
        };
        pass.charge(&State::default(), &mut stamper);
        assert_eq!(
            (pass.write_keys, pass.again),
            (vec![small], vec![(large, REFUSED_RETRY_DELAY)])
        );
    }
}
