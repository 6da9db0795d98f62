//! Describes the cluster's network to a machine with a join token, so that `skiff install` can check and configure it.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State as Shared;
use axum::response::Response;
use serde_json::Value;
use skiff_api::Kind;
use skiff_api::routing::{self, JoinNetwork};
use skiff_engine::policy::network::Settings;
use skiff_objects::AnyObject as _;

use super::Join;
use crate::http::response::ok;
use crate::identity::auth::Origin;

pub(super) async fn describe(
    Shared(join): Shared<Arc<Join>>,
    origin: Option<Extension<Origin>>,
) -> Response {
    let state = join.store.state();
    let settings = Settings::read(&state);
    let nodes: Vec<_> = state
        .list(Kind::Node, None)
        .filter_map(|node| Some((node.node()?.address?, node.to_value())))
        .collect();
    let mut network = JoinNetwork::default();
    network.ranges = vec![settings.pods.to_string(), settings.services.to_string()];
    network.is_encrypted = nodes.iter().map(|(_, node)| routing::mode(node) == "wireguard").max();
    network.meets_externally = !nodes.is_empty()
        && nodes.iter().all(|(address, node)| routing::external_address(node) == Some(*address));
    network.servers =
        skiff_store::members::of(&state).into_values().map(|member| member.address).collect();
    network.client = origin.map(|Extension(Origin(address))| address.to_canonical());
    // Behind a NAT that several machines share, the address is not this one's own.
    network
        .client
        .take_if(|client| nodes.iter().any(|(address, node)| address == client && is_ready(node)));
    ok(&network)
}

fn is_ready(node: &Value) -> bool {
    node.is("Ready")
}
