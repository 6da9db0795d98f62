//! What commands and servers record of a project: its releases, its restore points, and the lease of the command that works
//! on it. These are stored, so fields are only ever added. It also has a write as data. Nothing here reads the cluster's state.

pub mod lease;
pub mod points;
pub mod release;
pub mod request;
pub mod variables;
