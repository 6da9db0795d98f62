//! Releases: the numbered versions of a project. Deploying, rolling back and taking back all write a [`Target`] in the
//! same way, under a lease, and record what they have seen.
//!
//! | module | purpose |
//! |---|---|
//! | `view` | typed views of a project's objects |
//! | `snapshot`, `basis`, `target`, `order`, `judge`, `back`, `back_with_data`, `identity`, `carried`, `writers`, `renewal` | pure: what ran, what should run, what comes next, and what to return to |
//! | `machine`, `ledger`, `details` | pure: what a state machine reads, records and asks for |
//! | `opening`, `releasing`, `switch`, `taking_back`, `returning` | pure: the state machines |
//! | `executor` | performs their actions |
//! | `project`, `store`, `lease`, `observe`, `check`, `points`, `variables` | the requests behind those actions |
//! | `attempt`, `rehearsal`, `rollback`, `undo`, `removal`, `restoring`, `failure` | what commands call, and get back |
//! | `dependencies` | the recorded order of `depends_on` |

mod attempt;
mod back;
mod back_with_data;
mod basis;
pub mod carried;
mod check;
pub mod dependencies;
mod details;
mod executor;
mod failure;
mod identity;
mod judge;
mod lease;
mod ledger;
mod machine;
mod observe;
mod opening;
mod order;
mod points;
mod project;
mod rehearsal;
mod releasing;
mod removal;
mod renewal;
mod restoring;
mod returning;
mod rollback;
mod snapshot;
mod store;
mod switch;
mod taking_back;
mod target;
#[cfg(test)]
mod tests;
mod undo;
mod variables;
pub mod view;
mod writers;

pub use attempt::Attempt;
pub use back::{Goal, Return};
pub use back_with_data::DataGoal;
pub use basis::Basis;
pub use failure::{Aftermath, Failure};
pub use ledger::Intent;
pub use project::{LABEL_VERSION, Project, SERVICE_KINDS};
pub use releasing::Options;
pub use renewal::Effect;
pub use restoring::{Leases, create_clone, restore};
pub use returning::{Decision, RollbackOptions};
pub use rollback::Rollback;
pub use switch::Running;
pub use target::{CHECK, Dependency, Role, Service, Target, Until};
pub use undo::{DOWN_PROGRAM, Undo, note_refusal};
pub use writers::{is_data_path, is_system_path};

/// A stored object with its key.
pub type Stored = (skiff_api::Key, serde_json::Value);

/// One of the objects, by its key.
fn find<'a>(objects: &'a [Stored], key: &skiff_api::Key) -> Option<&'a serde_json::Value> {
    let found = objects.iter().find(|(own, _)| own == key);
    found.map(|(_, object)| object)
}
