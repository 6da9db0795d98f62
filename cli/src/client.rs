//! What the commands share: connecting, discovery, resource names and manifests.

pub(crate) mod connect;
pub(crate) mod discover;
pub(crate) mod images;
pub(crate) mod input;
pub(crate) mod resource;
