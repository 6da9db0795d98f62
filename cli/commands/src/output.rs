//! Everything that the commands print: tables, ages, progress and errors.

pub(crate) mod age;
pub mod error;
pub(crate) mod file;
pub mod print;
pub mod progress;
pub mod table;
