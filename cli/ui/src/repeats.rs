//! Recognises a request that arrives twice. The page repeats a request that got no response, and cannot know whether
//! it had arrived.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use http::HeaderMap;

/// The header that is equal in all attempts of one request.
const KEY: &str = "idempotency-key";
/// How many requests are remembered. The attempts of one follow each other within seconds.
const KEPT_MAX: usize = 4096;

/// The keys of the latest requests, the newest first.
#[derive(Default)]
pub(crate) struct Repeats(Mutex<VecDeque<Vec<u8>>>);

impl Repeats {
    /// Records a request, and returns whether it is new. One without a key always is.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> bool {
        let Some(key) = headers.get(KEY) else {
            return true;
        };
        let key = key.as_bytes().to_vec();
        let mut keys = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if keys.contains(&key) {
            return false;
        }
        keys.push_front(key);
        keys.truncate(KEPT_MAX);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_admitted_once_until_it_is_forgotten() {
        let repeats = Repeats::default();
        let admit = |key: usize| {
            let mut headers = HeaderMap::new();
            headers.insert(KEY, key.into());
            repeats.admit(&headers)
        };
        assert!((0..KEPT_MAX).all(admit));
        assert!(!admit(0));
        assert!(admit(KEPT_MAX));
        assert!(admit(0));
    }

    #[test]
    fn requests_without_a_key_are_all_admitted() {
        let repeats = Repeats::default();
        assert!((0..2).all(|_| repeats.admit(&HeaderMap::new())));
    }
}
