//! What the commands share: connecting, discovery, resource names and manifests.

pub mod connect;
pub(crate) mod discover;
pub(crate) mod find;
pub(crate) mod images;
pub mod input;
pub(crate) mod resource;
