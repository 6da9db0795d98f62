//! A catalog in a form that can be written to disk.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Catalog, Node, Service, Slice};

/// The services, endpoints and nodes of a catalog.
#[derive(Debug, Serialize, Deserialize)]
pub struct Snapshot {
    services: Vec<Arc<Service>>,
    slices: Vec<Arc<Slice>>,
    nodes: Vec<Arc<Node>>,
}

impl From<&Catalog> for Snapshot {
    fn from(catalog: &Catalog) -> Self {
        Self {
            services: catalog.services().cloned().collect(),
            slices: catalog.slices().cloned().collect(),
            nodes: catalog.nodes().cloned().collect(),
        }
    }
}

/// Restores a catalog from a snapshot. The catalog's revision stays zero, so that endpoints loaded from a file are
/// never reported to the servers as applied.
impl From<Snapshot> for Catalog {
    fn from(snapshot: Snapshot) -> Self {
        let mut catalog = Self { synced: true, ..Self::default() };
        for service in snapshot.services {
            catalog.services.insert(service.key.clone(), service);
        }
        for slice in snapshot.slices {
            let key = (slice.service.clone(), Arc::clone(&slice.key.name));
            catalog.slices.insert(key, slice);
        }
        for node in snapshot.nodes {
            catalog.nodes.insert(Arc::clone(&node.name), node);
        }
        catalog
    }
}
