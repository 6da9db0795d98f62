//! One pass of one controller over some keys: what to propose, and what to look at again.
//! Pure: the loop here and the simulator make the same passes.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use skiff_api::{Key, Kind};
use skiff_engine::event::{self, Note, Severity};
use skiff_engine::plan::Controller;
use skiff_engine::{Outcome, Stamper, State, Write, quota};
use skiff_store::WRITE_BYTES;

/// How long a plan rests that was refused.
const REFUSED: Duration = Duration::from_secs(10);

/// What a pass came to.
#[derive(Clone, Debug, Default)]
pub struct Pass {
    /// To be proposed together; the next pass over their keys comes after their outcome.
    pub writes: Vec<Write>,
    /// Keys to look at again, each after so long.
    pub again: Vec<(Key, Duration)>,
    /// Which key each write is for.
    planned: Vec<Key>,
}

impl Pass {
    /// Plans keys on one snapshot.
    #[must_use]
    pub fn plan(
        controller: &Controller,
        state: &State,
        keys: Vec<Key>,
        stamper: &mut Stamper,
    ) -> Self {
        let mut pass = Self::default();
        for key in keys {
            let plan = (controller.plan)(state, &key, stamper);
            if let Some(at) = plan.again_at {
                pass.again.push((key.clone(), at.since(stamper.at())));
            }
            pass.planned
                .extend(std::iter::repeat_n(key, plan.writes.len()));
            pass.writes.extend(plan.writes);
        }
        pass
    }

    /// Takes out all writes of the keys for which one write is `chosen`.
    pub fn take_plans(&mut self, chosen: impl Fn(&Write) -> bool) -> BTreeMap<Key, Vec<Write>> {
        let keys = self
            .planned
            .iter()
            .zip(&self.writes)
            .filter(|(_, write)| chosen(write));
        let mut taken: BTreeMap<_, _> = keys.map(|(key, _)| (key.clone(), Vec::new())).collect();
        for (key, write) in take(&mut self.planned)
            .into_iter()
            .zip(take(&mut self.writes))
        {
            if let Some(writes) = taken.get_mut(&key) {
                writes.push(write);
            } else {
                self.planned.push(key);
                self.writes.push(write);
            }
        }
        taken
    }

    /// Makes each plan pay its namespace's quotas. One that finds no room there, or in an entry of the log,
    /// is replaced by an Event: it must not hold up the others.
    pub fn charge(&mut self, state: &State, stamper: &mut Stamper) {
        let has_quotas = state.list(Kind::ResourceQuota, None).next().is_some();
        let is_too_large = |write: &Write| write.size() > WRITE_BYTES;
        for (key, writes) in self.take_plans(|write| has_quotas || is_too_large(write)) {
            let writes = match quota::charge(state, &key.namespace, writes) {
                Ok(writes) if writes.iter().any(is_too_large) => {
                    let why = "the objects that must be written together are too large";
                    self.refuse(state, &key, why, stamper)
                }
                Ok(writes) => writes,
                Err(refusal) => self.refuse(state, &key, &refusal.message, stamper),
            };
            self.planned.extend(std::iter::repeat_n(key, writes.len()));
            self.writes.extend(writes);
        }
    }

    /// Lets a key rest. Returns the Event that says why.
    fn refuse(
        &mut self,
        state: &State,
        key: &Key,
        message: &str,
        stamper: &mut Stamper,
    ) -> Vec<Write> {
        self.again.retain(|(other, _)| other != key);
        self.again.push((key.clone(), REFUSED));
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

    /// The keys of writes that were refused or whose outcome is unknown: to be planned again.
    #[must_use]
    pub fn refused(self, outcomes: &[Outcome]) -> Vec<Key> {
        let refused =
            |(index, _): &(usize, Key)| !matches!(outcomes.get(*index), Some(Outcome::Done(_)));
        let keys = self.planned.into_iter().enumerate().filter(refused);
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
            planned: vec![large.clone(), small.clone()],
            writes: writes.into(),
            again: Vec::new(),
        };
        pass.charge(&State::default(), &mut stamper);
        assert_eq!(
            (pass.planned, pass.again),
            (vec![small], vec![(large, REFUSED)])
        );
    }
}
