//! Caches upstream DNS responses for their TTL. Pure: the time is passed in.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{DNSClass, RData, Record, RecordType};

use super::answer::Answer;

/// Maximum cached responses. At a few hundred bytes each, they need a few megabytes at most.
const ENTRIES_MAX: usize = 4096;

/// Responses with more records than this are not cached.
const RECORDS_MAX: usize = 64;

/// Maximum cache time in seconds, regardless of the TTL.
const TTL_MAX: u32 = 3600;

/// Maximum cache time of a negative response, in seconds.
const NEGATIVE_MAX: u32 = 60;

/// The cache key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Question {
    name: String,
    kind: RecordType,
    class: DNSClass,
    dnssec: bool,
    unchecked: bool,
}

impl Question {
    pub(super) fn new(query: &Query, dnssec: bool, unchecked: bool) -> Self {
        Self {
            name: query.name().to_lowercase().to_ascii(),
            kind: query.query_type(),
            class: query.query_class(),
            dnssec,
            unchecked,
        }
    }
}

struct CacheEntry {
    answer: Answer,
    since: Instant,
    until: Instant,
}

/// Cached responses by query.
#[derive(Default)]
pub(super) struct Cache {
    kept: HashMap<Question, CacheEntry>,
}

impl Cache {
    /// The cached response, with its TTLs reduced by its age.
    pub(super) fn get(&self, question: &Question, now: Instant) -> Option<Answer> {
        let kept = self.kept.get(question).filter(|kept| now < kept.until)?;
        let age = now.saturating_duration_since(kept.since).as_secs();
        let age = u32::try_from(age).unwrap_or(u32::MAX);
        let mut answer = kept.answer.clone();
        for record in records_mut(&mut answer) {
            record.ttl = record.ttl.saturating_sub(age);
        }
        Some(answer)
    }

    /// Caches a response if it is cacheable.
    pub(super) fn put(&mut self, question: Question, answer: &Answer, now: Instant) {
        let count = answer.answers.len() + answer.authorities.len() + answer.additionals.len();
        let seconds = lifetime(answer).unwrap_or(0);
        // Do not cache a truncated response: the next query may get the complete one.
        if seconds == 0 || count > RECORDS_MAX || answer.truncated {
            return;
        }
        if self.kept.len() >= ENTRIES_MAX {
            self.evict(now);
        }
        let until = now + Duration::from_secs(seconds.into());
        let entry = CacheEntry { answer: answer.clone(), since: now, until };
        self.kept.insert(question, entry);
    }

    /// Evicts expired entries. If the cache is still over half full, also evicts half of the rest, so that eviction
    /// does not run on every insert.
    fn evict(&mut self, now: Instant) {
        self.kept.retain(|_, kept| now < kept.until);
        let mut keep = false;
        if self.kept.len() > ENTRIES_MAX / 2 {
            self.kept.retain(|_, _| {
                keep = !keep;
                keep
            });
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.kept.len()
    }
}

fn records_mut(answer: &mut Answer) -> impl Iterator<Item = &mut Record> {
    let more = answer.authorities.iter_mut().chain(&mut answer.additionals);
    answer.answers.iter_mut().chain(more)
}

/// How long a response may be cached, in seconds. `None` if it is an error or has no TTL.
fn lifetime(answer: &Answer) -> Option<u32> {
    let shortest = answer.answers.iter().map(|record| record.ttl).min();
    let of_soa = answer.authorities.iter().find_map(|record| {
        let RData::SOA(soa) = &record.data else {
            return None;
        };
        Some(record.ttl.min(soa.minimum).min(NEGATIVE_MAX))
    });
    if answer.code == ResponseCode::NXDomain {
        return Some(of_soa?.min(shortest.unwrap_or(u32::MAX)));
    }
    if answer.code != ResponseCode::NoError {
        return None;
    }
    // With an SOA the response is negative, and any answer records are only the CNAME chain that led to it.
    match (shortest, of_soa) {
        (Some(ttl), None) => Some(ttl.min(TTL_MAX)),
        (Some(ttl), Some(no)) => Some(ttl.min(no)),
        (None, no) => no,
    }
}
