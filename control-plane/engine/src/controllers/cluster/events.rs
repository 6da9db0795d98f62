//! Deletes expired Events. The controller's keys are namespaces.

use std::time::Duration;

use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{Event, Parse as _};

use crate::controllers::{Controller, Reconciliation, all};
use crate::object::timestamp::is_future;
use crate::state::State;
use crate::state::command::Write;
use crate::state::stamp::Stamper;

/// How long an Event is kept after it was last seen, as in Kubernetes.
const EVENT_TTL: Duration = Duration::from_secs(3600);
/// The minimum interval between passes. An Event may outlive its expiry by this much.
const MIN_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of Events deleted by one command.
const BURST: usize = 1000;

/// The size limit for the Events of one namespace, in bytes. Beyond it, the oldest Events are deleted early.
const BYTES_MAX: usize = 64 << 20;

pub(crate) const CONTROLLER: Controller = Controller {
    name: "events",
    // No change wakes this controller, only timers: a new Event is never the next one to expire.
    wakes: |_, _| Vec::new(),
    resync: |state| all(state, Kind::Namespace),
    reconcile,
};

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let now = stamper.at();
    let mut result = Reconciliation::default();
    let mut next = now.after(EVENT_TTL);
    let crowded = overflow_cutoff(state.list(Kind::Event, Some(&key.name)), BYTES_MAX);
    for event in state.list(Kind::Event, Some(&key.name)) {
        if result.writes.len() == BURST {
            next = now;
            break;
        }
        let ends = expiry(event, now);
        if ends <= now || crowded.is_some_and(|until| event.meta().created <= until) {
            result.writes.push(Write::remove(event));
        } else {
            next = next.min(ends);
        }
    }
    let full = result.writes.len() == BURST;
    let next = next.max(now.after(MIN_INTERVAL));
    result.requeue(if full { now } else { next });
    result
}

/// The creation time up to which Events must be deleted so that the rest fit in `bytes_max` bytes. `None` if they all
/// fit.
fn overflow_cutoff<'a>(
    events: impl Iterator<Item = &'a Object>,
    bytes_max: usize,
) -> Option<Millis> {
    let mut sizes: Vec<(Millis, usize)> =
        events.map(|event| (event.meta().created, event.body().len())).collect();
    if sizes.iter().map(|(_, bytes)| bytes).sum::<usize>() <= bytes_max {
        return None;
    }
    sizes.sort_unstable();
    let mut sum = 0;
    let newest_first = sizes.into_iter().rev();
    let mut beyond = newest_first.skip_while(|(_, bytes)| {
        sum += bytes;
        sum <= bytes_max
    });
    beyond.next().map(|(created, _)| created)
}

/// When an Event expires. Checks the creation time first, to avoid parsing recent Events.
fn expiry(event: &Object, now: Millis) -> Millis {
    if is_future(event.meta().created, now) {
        return now;
    }
    let created = event.meta().created.after(EVENT_TTL);
    if created > now {
        return created;
    }
    let value = event.parse::<Event>();
    let series = value.series().last_observed_time_json();
    let last = [value.last_timestamp_json(), value.event_time_json(), series]
        .into_iter()
        .filter_map(|time| Millis::parse(time.as_str()?))
        .max();
    // Clients set these timestamps, so ignore one that is far in the future.
    let last = last.filter(|last| *last <= now.after(EVENT_TTL));
    last.map_or(created, |last| last.after(EVENT_TTL))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An Event with the given creation time and `lastTimestamp`, both in seconds.
    fn event(created: i64, last: i64) -> Object {
        let at = |seconds| Millis(seconds * 1000).to_string();
        let value = json!({"apiVersion": "v1", "kind": "Event",
            "metadata": {"name": format!("e{created}"), "namespace": "d", "creationTimestamp": at(created)},
            "lastTimestamp": at(last)});
        Object::from_value(value).expect("an Event")
    }

    #[test]
    fn an_event_is_kept_for_an_hour_after_it_was_last_seen() {
        let hour = 3600;
        // Columns: the Event's `lastTimestamp` and its expected expiry, in seconds. The current time is two hours.
        for (last, expected) in [(0, hour), (hour, 2 * hour), (99 * hour, hour)] {
            let ends = expiry(&event(0, last), Millis(2 * hour * 1000));
            assert_eq!(ends, Millis(expected * 1000), "{last}");
        }
    }

    #[test]
    fn the_oldest_events_are_deleted_over_the_limit() {
        let events: Vec<Object> = (0..10).map(|second| event(second, second)).collect();
        let bytes = events[0].body().len();
        let crowded = |bytes_max| overflow_cutoff(events.iter(), bytes_max);
        assert_eq!(crowded(10 * bytes), None);
        assert_eq!(crowded(4 * bytes), Some(Millis(5000)));
    }
}
