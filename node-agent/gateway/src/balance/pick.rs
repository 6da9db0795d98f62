//! Endpoint selection by "power of two choices": picks the less loaded of two random endpoints. Balances almost as well
//! as comparing all endpoints, in constant time.

use super::Tick;

/// The endpoint state that selection depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// Requests in flight.
    pub open: u32,
    /// When the endpoint was added.
    pub since: Tick,
    /// When the endpoint's ejection ends.
    pub ejected_until: Tick,
}

/// Minimum share of its normal traffic that an endpoint gets during slow start, in thousandths. Without requests it
/// would never warm up.
const SHARE_MIN_PERMILLE: u64 = 100;

/// Maximum number of random draws before falling back to any usable endpoint.
const DRAWS_MAX: u32 = 8;

/// Returns the index of one of `count` endpoints, or `None` if `count` is zero. `random` supplies random numbers.
/// `avoid` is the endpoint at which the request just failed.
pub fn choose(
    count: usize,
    load: impl Fn(usize) -> Load,
    (now, slow_start): (Tick, Tick),
    avoid: Option<usize>,
    mut random: impl FnMut() -> u32,
) -> Option<usize> {
    if count <= 1 {
        return (count == 1).then_some(0);
    }
    let mut best: Option<(usize, Load)> = None;
    // Two fallbacks: `last` is the last index drawn, and `fit` is the last one drawn that is neither ejected nor avoided.
    let (mut last, mut fit) = (0, None);
    for _ in 0..DRAWS_MAX {
        let index = draw(count, random());
        let found = load(index);
        last = index;
        if found.ejected_until > now || avoid == Some(index) {
            continue;
        }
        fit = Some(index);
        if !passes_slow_start(found.since, now, slow_start, random()) {
            continue;
        }
        match best {
            None => best = Some((index, found)),
            Some((same, _)) if same == index => {}
            Some((_, least)) if found.open < least.open => return Some(index),
            Some((before, _)) => return Some(before),
        }
    }
    let best = best.map(|(index, _)| index).or(fit);
    best.or_else(|| next_usable(count, last, &load, now, avoid)).or(Some(last))
}

/// Fallback when no random draw was usable: the next endpoint that is neither ejected nor avoided. The search starts at
/// the last draw, so that no position is favored.
fn next_usable(
    count: usize,
    last: usize,
    load: impl Fn(usize) -> Load,
    now: Tick,
    avoid: Option<usize>,
) -> Option<usize> {
    (last..count)
        .chain(0..last)
        .find(|index| avoid != Some(*index) && load(*index).ejected_until <= now)
}

/// The effective slow-start period: `longest`, capped at the age of the oldest endpoint. Slow start therefore has no
/// effect when all endpoints are new.
#[must_use]
pub fn slow_start(longest: Tick, now: Tick, oldest: Tick) -> Tick {
    longest.min(now.saturating_sub(oldest))
}

/// Maps a random number to a uniformly distributed index below `count`.
fn draw(count: usize, random: u32) -> usize {
    let count = u64::try_from(count).unwrap_or(u64::MAX);
    let index = (u64::from(random).wrapping_mul(count)) >> 32;
    usize::try_from(index).unwrap_or(0)
}

/// Whether a randomly drawn endpoint may be used despite slow start. During slow start, the probability grows linearly
/// with the endpoint's age.
fn passes_slow_start(since: Tick, now: Tick, slow_start: Tick, random: u32) -> bool {
    let age = now.saturating_sub(since);
    if age >= slow_start {
        return true;
    }
    let share = (age * 1000 / slow_start).max(SHARE_MIN_PERMILLE);
    (u64::from(random) * 1000) >> 32 < share
}
