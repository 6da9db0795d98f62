//! Reads the nodes that can take the data of a restore.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::volume::replicated::PORT_ANNOTATION;
use skiff_api::{Kind, json};
use skiff_client::{Client, ListOptions};
use skiff_objects::{AnyObject as _, Node};

use crate::Error;
use crate::data::Invalid;

/// This cluster's nodes.
#[derive(Default)]
pub(super) struct Nodes {
    pub all: BTreeSet<String>,
    pub ready: BTreeSet<String>,
    /// Those that accept any pod.
    pub open: BTreeSet<String>,
    /// Those that can hold replicated volumes.
    pub replicating: BTreeSet<String>,
    /// `--map-node`.
    pub map: BTreeMap<String, String>,
}

impl Nodes {
    pub(super) async fn read(client: &Client, mappings: &[String]) -> Result<Self, Error> {
        let mut nodes = Self::default();
        for node in client.list::<Value>(Kind::Node, None, &ListOptions::default()).await?.items {
            let node = Node::of(&node);
            let name = || json::name(node).to_owned();
            let is_ready = node.is("Ready");
            let is_open =
                is_ready && !node.spec().unschedulable() && node.spec().taints().is_empty();
            let can_replicate = !json::annotation(node, PORT_ANNOTATION).is_empty();
            nodes.replicating.extend(can_replicate.then(name));
            nodes.all.insert(name());
            nodes.ready.extend(is_ready.then(name));
            nodes.open.extend(is_open.then(name));
        }
        for mapping in mappings {
            let pair = mapping.split_once('=').filter(|(_, new)| nodes.ready.contains(*new));
            let (old, new) = pair.ok_or_else(|| Invalid::NodeMapping(mapping.clone()))?;
            nodes.map.insert(old.to_owned(), new.to_owned());
        }
        Ok(nodes)
    }
}
