//! Operations: tasks of several steps through the API, with the caller's rights. The CLI and the UI only show their
//! progress and their outcome. Nothing here prints, asks or reads a file.

pub mod data;
mod error;
pub mod objects;
mod progress;
pub mod release;

pub use error::{Error, Fault, LeftBehind, Refusal};
pub use progress::{Copied, Diagnosis, Observer, Progress};
