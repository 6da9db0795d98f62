//! Findings on the server: gathers the leader's observations, serves `skiff status`, and delivers alerts. The engine's
//! `findings` module makes the decisions. Without an alert target, nothing here runs between requests.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use skiff_api::protocol;
use skiff_engine::controllers::network::addresses::Problems;
use tokio::sync::{Mutex, watch};

use crate::cluster::Cluster;
use crate::nodes::Nodes;

pub(crate) mod alerts;
mod observe;
mod status;
mod targets;
mod webhook;
pub(crate) mod why;

/// What a scan for findings needs. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Scanner {
    cluster: Cluster,
    nodes: Nodes,
    address_problems: watch::Receiver<Problems>,
    data_dir: Arc<PathBuf>,
    /// Held while a request is served, so that `skiff status` occupies at most one core.
    turn: Arc<Mutex<()>>,
}

impl Scanner {
    pub(crate) fn new(
        cluster: &Cluster,
        nodes: &Nodes,
        address_problems: &watch::Sender<Problems>,
        data_dir: &Path,
    ) -> Self {
        Self {
            cluster: cluster.clone(),
            nodes: nodes.clone(),
            address_problems: address_problems.subscribe(),
            data_dir: Arc::new(data_dir.to_owned()),
            turn: Arc::default(),
        }
    }

    /// The routes of `skiff status` and `skiff alert`.
    pub(crate) fn router(&self) -> Router {
        Router::new()
            .route(protocol::STATUS, get(status::report))
            .route(protocol::SERVER_DISKS, get(observe::own_disks))
            .route(protocol::ALERTS, get(targets::list).post(targets::add))
            .route(protocol::ALERT_REMOVE, post(targets::remove))
            .route(protocol::ALERT_TEST, post(targets::test))
            .with_state(self.clone())
    }
}
