//! The memory budget for request bodies in flight, shared fairly between users.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::util::lock;

/// Limit on the total size of all bodies in flight.
const BYTES_MAX: usize = 256 << 20;

/// Bytes reserved by each user, and their sum.
#[derive(Debug, Default)]
pub(super) struct BodyBudget(Mutex<(BTreeMap<String, usize>, usize)>);

/// A reservation in the budget, released on drop.
#[derive(Debug)]
pub(crate) struct BodyReservation {
    budget: Arc<BodyBudget>,
    user: String,
    bytes: usize,
}

impl BodyBudget {
    /// Reserves `bytes` for a user; `None` if that would exceed the user's fair share.
    pub(super) fn reserve(budget: &Arc<Self>, user: &str, bytes: usize) -> Option<BodyReservation> {
        let (taken, total) = &mut *lock(&budget.0);
        let own = taken.get(user).copied().unwrap_or(0);
        if !may_reserve(own, *total, bytes) {
            return None;
        }
        *taken.entry(user.to_owned()).or_default() += bytes;
        *total += bytes;
        Some(BodyReservation { budget: budget.clone(), user: user.to_owned(), bytes })
    }

    fn release(&self, user: &str, bytes: usize) {
        let (taken, total) = &mut *lock(&self.0);
        *total = total.saturating_sub(bytes);
        if let Some(own) = taken.get_mut(user) {
            *own = own.saturating_sub(bytes);
            if *own == 0 {
                taken.remove(user);
            }
        }
    }
}

/// Whether a user who holds `own` bytes may reserve `bytes` more, when all users together hold `taken`. Afterwards, the
/// user must not hold more than remains free for other users.
const fn may_reserve(own: usize, taken: usize, bytes: usize) -> bool {
    let left = BYTES_MAX.saturating_sub(taken).saturating_sub(bytes);
    own + bytes <= left
}

impl BodyReservation {
    /// Shrinks the reservation to `bytes`.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        let unused = self.bytes.saturating_sub(bytes);
        self.budget.release(&self.user, unused);
        self.bytes -= unused;
    }
}

impl Drop for BodyReservation {
    fn drop(&mut self) {
        self.budget.release(&self.user, self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_take_the_whole_budget() {
        const MIB: usize = 1 << 20;
        let budget = Arc::new(BodyBudget::default());
        let take = |user| {
            std::iter::from_fn(|| BodyBudget::reserve(&budget, user, MIB)).collect::<Vec<_>>()
        };
        let mut first = take("a");
        assert_eq!(first.len(), 128, "half of it");
        let second = take("b");
        assert_eq!(second.len(), 64, "half of the rest");
        assert!(BodyBudget::reserve(&budget, "a", 1).is_none());
        assert!(BodyBudget::reserve(&budget, "c", 3 * MIB).is_some());
        for part in &mut first {
            part.shrink_to(0);
        }
        assert!(
            BodyBudget::reserve(&budget, "b", 3 * MIB).is_some(),
            "what was not needed is free again"
        );
        drop((first, second));
        assert_eq!(*lock(&budget.0), (BTreeMap::new(), 0));
    }
}
