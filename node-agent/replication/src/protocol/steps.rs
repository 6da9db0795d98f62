//! Keeps a copy's [`History`], and decides when the writer adds a step. No write or flush ever waits for one.

use skiff_api::volume::history::History;
use skiff_api::volume::replication::RunId;

/// The least ticks between two steps of an open volume. Each step costs every copy two small syncs.
const STEP_TICKS: u32 = 2;

/// A copy's history, and how much of it is durable.
#[derive(Debug)]
pub(super) struct StoredHistory {
    pub(super) latest: History,
    run: RunId,
    has_changed: bool,
    /// For how many ticks the current store has been running.
    pub(super) storing_ticks: Option<u32>,
}

impl StoredHistory {
    pub(super) const fn new(latest: History, run: RunId) -> Self {
        Self { latest, run, has_changed: false, storing_ticks: None }
    }

    pub(super) fn set(&mut self, history: History) {
        self.has_changed |= history != self.latest;
        self.latest = history;
    }

    pub(super) const fn is_stored(&self) -> bool {
        !self.has_changed && self.storing_ticks.is_none()
    }

    /// The history that must be stored now.
    pub(super) fn begin_storing(&mut self) -> Option<History> {
        if !self.has_changed || self.storing_ticks.is_some() {
            return None;
        }
        self.has_changed = false;
        self.storing_ticks = Some(0);
        Some(self.latest.clone())
    }
}

/// The steps that a writer owes for its acknowledged writes.
#[derive(Debug)]
pub(super) struct Steps {
    acknowledged: u64,
    pub(super) owed: u8,
    ticks: u32,
}

impl Steps {
    pub(super) const fn after(position: u64) -> Self {
        Self { acknowledged: position, owed: 0, ticks: STEP_TICKS }
    }

    /// Records that all required copies have synced up to `position`.
    pub(super) const fn acknowledge(&mut self, position: u64) {
        if position > self.acknowledged {
            self.acknowledged = position;
            self.owed = History::PROOF_STEPS;
        }
    }

    pub(super) const fn tick(&mut self) {
        self.ticks = self.ticks.saturating_add(1);
    }

    pub(super) const fn is_due(&self) -> bool {
        self.ticks >= STEP_TICKS
    }

    /// Takes a step, if one is owed. All required copies must have stored the one before.
    pub(super) fn take(&mut self, history: &mut StoredHistory) {
        if self.owed > 0 {
            self.owed -= 1;
            self.ticks = 0;
            history.set(history.latest.after_step(history.run));
        }
    }
}
