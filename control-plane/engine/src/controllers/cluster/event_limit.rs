//! Limits the number of Events in the whole cluster. A pod's start causes four, which together take more memory than
//! the pod. Only the namespaces with the most Events lose any, and warnings go last.

use skiff_api::{Key, Kind, Object};
use skiff_objects::{Event, Parse as _};

use crate::Write;
use crate::controllers::{Controller, Reconciliation};
use crate::state::State;

/// About 30 MB of memory.
const EVENTS_MAX: usize = 20_000;
/// The Events are counted once in this many revisions.
const CHECK_EVERY: u64 = 4096;
/// The most Events that one pass deletes: more than can be created between two checks.
const BURST: usize = 8192;

pub(crate) const CONTROLLER: Controller = Controller {
    name: "event_limit",
    wakes: |_, change| {
        (change.revision.0 % CHECK_EVERY == 0).then(Key::least).into_iter().collect::<Vec<_>>()
    },
    resync: |_| vec![Key::least()],
    reconcile: |state, _, stamper| {
        let writes: Vec<_> =
            surplus(state, EVENTS_MAX).into_iter().take(BURST).map(Write::remove).collect();
        Reconciliation { requeue_at: (writes.len() == BURST).then(|| stamper.at()), writes }
    },
};

/// The Events to delete so that `most` remain. Each namespace has an equal share, and passes on what it does not use.
fn surplus(state: &State, most: usize) -> Vec<&Object> {
    let mut events: Vec<_> = state.list(Kind::Event, None).collect();
    if events.len() <= most {
        return Vec::new();
    }
    let mut namespaces: Vec<_> =
        events.chunk_by_mut(|a, b| a.key().namespace == b.key().namespace).collect();
    namespaces.sort_by_key(|events| events.len());
    let (count, mut left, mut surplus) = (namespaces.len(), most, Vec::new());
    for (done, events) in namespaces.into_iter().enumerate() {
        let kept = events.len().min(left / (count - done));
        left -= kept;
        if kept < events.len() {
            events.sort_by_cached_key(|event| {
                let is_warning = event
                    .parse_if::<Event>("Warning")
                    .is_some_and(|event| event.type_() == "Warning");
                (is_warning, event.revision())
            });
            surplus.extend(events.iter().take(events.len() - kept));
        }
    }
    surplus
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_api::Revision;

    use super::*;

    #[test]
    fn the_busiest_namespace_loses_its_oldest_normal_events() {
        let oldest_first = [
            ("quiet", "q", "Normal"),
            ("busy", "w", "Warning"),
            ("busy", "c", "Normal"),
            ("busy", "b", "Normal"),
            ("busy", "a", "Normal"),
        ];
        let events = oldest_first.iter().zip(1..).map(|((namespace, name, severity), revision)| {
            let event = json!({"apiVersion": "v1", "kind": "Event", "type": severity,
                "metadata": {"namespace": namespace, "name": name}});
            Object::from_value(event).unwrap().with_revision(Revision(revision))
        });
        let state = State::restore(Revision(5), events);
        for (most, expected) in [(5, ""), (4, "c"), (2, "cba")] {
            let names = surplus(&state, most).into_iter().map(|event| &*event.key().name);
            assert_eq!(names.collect::<String>(), expected, "{most}");
        }
    }
}
