//! Assembles a gateway: listeners, worker threads, and the task that keeps routes, endpoints and certificates up to
//! date.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;

use skiff_api::usage::Duties;
use skiff_client::Client;
use skiff_conn_limit::DescriptorShare;
use skiff_network::Catalog;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::access_log::AccessLog;
use crate::config::Config;
use crate::serve::{HttpListener, Shared, Workers, listen, reject};
use crate::sync::{self, Applied, NOTES_QUEUE, Objects, Sources, sync_routes};
use crate::tls::{self, Resolver};
use crate::{admin, report};

/// Why a gateway failed to start.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// A listener cannot be bound.
    #[error("cannot listen for HTTP at {address}")]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The access log cannot be opened.
    #[error("cannot open the access log {}", path.display())]
    Log {
        /// The path of the log.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// TLS cannot be set up.
    #[error("cannot set up TLS for the gateway")]
    Tls(#[source] rustls::Error),
    /// A worker thread cannot be started.
    #[error("cannot start a gateway worker thread")]
    Worker(#[source] io::Error),
}

/// A gateway whose listeners are bound but do not accept connections yet.
pub struct Gateway {
    config: Config,
    fronts: Vec<HttpListener>,
    admin: Option<TcpListener>,
    shared: Arc<Shared>,
    resolver: Arc<Resolver>,
    acceptor: TlsAcceptor,
}

impl Gateway {
    /// Binds the listeners, opens the access log and sets up TLS, so that configuration errors surface early.
    ///
    /// # Errors
    /// [`GatewayError`], for example if an address is in use or permission is denied.
    pub async fn open(config: Config) -> Result<Self, GatewayError> {
        let bind = |address, tls| {
            listen(address, config.listen.beside(address), tls)
                .map_err(|source| GatewayError::Listen { address, source })
        };
        let mut fronts = bind(config.listen.http, false)?;
        if let Some(https) = config.listen.https {
            fronts.extend(bind(https, true)?);
        }
        let admin = match config.admin {
            None => None,
            Some(address) => {
                let listener = TcpListener::bind(address).await;
                Some(listener.map_err(|source| GatewayError::Listen { address, source })?)
            }
        };
        let log = match &config.access_log {
            None => None,
            Some(path) => Some(
                AccessLog::open(path)
                    .map_err(|source| GatewayError::Log { path: path.clone(), source })?,
            ),
        };
        let resolver = Arc::new(Resolver::default());
        let acceptor = tls::acceptor(Arc::clone(&resolver)).map_err(GatewayError::Tls)?;
        Ok(Self {
            shared: Arc::new(Shared::new(log, config.proxies.clone())),
            config,
            fronts,
            admin,
            resolver,
            acceptor,
        })
    }

    /// The bound addresses, with the admin address last.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.fronts
            .iter()
            .map(|front| &front.listener)
            .chain(&self.admin)
            .filter_map(|listener| listener.local_addr().ok())
            .collect()
    }

    /// Responds with 503 until the future is dropped. For a caller that cannot run the gateway yet.
    pub async fn reject(&self) -> Infallible {
        reject(&self.fronts).await
    }

    /// Watches the API and serves requests until `stop` is cancelled, then drains the requests in flight.
    ///
    /// The watched API objects are sent to the `published` channel. Until a server responds, requests are routed
    /// according to that channel's initial value.
    ///
    /// # Errors
    /// [`GatewayError::Worker`] if a worker thread cannot be started.
    pub async fn run(
        self,
        client: Client,
        published: watch::Sender<Arc<Objects>>,
        catalog: watch::Receiver<Arc<Catalog>>,
        applied: Applied,
        stop: CancellationToken,
    ) -> Result<(), GatewayError> {
        let objects = published.subscribe();
        let (notes, note_receiver) = mpsc::channel(NOTES_QUEUE);
        let (reports, reported) = watch::channel(Arc::new(self.config.report()));
        let mut tasks = JoinSet::new();
        tasks.spawn(sync::follow(client.clone(), published));
        let (challenge_sender, challenges) = watch::channel(Vec::new());
        let (assigned, duties) = watch::channel(Duties::new());
        let send_reports = report::send(client.clone(), reported, challenge_sender, assigned);
        tasks.spawn(send_reports);
        let name = self.config.name.clone();
        tasks.spawn(sync::send_events(client, name, note_receiver));
        let sources = Sources { objects, catalog, notes, applied, challenges, duties, reports };
        self.serve(sources, stop).await
    }

    /// Serves requests according to `sources` until `stop`, then drains the requests in flight.
    ///
    /// # Errors
    /// [`GatewayError::Worker`] if a worker thread cannot be started.
    pub async fn serve(
        self,
        sources: Sources,
        stop: CancellationToken,
    ) -> Result<(), GatewayError> {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        let count = self.config.workers.unwrap_or(processors).max(1);
        // Reserve two file descriptors per client connection: it may need an upstream connection too.
        let descriptors = DescriptorShare::take(2 * self.config.connections_max, 100);
        let most = descriptors.count() / 2;
        self.shared.upstream_slots.add(most);
        let workers = Workers::start(count, most, &self.shared, &self.acceptor);
        let workers = workers.map_err(GatewayError::Worker)?;
        let (ready, mut is_ready) = watch::channel(false);
        let mut tasks = JoinSet::new();
        let shared = || Arc::clone(&self.shared);
        tasks.spawn(report::publish(shared(), sources.reports.clone()));
        tasks.spawn(sync_routes(shared(), self.resolver, count, sources, ready));
        if let Some(listener) = self.admin {
            tasks.spawn(admin::serve(listener, shared()));
        }
        let accept_clients = async {
            // Respond with 503 rather than 404 until the routes are loaded.
            tokio::select! {
                ready = is_ready.wait_for(|ready| *ready) => if ready.is_err() { return },
                never = reject(&self.fronts) => match never {},
            }
            let accept_loops =
                self.fronts.into_iter().map(|front| workers.accept_loop(front, &stop));
            futures_util::future::join_all(accept_loops).await;
        };
        tokio::select! {
            () = accept_clients => {}
            () = stop.cancelled() => {}
        }
        workers.finish(self.config.drain).await;
        Ok(())
    }
}
