//! The arithmetic of rolling updates and proportional scaling.
//!
//! Works only on replica counts, never on objects. Each change of a count is recorded as a step, which becomes an
//! Event.

use std::cmp::Reverse;

use skiff_api::Millis;

use super::limits::RolloutLimits;

/// The replica counts of one ReplicaSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SetSize {
    /// The ReplicaSet's name, used as the final tie-breaker.
    pub(super) name: String,
    /// The ReplicaSet's creation time.
    pub(super) created: Millis,
    /// `spec.replicas`.
    pub(super) replicas: i64,
    /// `status.availableReplicas`, which may be stale and date from before a scale-down.
    pub(super) available: i64,
    /// How many of the ReplicaSet's pods, including terminating ones, may be writing a single-writer volume that the
    /// new template also uses.
    pub(super) writers: i64,
    /// The Deployment's `replicas` when the ReplicaSet was last scaled, if recorded.
    pub(super) desired: Option<i64>,
    /// The Deployment's `replicas` plus `maxSurge` when the ReplicaSet was last scaled, if recorded.
    pub(super) max_total: Option<i64>,
    /// The changes to `replicas` in this pass, as `(from, to)`.
    pub(super) steps: Vec<(i64, i64)>,
}

impl SetSize {
    /// Sets the ReplicaSet's replica count, and records the Deployment's current `replicas` and maximum pod count with
    /// it.
    pub(super) fn scale(&mut self, replicas: i64, bounds: &RolloutLimits) {
        let replicas = replicas.max(0);
        if replicas != self.replicas {
            self.steps.push((self.replicas, replicas));
            self.replicas = replicas;
        }
        self.desired = Some(bounds.replicas);
        self.max_total = Some(bounds.max_total());
    }

    /// The number of available pods that will remain at the current replica count.
    fn available(&self) -> i64 {
        self.available.min(self.replicas)
    }

    /// Whether this ReplicaSet alone has all of the Deployment's desired pods available.
    fn is_saturated(&self, bounds: &RolloutLimits) -> bool {
        self.replicas == bounds.replicas
            && self.desired == Some(bounds.replicas)
            && self.available == bounds.replicas
    }
}

fn total(new: &SetSize, old: &[&mut SetSize]) -> i64 {
    new.replicas + old.iter().map(|size| size.replicas).sum::<i64>()
}

/// The largest size to which the new ReplicaSet can be scaled now without exceeding `maxSurge`.
pub(super) fn max_new_size(bounds: &RolloutLimits, new: &SetSize, old: &[&mut SetSize]) -> i64 {
    let taken: i64 = old.iter().map(|size| size.replicas.max(size.writers)).sum();
    let headroom = bounds.max_total() - new.replicas - taken;
    if headroom <= 0 {
        return new.replicas;
    }
    new.replicas + headroom.min(bounds.replicas - new.replicas)
}

/// Moves replicas from the old ReplicaSets to the new one, as far as `maxSurge` and `maxUnavailable` allow.
pub(super) fn roll(bounds: &RolloutLimits, new: &mut SetSize, old: &mut [&mut SetSize]) {
    old.sort_by(|a, b| (a.created, &a.name).cmp(&(b.created, &b.name)));
    // Each scale-down may allow another scale-up, so repeat until nothing changes.
    loop {
        let before = (new.replicas, total(new, old));
        let wanted = if new.replicas > bounds.replicas {
            bounds.replicas
        } else {
            max_new_size(bounds, new, old)
        };
        if wanted != new.replicas {
            new.scale(wanted, bounds);
        }
        shrink(bounds, new, old);
        if before == (new.replicas, total(new, old)) {
            return;
        }
    }
}

/// Scales down the old ReplicaSets as far as `maxUnavailable` allows, removing unhealthy replicas first.
fn shrink(bounds: &RolloutLimits, new: &SetSize, old: &mut [&mut SetSize]) {
    let unavailable_new = new.replicas - new.available();
    let spare = total(new, old) - bounds.min_available() - unavailable_new;
    if spare <= 0 {
        return;
    }
    let mut left = spare;
    for size in old.iter_mut() {
        let unhealthy = size.replicas - size.available();
        left -= scale_down_by(size, unhealthy.min(left), bounds);
    }
    let available = new.available() + old.iter().map(|size| size.available()).sum::<i64>();
    let mut left = available - bounds.min_available();
    for size in old.iter_mut() {
        left -= scale_down_by(size, size.replicas.min(left), bounds);
    }
}

