//! Until when each fenced pod may run. Pure: times are arguments, on the node's monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::fence::{Grant, LEASE};

/// A container starts only with so much of its lease left.
const START_WITHIN: Duration = Duration::from_secs(3);

/// The ends of the leases that this agent was granted, by the pods' uids.
#[derive(Clone, Debug, Default)]
pub struct Leases(BTreeMap<String, Duration>);

impl Leases {
    /// Takes the leader's answer to a heartbeat. An answer that comes late shortens nothing.
    pub fn renew(&mut self, grant: &Grant, now: Duration) {
        // A time that has not come is from before the machine's last start.
        for uid in grant.pods.iter().filter(|_| grant.sent <= now) {
            let end = self.0.entry(uid.as_str().to_owned()).or_default();
            *end = (grant.sent + LEASE).max(*end);
        }
    }

    /// Lengthens the leases that still hold, after the servers have taken the agent's farewell.
    pub fn extend(&mut self, by: Duration, now: Duration) {
        self.0
            .values_mut()
            .filter(|end| **end > now)
            .for_each(|end| *end += by);
    }

    /// When a pod's lease ends, if this agent was granted one.
    #[must_use]
    pub fn end(&self, uid: &str) -> Option<Duration> {
        self.0.get(uid).copied()
    }

    /// Whether a container of a pod may start.
    #[must_use]
    pub fn admits(&self, uid: &str, now: Duration) -> bool {
        self.end(uid) > Some(now + START_WITHIN)
    }

    /// Forgets the leases that have ended, but for those that `keep` names.
    pub fn prune(&mut self, now: Duration, keep: impl Fn(&str) -> bool) {
        self.0.retain(|uid, end| *end > now || keep(uid));
    }
}
