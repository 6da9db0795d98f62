//! The diagnosis on the server: gathers observations, serves `skiff status` and `skiff why`, and delivers alerts.
//! `skiff_diagnosis` makes the decisions. Without an alert target or a slow request, nothing here runs between requests.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use skiff_api::protocol;
use tokio::sync::Mutex;

use crate::api::{denials::Denials, ingress::IngressCheck};
use crate::cluster::Cluster;
use crate::leader::LiveReports;

pub(crate) mod activity;
pub(crate) mod alerts;
mod applications;
mod certificate;
mod observe;
mod requests;
mod status;
mod targets;
mod webhook;
pub(crate) mod why;

/// What a scan for findings needs. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Scanner {
    cluster: Cluster,
    reports: LiveReports,
    pub(crate) denials: Arc<Denials>,
    activity: activity::Rounds,
    ingress_check: Option<IngressCheck>,
    data_dir: Arc<PathBuf>,
    /// Held while a request is served, so that `skiff status` occupies at most one core.
    turn: Arc<Mutex<()>>,
    /// The same for the list of applications.
    listing_turn: Arc<Mutex<()>>,
}

impl Scanner {
    pub(crate) fn new(
        cluster: &Cluster,
        reports: &LiveReports,
        ingress_check: Option<IngressCheck>,
        data_dir: &Path,
    ) -> Self {
        Self {
            cluster: cluster.clone(),
            reports: reports.clone(),
            denials: Arc::default(),
            activity: activity::Rounds::default(),
            ingress_check,
            data_dir: Arc::new(data_dir.to_owned()),
            turn: Arc::default(),
            listing_turn: Arc::default(),
        }
    }

    /// The routes of `skiff status`, `skiff alert` and the UI's overviews.
    pub(crate) fn router(&self) -> Router {
        Router::new()
            .route(protocol::STATUS, get(status::report))
            .route(protocol::APPLICATIONS, get(applications::list))
            .route(protocol::NODE_DISKS, get(requests::node_disks))
            .route(protocol::SERVER_DISKS, get(requests::own_disks))
            .route(protocol::SERVER_DENIALS, get(requests::own_denials))
            .route(protocol::ALERTS, get(targets::list).post(targets::add))
            .route(protocol::ALERT_REMOVE, post(targets::remove))
            .route(protocol::ALERT_TEST, post(targets::test))
            .with_state(self.clone())
    }
}
