//! Per-client rate limiter state: one size-limited table per limit, sharded to reduce lock contention between workers.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use skiff_door::Holder;

use crate::balance::limit::{self, Nanos};
use crate::route::Rate;

/// Number of shards in a table.
const PARTS: usize = 16;

/// Maximum clients per shard, so that a flood of addresses cannot exhaust memory: 65,536 in total, about 4 MB. A full
/// shard first drops clients whose bucket is full, and is cleared if that frees nothing.
const CLIENTS_MAX: usize = 4096;

/// The token buckets of all clients of one rate limit.
#[derive(Debug)]
pub(crate) struct Limiter {
    rate: Rate,
    hasher: RandomState,
    parts: [Mutex<HashMap<Holder, Nanos>>; PARTS],
}

impl Limiter {
    pub(crate) fn new(rate: Rate) -> Self {
        Self {
            rate,
            hasher: RandomState::new(),
            parts: Default::default(),
        }
    }

    /// Admits a client's request, or returns how long the client should wait.
    pub(crate) fn pass(&self, client: Holder, now: Nanos) -> Result<(), Duration> {
        let parts = u64::try_from(PARTS).unwrap_or(1);
        let index = usize::try_from(self.hasher.hash_one(client) % parts).unwrap_or(0);
        let Some(part) = self.parts.get(index) else {
            return Ok(());
        };
        let mut part = part.lock().unwrap_or_else(PoisonError::into_inner);
        let before = part.get(&client).copied().unwrap_or(0);
        let next = limit::pass(before, now, self.rate)?;
        if part.len() >= CLIENTS_MAX && !part.contains_key(&client) {
            part.retain(|_, full_at| !limit::is_full(*full_at, now));
            if part.len() >= CLIENTS_MAX {
                part.clear();
            }
        }
        part.insert(client, next);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_addresses_stays_within_bounds() {
        let rate = Rate {
            interval: Duration::from_secs(1),
            burst: 1,
        };
        let limiter = Limiter::new(rate);
        for number in 0..200_000_u32 {
            let client = Holder::of(number.to_be_bytes().into());
            limiter.pass(client, 1).unwrap();
        }
        let sizes = limiter.parts.iter().map(|part| part.lock().unwrap().len());
        assert!(sizes.max().unwrap() <= CLIENTS_MAX);
    }
}
