//! Per-client rate limiter state: one size-limited table per limit, sharded to reduce lock contention between workers.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Mutex;
use std::time::Duration;

use skiff_conn_limit::ClientKey;

use crate::balance::Rate;
use crate::balance::limit::{self, Nanos};
use crate::locks::lock;

/// Number of shards in a table.
const SHARDS: usize = 16;

/// Maximum clients per shard, so that a flood of addresses cannot exhaust memory: 65,536 in total, about 4 MB. A shard
/// at this limit first drops the clients whose token bucket has refilled completely. If there are none, the shard is
/// cleared.
const CLIENTS_MAX: usize = 4096;

/// The token buckets of all clients of one rate limit.
#[derive(Debug)]
pub(crate) struct Limiter {
    rate: Rate,
    hasher: RandomState,
    shards: [Mutex<HashMap<ClientKey, Nanos>>; SHARDS],
}

impl Limiter {
    pub(crate) fn new(rate: Rate) -> Self {
        Self { rate, hasher: RandomState::new(), shards: Default::default() }
    }

    /// Admits a client's request, or returns how long the client should wait.
    pub(crate) fn pass(&self, client: ClientKey, now: Nanos) -> Result<(), Duration> {
        let shards = u64::try_from(SHARDS).unwrap_or(1);
        let index = usize::try_from(self.hasher.hash_one(client) % shards).unwrap_or(0);
        let Some(shard) = self.shards.get(index) else {
            return Ok(());
        };
        let mut shard = lock(shard);
        let before = shard.get(&client).copied().unwrap_or(0);
        let next = limit::pass(before, now, self.rate)?;
        if shard.len() >= CLIENTS_MAX && !shard.contains_key(&client) {
            shard.retain(|_, full_at| !limit::is_full(*full_at, now));
            if shard.len() >= CLIENTS_MAX {
                shard.clear();
            }
        }
        shard.insert(client, next);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_addresses_stays_within_bounds() {
        let rate = Rate { interval: Duration::from_secs(1), burst: 1 };
        let limiter = Limiter::new(rate);
        for number in 0..200_000_u32 {
            let client = ClientKey::of(number.to_be_bytes().into());
            limiter.pass(client, 1).unwrap();
        }
        let sizes = limiter.shards.iter().map(|shard| shard.lock().unwrap().len());
        assert!(sizes.max().unwrap() <= CLIENTS_MAX);
    }
}
