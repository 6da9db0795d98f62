//! The commands that operate the cluster itself: servers, tokens, users, nodes, volumes, images and gateways.

pub(crate) mod alert;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod gateway;
pub(crate) mod help_files;
pub(crate) mod image;
#[cfg(feature = "node")]
pub(crate) mod install;
pub(crate) mod node;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod upgrade;
pub(crate) mod user;
pub(crate) mod volume;
