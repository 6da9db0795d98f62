//! Tracks whether the server accepted or rejected this agent on one connection.

use std::sync::OnceLock;
use std::time::Duration;

use skiff_api::identity::Refusal;
use skiff_client::Server;
use tokio::time::Instant;

use super::Redial;
use crate::identity::refusal::Refused;

/// How long to tolerate the rejection "another process is this node's agent". That process may be the previous agent,
/// whose exit the server has not noticed yet.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(15);

/// The server's decision about this agent on one connection.
#[derive(Debug, Default)]
pub(super) struct Admission {
    server: String,
    accepted: OnceLock<()>,
    refusal: OnceLock<Refusal>,
}

impl Admission {
    /// The initial state, before the server has decided.
    pub(super) fn of(server: &Server) -> Self {
        Self { server: server.to_string(), ..Self::default() }
    }

    /// Records that the server accepted the agent, which it signals by requesting heartbeats.
    pub(super) fn accept(&self) {
        if self.accepted.set(()).is_ok() {
            tracing::info!(server = self.server, "connected to a server");
        }
    }

    /// Records that the server rejected the agent.
    pub(super) fn refuse(&self, why: Refusal) {
        // Keep only the first reason.
        _ = self.refusal.set(why);
    }

    pub(super) fn was_accepted(&self) -> bool {
        self.accepted.get().is_some()
    }
}

impl Redial {
    /// Updates the reconnect state after a connection closes. Returns the server's rejection of this agent, unless
    /// there was none or it may be temporary.
    pub(super) fn record_outcome(
        &mut self,
        admission: &Admission,
        now: Instant,
    ) -> Option<Refused> {
        self.was_accepted |= admission.was_accepted();
        let Some(why) = admission.refusal.get() else {
            if admission.was_accepted() {
                *self = Self { was_accepted: true, ..Self::new() };
            }
            return None;
        };
        let may_be_temporary =
            *why == Refusal::Taken && now - *self.taken.get_or_insert(now) < PREDECESSOR_TIMEOUT;
        (!may_be_temporary).then_some(Refused { why: *why, was_accepted: self.was_accepted })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_taken_name_is_retried_until_the_predecessor_timeout() {
        let mut redial = Redial::new();
        let taken = || {
            let admission = Admission::default();
            admission.accept();
            admission.refuse(Refusal::Taken);
            admission
        };
        assert_eq!(redial.record_outcome(&taken(), Instant::now()), None);
        tokio::time::advance(PREDECESSOR_TIMEOUT).await;
        let refused = redial.record_outcome(&taken(), Instant::now()).unwrap();
        assert_eq!(refused.why, Refusal::Taken);
    }

    #[test]
    fn a_rejection_records_whether_the_agent_was_accepted_before() {
        let mut redial = Redial::new();
        let admission = Admission::default();
        admission.refuse(Refusal::Removed);
        let never = redial.record_outcome(&admission, Instant::now());
        assert!(never.is_some_and(|refused| !refused.was_accepted));
        let admission = Admission::default();
        admission.accept();
        admission.refuse(Refusal::Removed);
        let before = redial.record_outcome(&admission, Instant::now());
        assert!(before.is_some_and(|refused| refused.was_accepted));
    }

    #[test]
    fn only_a_server_that_accepted_the_agent_is_redialled_at_once() {
        let mut redial = Redial::new();
        let first = redial.wait(1.0);
        let second = redial.wait(1.0);
        assert!(second > first);
        assert_eq!(redial.record_outcome(&Admission::default(), Instant::now()), None);
        assert!(redial.wait(1.0) > second, "it closed without a word");
        let admission = Admission::default();
        admission.accept();
        assert_eq!(redial.record_outcome(&admission, Instant::now()), None);
        assert_eq!(redial.wait(1.0), first);
    }
}
