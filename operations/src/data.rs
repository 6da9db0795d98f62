//! Operations on data: running a backup, restoring, cloning and drilling. Servers copy the data; none passes through here.
//!
//! | module | purpose |
//! |---|---|
//! | `transfer`, `claim`, `repository`, `catalog` | single requests: follow a copy, read a claim, read what can be restored |
//! | `replace` | gives claims other data: every restore, import and conversion ends in it |
//! | `restore` | restores objects and claims from a backup, and clones a namespace |
//! | `recover` | restores one claim from any entry of the catalogue |
//! | `drill` | tests the newest backup in a clone |

pub mod catalog;
mod claim;
pub mod drill;
mod error;
pub mod recover;
pub mod replace;
mod repository;
pub mod restore;
pub mod transfer;

use std::time::{Duration, UNIX_EPOCH};

use skiff_api::Millis;
use skiff_client::{Client, ClientError};
use skiff_engine::kinds::age;

pub use self::claim::{Claim, nodes_of, volume_key};
pub use self::error::{DataFailure, Invalid};
pub use self::repository::{Repository, by_id};
use crate::{Observer, Progress};

/// How long a restore waits for webhooks and pods unless it is told, and how long a backup is followed without a leader.
pub const WAIT: Duration = Duration::from_secs(120);

/// A connection, and who receives the progress of what is done through it.
#[derive(Clone)]
pub struct Session {
    /// The caller's connection.
    pub client: Client,
    /// Receives the progress.
    pub observer: Observer,
}

impl Session {
    /// Reports a step.
    pub fn note(&self, text: impl Into<String>) {
        (self.observer)(Progress::Note(text.into()));
    }

    fn done(&self, text: impl Into<String>) {
        (self.observer)(Progress::Done(text.into()));
    }

    fn warn(&self, text: impl Into<String>) {
        (self.observer)(Progress::Warning(text.into()));
    }
}

/// The time on this machine's clock.
pub(crate) fn now() -> Millis {
    Millis(0).after(UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// The time since a timestamp, as kubectl shows it.
fn age_of(timestamp: &str) -> String {
    let elapsed = Millis::parse(timestamp).map(|then| now().0.saturating_sub(then.0).max(0));
    elapsed.map_or_else(|| "<unknown>".to_owned(), age::human)
}

/// Whether the same request may succeed later.
fn is_temporary(error: &ClientError) -> bool {
    let status = error.status();
    status.is_none_or(|status| matches!(status.code, 409 | 429 | 500..))
}
