//! A private copy of the state that takes writes. Nothing that is written to it reaches the cluster.

use std::collections::BTreeSet;

use skiff_api::{Key, Kind, Millis, Object};

use super::State;
use super::apply::{Change, Outcome};
use super::command::{Command, Write};

/// A snapshot, and what a series of writes makes of it.
#[derive(Clone, Debug)]
pub struct Fork {
    /// The snapshot.
    pub base: State,
    /// The snapshot with the writes.
    pub state: State,
    /// The size of all writes, which the fork keeps in memory.
    pub written_bytes: usize,
    /// What the writes have changed, in order.
    pub changes: Vec<Change>,
}

impl Fork {
    /// Starts without writes.
    #[must_use]
    pub fn new(base: State) -> Self {
        Self { state: base.clone(), base, written_bytes: 0, changes: Vec::new() }
    }

    /// Applies writes, as the store would.
    pub fn apply(&mut self, writes: Vec<Write>) -> Vec<Outcome> {
        self.written_bytes += writes.iter().map(Write::size).sum::<usize>();
        let applied = self.state.apply(&Command { term: 0, at: Millis(0), writes });
        self.changes.extend(applied.changes);
        applied.outcomes
    }

    /// Each written object as it was and as it is, in the order of the first writes.
    pub fn differences(&self) -> impl Iterator<Item = (&Key, Option<&Object>, Option<&Object>)> {
        let mut seen = BTreeSet::new();
        let keys = self.changes.iter().map(Change::key).filter(move |key| seen.insert(*key));
        keys.map(|key| (key, self.base.get(key), self.state.get(key)))
    }

    /// All writes as one atomic write. It conflicts if a written object, or the namespace of a new one, has changed.
    #[must_use]
    pub fn as_write(&self) -> Option<Write> {
        let created = self.differences().filter(|(_, was, _)| was.is_none());
        let namespaces: BTreeSet<_> =
            created.map(|(key, ..)| Key::cluster(Kind::Namespace, &key.namespace)).collect();
        let guards = namespaces.iter().filter_map(|key| self.base.get(key)).map(Write::unchanged);
        let writes = self.differences().filter_map(|(_, was, now)| match (was, now) {
            (Some(was), Some(now)) => Some(Write::replace(was, now.clone())),
            (Some(was), None) => Some(Write::remove(was)),
            (None, now) => now.cloned().map(Write::create),
        });
        guards.chain(writes).reduce(Write::and)
    }

    /// Whether another Service in `latest` has an address or a node port that this fork has allocated.
    #[must_use]
    pub fn collides_with(&self, latest: &State) -> bool {
        let mut services = self.differences().filter_map(|(.., now)| now?.service());
        services.any(|own| {
            let newer = latest
                .list(Kind::Service, None)
                .filter(|other| other.revision() > self.base.revision());
            newer.filter_map(Object::service).any(|other| {
                own.cluster_ips.iter().any(|ip| other.cluster_ips.contains(ip))
                    || own.node_ports.iter().any(|port| other.node_ports.contains(port))
            })
        })
    }
}
