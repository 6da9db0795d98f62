//! The memory budget for request bodies in flight, shared fairly between users.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Limit on the total size of all bodies in flight.
const BYTES_MAX: usize = 256 << 20;

/// Bytes reserved by each user.
#[derive(Debug, Default)]
pub(super) struct Room(Mutex<BTreeMap<String, usize>>);

/// A reservation in the budget, released on drop.
#[derive(Debug)]
pub(crate) struct Part {
    room: Arc<Room>,
    user: String,
    bytes: usize,
}

impl Room {
    /// Reserves `bytes` for a user; `None` if that would exceed the user's fair share.
    pub(super) fn take(room: &Arc<Self>, user: &str, bytes: usize) -> Option<Part> {
        let mut taken = room.lock();
        let own = taken.get(user).copied().unwrap_or(0);
        if !may_take(own, taken.values().sum(), bytes) {
            return None;
        }
        *taken.entry(user.to_owned()).or_default() += bytes;
        drop(taken);
        Some(Part {
            room: room.clone(),
            user: user.to_owned(),
            bytes,
        })
    }

    fn give_back(&self, user: &str, bytes: usize) {
        let mut taken = self.lock();
        if let Some(own) = taken.get_mut(user) {
            *own = own.saturating_sub(bytes);
            if *own == 0 {
                taken.remove(user);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        // The map is always consistent, so a poisoned lock is harmless.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A user may hold at most as many bytes as remain free for the others.
const fn may_take(own: usize, taken: usize, bytes: usize) -> bool {
    let left = BYTES_MAX.saturating_sub(taken).saturating_sub(bytes);
    own + bytes <= left
}

impl Part {
    /// Shrinks the reservation to `bytes`.
    pub(super) fn keep(&mut self, bytes: usize) {
        let unused = self.bytes.saturating_sub(bytes);
        self.room.give_back(&self.user, unused);
        self.bytes -= unused;
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.room.give_back(&self.user, self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_leaves_room_for_others() {
        const MIB: usize = 1 << 20;
        let room = Arc::new(Room::default());
        let take = |user| std::iter::from_fn(|| Room::take(&room, user, MIB)).collect::<Vec<_>>();
        let mut first = take("a");
        assert_eq!(first.len(), 128, "half of it");
        let second = take("b");
        assert_eq!(second.len(), 64, "half of the rest");
        assert!(Room::take(&room, "a", 1).is_none());
        assert!(Room::take(&room, "c", 3 * MIB).is_some());
        for part in &mut first {
            part.keep(0);
        }
        assert!(
            Room::take(&room, "b", 3 * MIB).is_some(),
            "what was not needed is free again"
        );
        drop((first, second));
        assert!(room.lock().is_empty());
    }
}
