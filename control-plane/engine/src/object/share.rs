//! Resolves fields that hold a pod count or a percentage, such as `maxUnavailable`.

use serde_json::Value;

/// How a fractional pod count is rounded.
#[derive(Clone, Copy)]
pub(crate) enum Round {
    Up,
    Down,
}

/// Converts an integer-or-percentage value to a pod count. A percentage is relative to the total `whole`. A missing
/// value counts as 25%.
pub(crate) fn scaled(amount: &Value, whole: i64, round: Round) -> i64 {
    if let Some(count) = amount.as_i64() {
        return count.max(0);
    }
    let percent = amount.as_str().and_then(|text| text.strip_suffix('%')?.parse().ok());
    let product = whole.max(0).saturating_mul(percent.unwrap_or(25).max(0));
    match round {
        Round::Up => product.saturating_add(99) / 100,
        Round::Down => product / 100,
    }
}
