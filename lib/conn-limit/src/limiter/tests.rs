use std::time::Duration;

use futures_util::FutureExt as _;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn holder(last: u8) -> ClientKey {
    ClientKey::of([10, 0, 0, last].into())
}

fn door(strangers: usize, known: usize) -> ConnectionLimiter {
    ConnectionLimiter::new(Limits {
        unauthenticated: strangers,
        authenticated: known,
    })
}

fn gone(places: &[ConnectionSlot]) -> Vec<usize> {
    let places = places.iter().enumerate();
    let gone = places.filter(|(_, place)| place.evicted().now_or_never().is_some());
    gone.map(|(index, _)| index).collect()
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_gets_the_place_of_the_longest_silent_connection() {
    let door = door(3, 3);
    let mut places = Vec::new();
    for _ in 0..3 {
        places.push(door.register(holder(1)));
        tokio::time::advance(SECOND).await;
    }
    assert_eq!(gone(&places), []);
    let request = places[0].begin();
    places.push(door.register(holder(2)));
    assert_eq!(gone(&places), [1], "the first one has a request under way");
    drop(request);
    tokio::time::advance(SECOND).await;
    places[2].touch();
    places.push(door.register(holder(1)));
    assert_eq!(gone(&places), [0, 1], "the third one said something later");
    assert_eq!(door.connections(), 5, "until they are closed");
    drop(places);
    assert_eq!(door.connections(), 0);
}

#[tokio::test(start_paused = true)]
async fn strangers_cannot_crowd_out_a_known_client() {
    let door = door(2, 2);
    let known = [door.register(holder(1))];
    known[0].mark_authenticated();
    let strangers: Vec<_> = (0..50).map(|_| door.register(holder(1))).collect();
    assert_eq!(gone(&known), []);
    assert_eq!(gone(&strangers).len(), 48);
    for stranger in &strangers[48..] {
        stranger.mark_authenticated();
    }
    assert_eq!(gone(&known), [0], "another known client takes its place");
    strangers[0].mark_authenticated();
    assert_eq!(
        gone(&strangers).len(),
        48,
        "one that has to go stays a stranger"
    );
}

#[tokio::test(start_paused = true)]
async fn silent_clients_are_sent_away_and_busy_ones_stay() {
    let door = door(10, 10);
    let patience = IdleTimeouts {
        first: 10 * SECOND,
        unauthenticated: 60 * SECOND,
        authenticated: 180 * SECOND,
    };
    let places: Vec<_> = (0..5).map(|_| door.register(holder(1))).collect();
    let [silent, served, busy, known, late] = [0, 1, 2, 3, 4];
    drop(places[served].begin());
    let _watch = places[busy].begin();
    places[known].mark_authenticated();
    let steps = [
        (9, vec![]),
        (11, vec![silent, late]),
        (59, vec![silent, late]),
        (61, vec![silent, served, late]),
        (179, vec![silent, served, late]),
        (181, vec![silent, served, known, late]),
        (9999, vec![silent, served, known, late]),
    ];
    let begun = Instant::now();
    let mut sweep = Box::pin(door.evict_idle(patience));
    for (second, expected) in steps {
        let until = begun + second * SECOND;
        assert!(tokio::time::timeout_at(until, &mut sweep).await.is_err());
        assert_eq!(gone(&places), expected, "after {second} seconds");
    }
}

#[tokio::test(start_paused = true)]
async fn newcomers_wait_while_too_many_are_leaving() {
    let door = door(1, 1);
    let mut places: Vec<_> = (0..=CLOSING_MAX)
        .map(|_| door.register(holder(1)))
        .collect();
    assert!(door.wait_for_capacity().now_or_never().is_some());
    places.push(door.register(holder(1)));
    let mut waiting = Box::pin(door.wait_for_capacity());
    assert!(waiting.as_mut().now_or_never().is_none());
    places.remove(0);
    waiting.await;
}
