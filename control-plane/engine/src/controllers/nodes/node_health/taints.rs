//! Manages the taints that reflect a node's conditions or cordon. Never changes taints set by users.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{
    DISK_PRESSURE, Effect, Key, Kind, Millis, NOT_READY, NodeView, UNREACHABLE, UNSTEADY,
};
use skiff_objects::{AnyObject as _, Node, Taint};

use super::{Health, STRANDED_TIMEOUT, UNREADY_TIMEOUT, steadiness};
use crate::object::timestamp::is_future;
use crate::state::State;
use crate::state::draft::Draft;

const CORDONED: &str = "node.kubernetes.io/unschedulable";

/// The keys of the taints that this controller sets and removes.
const MANAGED: [&str; 5] = [NOT_READY, UNREACHABLE, UNSTEADY, CORDONED, DISK_PRESSURE];
/// The Node annotation that records when the node last recovered from being not ready or unreachable.
const HEALTHY_SINCE: &str = "skiff.io/well-since";

/// How long a recovered node must stay healthy before the replacements of its pods are deleted. The connection may be
/// flapping, and the original pods may need time to become ready again.
const SETTLED_AFTER: Duration = Duration::from_secs(20);

/// The requeue delay for a node that is back but still has its taints.
const RECHECK_DELAY: Duration = Duration::from_secs(1);

/// If the node has only just recovered, the time until which it is not yet considered stable.
pub(crate) fn unsettled_until(state: &State, node: &str, now: Millis) -> Option<Millis> {
    let node = state.get(&Key::cluster(Kind::Node, node))?;
    let taints = &node.node()?.taints;
    let mut keys = taints.iter().map(|taint| &*taint.key);
    if keys.any(|key| [NOT_READY, UNREACHABLE, UNSTEADY].contains(&key)) {
        return Some(now.after(RECHECK_DELAY));
    }
    let value = node.to_value();
    let since = value.metadata().annotations().get(HEALTHY_SINCE);
    let since = Millis::parse(since?)?;
    // Ignore a timestamp in the future: it was written by a wrong clock.
    let until = since.after(SETTLED_AFTER);
    (since <= now && now < until).then_some(until)
}

/// When the node got the taint with this key. The time comes from a leader's clock, because the agent's may be wrong.
pub(super) fn added(node: &Draft, key: &str) -> Option<Millis> {
    let taints = node.get::<Node>().spec().taints_json().as_array()?;
    let found = taints.iter().find(|taint| is(Taint::of(taint), key, Effect::NoSchedule))?;
    Taint::of(found).time_added()
}

/// Dates this controller's taints `now` if they are dated in the future, so that the timeouts that count from them end.
fn correct_times(node: &mut Draft, now: Millis) {
    let taints = node.value.pointer_mut("/spec/taints").and_then(Value::as_array_mut);
    for taint in taints.into_iter().flatten() {
        let taint = Taint::of_mut(taint);
        let added = taint.time_added();
        if is_managed(taint) && added.is_some_and(|added| is_future(added, now)) {
            taint.set_time_added(now);
        }
    }
}

fn is_managed(taint: &Taint) -> bool {
    MANAGED.iter().any(|key| taint.key() == *key)
}

/// Updates the node's taints to match its health and cordon. Returns since when it has been not ready; `None` if it is
/// ready or in its restart grace period.
pub(super) fn set(node: &mut Draft, health: Health, now: Millis) -> Option<Millis> {
    correct_times(node, now);
    let old = node.get::<Node>().spec().taints().to_vec();
    let has = |key: &str, effect| old.iter().any(|taint| is(taint, key, effect));
    let both = [Effect::NoSchedule, Effect::NoExecute];
    let since = match health {
        Health::Ready | Health::Restarting(_) => None,
        Health::Unready => Some(added(node, NOT_READY).unwrap_or(now)),
        Health::Unreachable | Health::Reconnected => Some(added(node, UNREACHABLE).unwrap_or(now)),
    };
    let (key, effects) = match health {
        Health::Ready => (UNREACHABLE, Vec::new()),
        Health::Unready if since.is_some_and(|since| now < since.after(UNREADY_TIMEOUT)) => {
            (NOT_READY, vec![Effect::NoSchedule])
        }
        Health::Unready => (NOT_READY, both.to_vec()),
        Health::Restarting(_) => (UNREACHABLE, vec![Effect::NoSchedule]),
        Health::Unreachable => (UNREACHABLE, both.to_vec()),
        Health::Reconnected => {
            let there = both.into_iter().filter(|effect| has(UNREACHABLE, *effect));
            (UNREACHABLE, there.collect())
        }
    };
    // An outage also ends when the node goes from unreachable to not ready, because an agent that has just started is
    // briefly not ready.
    let outage_ends = has(UNREACHABLE, Effect::NoExecute)
        && !matches!(health, Health::Unreachable | Health::Reconnected);
    let stranding_ends = health == Health::Ready
        && added(node, NOT_READY).is_some_and(|since| since.after(STRANDED_TIMEOUT) <= now);
    if outage_ends || stranding_ends {
        node.annotate(HEALTHY_SINCE, Some(&now.rfc3339()));
    }
    let mut wanted: Vec<(&str, Effect)> = effects.iter().map(|effect| (key, *effect)).collect();
    wanted.extend(cordon_and_disk_taints(node));
    // Only a preference, because some pods can run nowhere else.
    let unsteady = (UNSTEADY, Effect::PreferNoSchedule);
    if steadiness::record(node, health, has(unsteady.0, unsteady.1), now) {
        wanted.push(unsteady);
    }
    replace(node, &old, &wanted, now);
    since
}