fn scale_down_by(size: &mut SetSize, count: i64, bounds: &RolloutLimits) -> i64 {
    if count <= 0 {
        return 0;
    }
    size.scale(size.replicas - count, bounds);
    count
}

/// Whether the Deployment's `replicas` has changed since its ReplicaSets were last scaled.
pub(super) fn is_rescaled<'a>(
    bounds: &RolloutLimits,
    sets: impl IntoIterator<Item = &'a SetSize>,
) -> bool {
    let mut active = sets.into_iter().filter(|size| size.replicas > 0);
    active.any(|size| size.desired.is_some_and(|desired| desired != bounds.replicas))
}

/// Applies a change of the Deployment's `replicas` to its ReplicaSets. During a rolling update they are scaled
/// proportionally.
pub(super) fn rescale(
    bounds: &RolloutLimits,
    new: Option<&mut SetSize>,
    old: Vec<&mut SetSize>,
    rolling: bool,
) {
    let saturated = new.as_ref().is_some_and(|new| new.is_saturated(bounds));
    let fresh = new.as_ref().map(|new| new.name.clone());
    let mut all: Vec<&mut SetSize> = old.into_iter().chain(new).collect();
    if let Some(only) = only_active(&mut all, fresh.as_deref()) {
        only.scale(bounds.replicas, bounds);
        return;
    }
    all.retain(|size| size.replicas > 0);
    if saturated {
        all.retain(|size| Some(&size.name) != fresh.as_ref());
        for size in all {
            size.scale(0, bounds);
        }
    } else if rolling {
        scale_proportionally(bounds, all);
    }
}

/// The only ReplicaSet with replicas, or the newest one if none has any.
fn only_active<'a>(all: &'a mut [&mut SetSize], fresh: Option<&str>) -> Option<&'a mut SetSize> {
    let active = all.iter().filter(|size| size.replicas > 0).count();
    let chosen = match active {
        0 => all.iter_mut().max_by_key(|size| {
            let is_new = fresh == Some(&size.name);
            (is_new, size.created, Reverse(size.name.clone()))
        }),
        1 => all.iter_mut().find(|size| size.replicas > 0),
        _ => None,
    };
    chosen.map(|size| &mut **size)
}

/// Scales the ReplicaSets in proportion to their sizes. The largest one absorbs the rounding remainder.
fn scale_proportionally(bounds: &RolloutLimits, mut active: Vec<&mut SetSize>) {
    let allowed = if bounds.replicas > 0 { bounds.max_total() } else { 0 };
    let to_add = allowed - active.iter().map(|size| size.replicas).sum::<i64>();
    if to_add >= 0 {
        active.sort_by_key(|size| {
            let newest_first = Reverse(size.created);
            (Reverse(size.replicas), newest_first, size.name.clone())
        });
    } else {
        active.sort_by_key(|size| (Reverse(size.replicas), size.created, size.name.clone()));
    }
    let mut added = 0;
    let mut sizes = Vec::with_capacity(active.len());
    for size in &active {
        let share = proportion(bounds, size, allowed);
        let rest = to_add - added;
        let share = match rest.signum() {
            1 => share.min(rest),
            -1 => share.max(rest),
            _ => 0,
        };
        added += share;
        sizes.push(size.replicas + share);
    }
    if let Some(largest) = sizes.first_mut() {
        *largest += to_add - added;
    }
    for (size, replicas) in active.into_iter().zip(sizes) {
        size.scale(replicas, bounds);
    }
}

/// The change in replicas that preserves a ReplicaSet's share of the total, rounded half away from zero.
fn proportion(bounds: &RolloutLimits, size: &SetSize, allowed: i64) -> i64 {
    if bounds.replicas == 0 {
        return -size.replicas;
    }
    let whole = size.max_total.filter(|max_total| *max_total > 0).unwrap_or(allowed.max(1));
    (2 * size.replicas * bounds.max_total() + whole) / (2 * whole) - size.replicas
}

#[cfg(test)]
mod tests;
