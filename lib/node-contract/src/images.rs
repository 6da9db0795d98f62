//! Which images a node keeps, as the servers tell it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use skiff_api::image::record::Assignment;
use skiff_api::k8s_openapi::api::core::v1::Secret;

/// The response to [`skiff_api::protocol::IMAGE_ASSIGNMENT`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Duties {
    /// The loaded images of which it keeps a copy.
    #[serde(flatten)]
    pub copies: Assignment,
    /// The services that it could take over.
    #[serde(default)]
    pub standby: Vec<Standby>,
}

/// The images of one service that a node has in Docker before it gets a pod. It holds passwords.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Standby {
    /// Those for a failover, for taking a release back, and for a rollback by one release.
    pub recent: BTreeSet<String>,
    /// Those of earlier releases, for which it must have room.
    pub older: BTreeSet<String>,
    /// The canonical names of loaded images, which come from the node's copies and never from a registry.
    pub loaded: BTreeSet<String>,
    /// The pull secrets.
    pub logins: Vec<Secret>,
}

impl std::fmt::Debug for Standby {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(&self.recent).entries(&self.older).finish()
    }
}
