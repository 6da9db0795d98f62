use std::time::Duration;

use futures_util::FutureExt as _;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn client_key(last: u8) -> ClientKey {
    ClientKey::of([10, 0, 0, last].into())
}

fn limiter(strangers: usize, known: usize) -> ConnectionLimiter {
    ConnectionLimiter::new(Limits { unauthenticated: strangers, authenticated: known })
}

fn evicted(slots: &[ConnectionSlot]) -> Vec<usize> {
    let slots = slots.iter().enumerate();
    let evicted = slots.filter(|(_, slot)| slot.evicted().now_or_never().is_some());
    evicted.map(|(index, _)| index).collect()
}

#[tokio::test(start_paused = true)]
async fn a_new_connection_evicts_the_longest_idle_one() {
    let limiter = limiter(3, 3);
    let mut slots = Vec::new();
    for _ in 0..3 {
        slots.push(limiter.register(client_key(1)));
        tokio::time::advance(SECOND).await;
    }
    assert_eq!(evicted(&slots), []);
    let request = slots[0].begin();
    slots.push(limiter.register(client_key(2)));
    assert_eq!(evicted(&slots), [1], "the first one has a request under way");
    drop(request);
    tokio::time::advance(SECOND).await;
    slots[2].touch();
    slots.push(limiter.register(client_key(1)));
    assert_eq!(evicted(&slots), [0, 1], "the third one said something later");
    assert_eq!(limiter.connections(), 5, "until they are closed");
    drop(slots);
    assert_eq!(limiter.connections(), 0);
}

#[tokio::test(start_paused = true)]
async fn anonymous_clients_cannot_evict_an_authenticated_one() {
    let limiter = limiter(2, 2);
    let known = [limiter.register(client_key(1))];
    known[0].mark_authenticated();
    let strangers: Vec<_> = (0..50).map(|_| limiter.register(client_key(1))).collect();
    assert_eq!(evicted(&known), []);
    assert_eq!(evicted(&strangers).len(), 48);
    for stranger in &strangers[48..] {
        stranger.mark_authenticated();
    }
    assert_eq!(evicted(&known), [0], "another known client takes its place");
    strangers[0].mark_authenticated();
    assert_eq!(evicted(&strangers).len(), 48, "one that has to go stays a stranger");
}

#[tokio::test(start_paused = true)]
async fn idle_connections_are_evicted_and_busy_ones_stay() {
    let limiter = limiter(10, 10);
    let timeouts = IdleTimeouts {
        first: 10 * SECOND,
        unauthenticated: 60 * SECOND,
        authenticated: 180 * SECOND,
    };
    let slots: Vec<_> = (0..5).map(|_| limiter.register(client_key(1))).collect();
    let [idle, served, busy, known, late] = [0, 1, 2, 3, 4];
    drop(slots[served].begin());
    let _watch = slots[busy].begin();
    slots[known].mark_authenticated();
    let steps = [
        (9, vec![]),
        (11, vec![idle, late]),
        (59, vec![idle, late]),
        (61, vec![idle, served, late]),
        (179, vec![idle, served, late]),
        (181, vec![idle, served, known, late]),
        (9999, vec![idle, served, known, late]),
    ];
    let begun = Instant::now();
    let mut sweep = Box::pin(limiter.evict_idle(timeouts));
    for (second, expected) in steps {
        let until = begun + second * SECOND;
        assert!(tokio::time::timeout_at(until, &mut sweep).await.is_err());
        assert_eq!(evicted(&slots), expected, "after {second} seconds");
    }
}

#[tokio::test(start_paused = true)]
async fn new_connections_wait_while_too_many_are_closing() {
    let limiter = limiter(1, 1);
    let mut slots: Vec<_> = (0..=CLOSING_MAX).map(|_| limiter.register(client_key(1))).collect();
    assert!(limiter.wait_for_capacity().now_or_never().is_some());
    slots.push(limiter.register(client_key(1)));
    let mut waiting = Box::pin(limiter.wait_for_capacity());
    assert!(waiting.as_mut().now_or_never().is_none());
    slots.remove(0);
    waiting.await;
}
