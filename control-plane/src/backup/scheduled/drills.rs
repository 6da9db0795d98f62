//! Runs a scheduled restore drill, as an administrator would.

use std::io;
use std::time::Duration;

use skiff_engine::State;
use tokio::time::timeout;

use super::policy::drill::{self, DrillFailure, Outcome, Settings};
use super::{Backups, UNRECORDED_DELAY};
use crate::nodes::volumes::update;
use crate::util::now;

impl Backups {
    /// Runs a drill if it is still due, and returns the delay after which it may run again.
    pub(super) async fn drill(&self, namespace: &str) -> Duration {
        let due = drill::due(&self.transfer.store.state(), now())
            .find_map(|(name, drill)| (name == namespace).then_some(drill));
        let Some(drill) = due else {
            return Duration::ZERO;
        };
        let end = match self.run_drill(namespace, &drill.settings).await {
            Ok(outcome) => {
                tracing::info!(namespace, result = outcome.verdict(), "a restore drill has ended");
                return Duration::ZERO;
            }
            Err(error) => error.to_string(),
        };
        tracing::warn!(namespace, end, "a restore drill has ended without a result");
        let aborted = Outcome {
            ended: now().rfc3339(),
            backup: None,
            failure: Some(DrillFailure::Aborted(end)),
            untested: Vec::new(),
        };
        let record = |state: &State| drill.record(state, namespace, &aborted);
        if let Err(error) = update(&self.transfer.store, record).await {
            tracing::warn!(namespace, %error, "cannot record the result of a restore drill");
            return UNRECORDED_DELAY;
        }
        Duration::ZERO
    }

    async fn run_drill(&self, namespace: &str, settings: &Settings) -> io::Result<Outcome> {
        let running = self.clones()?.drill(self.client()?, namespace, settings.clone());
        timeout(drill::RUN_MAX, running).await?
    }
}
