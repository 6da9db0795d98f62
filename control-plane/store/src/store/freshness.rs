//! Waits for this member to reach a revision that a client has already seen.

use skiff_api::Revision;
use skiff_engine::State;

use super::{ReadError, Store};

impl Store {
    /// This member's state, once it has reached `revision`. Contacts no other member and has no timeout; the caller
    /// must apply one.
    ///
    /// # Errors
    /// [`ReadError::Stopped`].
    pub async fn reached(&self, revision: Revision) -> Result<State, ReadError> {
        let mut applied = self.inner.shared.watch_applied();
        loop {
            // Mark the value as seen first, so that any later apply wakes the wait below.
            applied.borrow_and_update();
            let state = self.state();
            if state.revision() >= revision {
                return Ok(state);
            }
            applied.changed().await.map_err(|_| ReadError::Stopped)?;
        }
    }
}
