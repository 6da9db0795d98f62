//! The commands that operate the cluster itself: servers, tokens, users, nodes, volumes, images and gateways.

pub(crate) mod alert;
pub(crate) mod backup;
pub mod cluster;
pub mod gateway;
pub(crate) mod help_files;
pub(crate) mod image;
pub(crate) mod node;
pub(crate) mod status;
pub mod token;
pub mod upgrade;
pub(crate) mod user;
pub(crate) mod volume;