/// Makes `wanted` the taints of this controller. Those that exist keep their time.
fn replace(node: &mut Draft, old: &[Taint], wanted: &[(&str, Effect)], now: Millis) {
    let has = |key: &str, effect| old.iter().any(|taint| is(taint, key, effect));
    let wants = |taint: &Taint| wanted.iter().any(|(key, effect)| is(taint, key, *effect));
    let kept = old.iter().filter(|taint| !is_managed(taint) || wants(taint)).cloned();
    let missing = wanted.iter().filter(|(key, effect)| !has(key, *effect));
    let added = missing.map(
        |(key, effect)| json!({"key": key, "effect": effect.word(), "timeAdded": now.rfc3339()}),
    );
    let new: Vec<Taint> = kept.chain(added.map(Taint)).collect();
    if new.is_empty() {
        if !old.is_empty() {
            node.edit::<Node>().spec_mut().remove_taints();
        }
    } else if new != old {
        node.edit::<Node>().spec_mut().set_taints(new);
    }
}

/// Whether a ready or unreachable node has exactly the taints that [`set`] would give it.
pub(super) fn are_set(node: &NodeView, is_unreachable: bool, now: Millis) -> bool {
    let all = [
        (UNSTEADY, Effect::PreferNoSchedule, is_unreachable && node.is_unsteady()),
        (UNREACHABLE, Effect::NoSchedule, is_unreachable),
        (UNREACHABLE, Effect::NoExecute, is_unreachable),
        (CORDONED, Effect::NoSchedule, node.unschedulable),
        (DISK_PRESSURE, Effect::NoSchedule, node.disk_pressure),
    ];
    let wanted = || all.iter().filter(|(.., holds)| *holds);
    let ours = || node.taints.iter().filter(|taint| MANAGED.contains(&&*taint.key));
    wanted().count() == ours().count()
        && !ours().filter_map(|taint| taint.added).any(|added| is_future(added, now))
        && wanted().all(|(key, effect, _)| {
            ours().any(|taint| *taint.key == **key && taint.effect == *effect)
        })
}

/// The taints for a cordon and for disk pressure, where they apply.
fn cordon_and_disk_taints(node: &Draft) -> impl Iterator<Item = (&'static str, Effect)> {
    let has_pressure = node.value.is("DiskPressure");
    let known =
        [(CORDONED, node.get::<Node>().spec().unschedulable()), (DISK_PRESSURE, has_pressure)];
    known.into_iter().filter(|(_, holds)| *holds).map(|(key, _)| (key, Effect::NoSchedule))
}

fn is(taint: &Taint, key: &str, effect: Effect) -> bool {
    taint.key() == key && taint.effect() == effect.word()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::world::World;

    #[test]
    fn a_node_must_settle_after_being_unreachable_but_not_after_a_restart() {
        use Health::{Ready, Reconnected, Restarting, Unreachable, Unready};
        let away = Restarting(Millis(i64::MAX));
        let cases: [(&[Health], bool); 6] = [
            (&[Unreachable, Ready], true),
            (&[Unreachable, Reconnected, Ready], true),
            (&[Unreachable, Reconnected, Unready, Ready], true),
            (&[Unreachable, away, Ready], true),
            (&[Unready, Ready], false),
            (&[away, Unready, Ready], false),
        ];
        for (course, has_to_settle) in cases {
            let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}});
            let mut node = Draft::of(&World::new(1).put(node));
            for health in course {
                set(&mut node, *health, Millis(1_000_000));
            }
            let since = &node.value["metadata"]["annotations"][HEALTHY_SINCE];
            assert_eq!(since.is_string(), has_to_settle, "{course:?}");
        }
    }
}
