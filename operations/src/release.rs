//! Releases: the numbered versions of a project. Deploying, rolling back and taking back all write a [`Target`] in the
//! same way, under a lease, and record what they have seen.
//!
//! | module | purpose |
//! |---|---|
//! | `view` | typed views of a project's objects |
//! | `snapshot`, `basis`, `target`, `order`, `judge`, `back`, `carried` | pure: what ran, what should run, what comes next, and what to return to |
//! | `project`, `store`, `lease`, `observe` | read and write the objects, the record and the lease |
//! | `attempt`, `check`, `switch`, `rollback`, `undo` | carry out the steps |
//! | `dependencies` | the recorded order of `depends_on` |
//! | `points`, `back_with_data`, `rehearsal` | what a release does with data, through the server |

mod attempt;
mod back;
mod back_with_data;
mod basis;
mod carried;
mod check;
pub mod dependencies;
mod identity;
mod judge;
mod lease;
mod observe;
mod order;
mod points;
mod project;
mod rehearsal;
mod removal;
mod restoring;
mod rollback;
mod snapshot;
mod store;
mod switch;
mod target;
#[cfg(test)]
mod tests;
mod undo;
pub mod view;

pub use attempt::{Aftermath, Attempt, Failure, Intent, Options};
pub use back::{Goal, Return};
pub use back_with_data::DataRollback;
pub use basis::Basis;
pub use project::{LABEL_VERSION, Project, SERVICE_KINDS};
pub use restoring::restore;
pub use rollback::Rollback;
pub use switch::Running;
pub use target::{CHECK, Dependency, Role, Service, Target, Until};
pub use undo::{DOWN_PROGRAM, Undo, note_refusal};

/// A stored object with its key.
pub type Stored = (skiff_api::Key, serde_json::Value);

/// One of the objects, by its key.
fn find<'a>(objects: &'a [Stored], key: &skiff_api::Key) -> Option<&'a serde_json::Value> {
    let found = objects.iter().find(|(own, _)| own == key);
    found.map(|(_, object)| object)
}
