//! What the worker does with a repository. Each operation may be interrupted at any step without harming a snapshot.

pub(crate) mod backup;
pub(crate) mod prune;
pub(crate) mod restore;
pub(crate) mod verify;
