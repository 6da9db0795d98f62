//! Keeps a volume's image identical on several nodes. [`protocol`] decides, a volume process ([`run`]) performs the I/O
//! for one copy, and the agent's [`Supervisor`] manages those processes. Knows nothing of file systems or pods.

mod control;
mod process;
pub mod protocol;
mod supervisor;

pub use control::{Opened, Status};
pub use process::run;
pub use supervisor::{FlushRequest, Settings, Snapshot, Supervisor};
