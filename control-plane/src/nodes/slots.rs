//! Shares the request slots of one agent connection or extension API among users. A user gets another slot only while
//! the number of free slots exceeds the number that the user holds. A single user can therefore take at most half.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::util::lock;

/// Maximum number of client sessions, log streams and proxied requests per connection. An agent accepts twice as many
/// requests, which leaves capacity for webhooks and the server's own requests.
pub(super) const CLIENTS_MAX: usize = 512;

/// The number of slots that each user holds. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestSlots(Arc<Mutex<BTreeMap<Arc<str>, usize>>>);

/// One request slot, released on drop.
#[derive(Debug)]
pub(crate) struct RequestSlot(RequestSlots, Arc<str>);

impl RequestSlots {
    /// Acquires a slot for `user`; `None` if the user's share is used up.
    pub(crate) fn take(&self, user: &str) -> Option<RequestSlot> {
        // The ServiceAccounts of a namespace count as one user, because anyone who can edit the namespace can create
        // more.
        let namespace =
            if user.starts_with("system:serviceaccount:") { user.rsplit_once(':') } else { None };
        let holder: Arc<str> = namespace.map_or(user, |(namespace, _)| namespace).into();
        let mut held = lock(&self.0);
        let free = CLIENTS_MAX - held.values().sum::<usize>();
        (held.get(&holder).copied().unwrap_or(0) < free).then(|| {
            *held.entry(Arc::clone(&holder)).or_default() += 1;
            RequestSlot(self.clone(), holder)
        })
    }
}

impl Drop for RequestSlot {
    fn drop(&mut self) {
        let mut held = lock(&self.0.0);
        if let Some(count @ 2..) = held.remove(&self.1) {
            held.insert(Arc::clone(&self.1), count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_gets_half_of_the_free_slots_and_a_namespaces_accounts_count_as_one_user() {
        let slots = RequestSlots::default();
        let all = |user| std::iter::from_fn(|| slots.take(user)).collect::<Vec<_>>();
        let held =
            ["ann", "system:serviceaccount:d:a", "system:serviceaccount:d:b", "bob"].map(all);
        assert_eq!(held.each_ref().map(Vec::len), [256, 128, 0, 64]);
        drop(held);
        assert!(lock(&slots.0).is_empty());
    }
}
