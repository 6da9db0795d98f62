//! Tracks the lease expiry of each fenced pod. Pure: times are arguments, on the node's monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::fence::Grant;

/// A container may start only if more than this much of its lease remains.
const REMAINING_MIN: Duration = Duration::from_secs(3);

/// The expiry times of the leases granted to this agent, by pod uid.
#[derive(Clone, Debug, Default)]
pub struct Leases(BTreeMap<String, Duration>);

impl Leases {
    /// Renews the leases that the leader granted in response to a heartbeat. A delayed response never shortens a lease.
    pub fn renew(&mut self, grant: &Grant, now: Duration) {
        // Ignore a grant whose timestamp is in the future: the clock restarts at boot, so it dates from before the
        // last reboot.
        for (uid, length) in grant.leases().filter(|_| grant.sent <= now) {
            let end = self.0.entry(uid.to_owned()).or_default();
            *end = (grant.sent + length).max(*end);
        }
    }

    /// Extends the unexpired leases. Called after the servers have accepted the agent's shutdown notice.
    pub fn extend(&mut self, by: Duration, now: Duration) {
        self.0.values_mut().filter(|end| **end > now).for_each(|end| *end += by);
    }

    /// When the pod's lease expires; `None` if this agent has no lease for it.
    #[must_use]
    pub fn end(&self, uid: &str) -> Option<Duration> {
        self.0.get(uid).copied()
    }

    /// Whether enough of the pod's lease remains to start a container.
    #[must_use]
    pub fn admits(&self, uid: &str, now: Duration) -> bool {
        self.end(uid) > Some(now + REMAINING_MIN)
    }

    /// Removes expired leases, except those for which `keep` returns true.
    pub fn prune(&mut self, now: Duration, keep: impl Fn(&str) -> bool) {
        self.0.retain(|uid, end| *end > now || keep(uid));
    }
}

#[cfg(test)]
mod tests {
    use skiff_api::fence::LEASE;

    use super::*;

    #[test]
    fn each_lease_has_the_length_that_the_leader_granted() {
        let mut grant = Grant::default();
        grant.add(&"long".into(), 5 * LEASE);
        grant.add(&"default".into(), LEASE);
        assert!(grant.pods.contains(&"long".into()), "for older agents");
        let mut leases = Leases::default();
        leases.renew(&grant, Duration::ZERO);
        assert_eq!(leases.end("long"), Some(5 * LEASE));
        assert_eq!(leases.end("default"), Some(LEASE));
    }
}
