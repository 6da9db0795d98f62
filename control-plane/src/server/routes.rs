//! Assembles the server's routes and middleware.

use std::sync::Arc;

use axum::extract::Request;
use skiff_api::protocol;
use skiff_store::watch::WatchHub;

use crate::api::bodies::BodyReader;
use crate::api::listener::ConnectionHandlers;
use crate::api::{self, Api};
use crate::backup::{self, scheduled::Backups};
use crate::cluster::forward::Forwarder;
use crate::cluster::peers::Peers;
use crate::cluster::{audit_history, locate::Locator};
use crate::findings::Scanner;
use crate::http::handler::Handler;
use crate::identity::audit::Audit;
use crate::identity::auth;
use crate::identity::authn::Authenticator;
use crate::identity::authn::oidc::Oidc;
use crate::identity::credentials::revocation::RevocationCheck;
use crate::identity::join::{self, Join};
use crate::leader::LiveReports;
use crate::nodes::network::applied::Applied;
use crate::nodes::{images, logs, network, upgrade, volumes};

/// Builds the handlers for the Kubernetes API and Skiff's own routes under `/skiff/v1`. Writes are forwarded to the
/// leader.
pub(super) fn all(
    (config, locator, scanner, backups): (&super::ServerConfig, &Locator, &Scanner, &Backups),
    hub: &WatchHub,
    reports: &LiveReports,
    peers: &Peers,
    applied: &Applied,
    (audit, oidc): (Arc<Audit>, Option<Oidc>),
) -> ConnectionHandlers {
    let cluster = &locator.cluster;
    let (store, pki) = (cluster.store().clone(), cluster.pki());
    let revocation = RevocationCheck::new(store.clone(), hub.clone(), pki.watch_authorities());
    let nodes = &reports.nodes;
    let transfer = volumes::transfer::Transfer { store: store.clone(), nodes: nodes.clone() };
    let authn = Authenticator::new(store.clone(), pki.watch_authorities(), oidc);
    let api = Api::new(store.clone(), hub.clone(), nodes.clone(), authn.clone());
    let api = api.with_diagnosis(Arc::new(scanner.clone()), Arc::clone(&scanner.denials));
    let api = Arc::new(api.with_ingress_check(config.ingress_check));
    let backup = backup::router(store.clone(), pki.clone());
    let (gateways, canaries) = (reports.gateways.clone(), reports.canaries.clone());
    let gateways = network::gateways::router(store.clone(), gateways, canaries);
    let network = network::router(store.clone(), hub.clone(), applied.clone()).merge(gateways);
    let join = Join { store: store.clone(), pki: pki.clone(), revocation: revocation.clone() };
    let ours = join::router(join)
        .merge(cluster.router())
        .merge(locator.router())
        .merge(diagnostics(&api, scanner, reports))
        .merge(api::erase::router(Arc::clone(&api), cluster.clone()))
        .merge(backup.merge(backups.router(Arc::clone(&api))))
        .merge(api::exchange::router(Arc::clone(&api)))
        .merge(audit_history::router(cluster.clone(), Arc::clone(&audit)))
        .merge(network)
        .merge(network::routes::router(store.clone()))
        .merge(volumes::steps(store.clone()))
        .merge(volumes::list::router(store.clone()))
        .merge(logs::router(store.clone(), nodes.clone(), authn.clone()))
        .merge(images::router(transfer.clone()));
    // Only routes under `/skiff/` are authorized by path (`auth::guard`). The Kubernetes API authorizes its own
    // requests, because the decision depends on the objects involved.
    let ours = auth::guard(ours, store.clone()).merge(api::router(Arc::clone(&api)));
    let is_ours = |request: &Request| request.uri().path().starts_with("/skiff/");
    let forwarder = Forwarder {
        store: store.clone(),
        peers: peers.clone(),
        pause: cluster.write_pause().clone(),
    };
    let handler =
        Handler::new(move |request| api::serve(Arc::clone(&api), request)).or(is_ours, ours.into());
    let handler = forwarder.before(handler);
    let archives = archives(cluster, transfer, handler.clone());
    let handler = api::fairness::limit(handler, nodes.clone(), config.user_cpu_percent)
        .behind(BodyReader::new(store.clone()))
        .or(is_archive, auth::guard(archives, store).into())
        .behind(revocation.clone())
        .behind(authn)
        .behind(crate::cluster::versions::AgentVersion)
        .behind(audit);
    ConnectionHandlers {
        handler,
        agents: nodes.clone(),
        peers: peers.clone(),
        revocation: Some(revocation),
        store: Some(cluster.store().clone()),
        shares_process: config.shares_process,
    }
}

/// The routes that explain, forecast and undo.
fn diagnostics(api: &Arc<Api>, scanner: &Scanner, reports: &LiveReports) -> axum::Router {
    let why = crate::findings::why::router(Arc::clone(api), scanner.clone());
    scanner
        .router()
        .merge(why)
        .merge(api::journal::router(Arc::clone(api)))
        .merge(reports.usage.router(api.store.clone()))
}

/// Archives and binaries bypass body buffering and forwarding: they are too large to buffer, and any server can relay them.
fn archives(
    cluster: &crate::cluster::Cluster,
    transfer: volumes::transfer::Transfer,
    leader: Handler,
) -> axum::Router {
    images::load::router(transfer.clone(), leader)
        .merge(images::copies::router(transfer.clone()))
        .merge(crate::nodes::inspection::router(transfer.clone()))
        .merge(upgrade::router(cluster.clone(), transfer.nodes.clone()))
        .merge(volumes::data(transfer))
}

fn is_archive(request: &Request) -> bool {
    const PATHS: [&str; 9] = [
        protocol::IMAGES,
        protocol::IMAGE_INSPECT,
        protocol::VOLUMES_ANONYMOUS,
        protocol::VOLUMES_COMPOSE,
        protocol::IMAGE_BLOBS,
        protocol::IMAGE_INSTALL,
        protocol::IMAGE_SOURCES,
        protocol::VOLUME_DATA,
        protocol::VOLUME_PACKER,
    ];
    let path = request.uri().path();
    PATHS.contains(&path) || upgrade::UNBUFFERED.contains(&path)
}
