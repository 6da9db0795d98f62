//! Checks that each server applies revisions consecutively.

use skiff_api::Revision;
use skiff_engine::Change;

use super::CheckResult;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "the resourceVersion grows by one with each change, and never shrinks";

/// The last revision that each server applied.
#[derive(Debug)]
pub(super) struct Revisions(Vec<Revision>);

impl Revisions {
    pub(super) fn new(servers: usize) -> Self {
        Self(vec![Revision(0); servers])
    }

    pub(super) fn applied(&mut self, server: usize, change: &Change) -> CheckResult {
        let Some(last) = self.0.get_mut(server) else {
            return Ok(());
        };
        let was = std::mem::replace(last, change.revision);
        let shown = change.now.as_ref().map(skiff_api::Object::revision);
        if change.revision != was.next() {
            return Err(format!(
                "s{} applied revision {} after {was}",
                server + 1,
                change.revision
            ));
        }
        if shown.is_some_and(|shown| shown != change.revision) {
            return Err(format!(
                "s{} stored resourceVersion {shown:?} in the object changed at revision {}",
                server + 1,
                change.revision
            ));
        }
        Ok(())
    }

    pub(super) fn check_state(&self, server: usize, at: Revision) -> CheckResult {
        match self.0.get(server) {
            Some(last) if *last != at => {
                Err(format!("s{} applied revision {last}, but its state is at {at}", server + 1))
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn recovered(&mut self, server: usize, at: Revision) {
        if let Some(last) = self.0.get_mut(server) {
            *last = at;
        }
    }
}
