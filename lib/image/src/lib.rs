//! Splits the archives of `docker save` into blobs, stores those, and assembles archives for `docker load`. No blob is
//! used unless it matches its digest. All functions block, except those that say otherwise.

mod blob;
pub mod layout;
pub mod packer;
mod saved;
mod store;
#[cfg(test)]
mod tests;

pub use blob::{Chunks, Reader, blocking, chunks, digest, spool};
pub use saved::Saved;
pub use store::Store;
