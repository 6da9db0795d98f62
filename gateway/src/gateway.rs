//! Puts a gateway together: doors, workers, and the task that keeps what they serve.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;

use skiff_api::Revision;
use skiff_api::usage::Duties;
use skiff_client::Client;
use skiff_door::Share;
use skiff_network::Catalog;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::access_log::AccessLog;
use crate::config::Config;
use crate::keep::{self, NOTES_QUEUE, Objects, Sources};
use crate::serve::{Front, Shared, Workers, listen, reject};
use crate::tls::{self, Resolver};
use crate::{admin, keep::keep, report};

/// Why a gateway does not run.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// A door cannot be opened.
    #[error("listen for HTTP at {address}")]
    Listen {
        /// Which.
        address: SocketAddr,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The access log cannot be written.
    #[error("open the access log {}", path.display())]
    Log {
        /// Where.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// TLS cannot be set up.
    #[error("set up TLS")]
    Tls(#[source] rustls::Error),
    /// A thread cannot be started.
    #[error("start a worker")]
    Worker(#[source] io::Error),
}

/// A gateway whose doors are open, though nobody is let in yet.
pub struct Gateway {
    config: Config,
    fronts: Vec<Front>,
    admin: Option<TcpListener>,
    shared: Arc<Shared>,
    resolver: Arc<Resolver>,
    acceptor: TlsAcceptor,
}

impl Gateway {
    /// Opens its doors: whatever can fail fails here.
    ///
    /// # Errors
    /// [`GatewayError`] for what is taken or not allowed.
    pub async fn open(config: Config) -> Result<Self, GatewayError> {
        let door = |address, tls| {
            listen(address, tls).map_err(|source| GatewayError::Listen { address, source })
        };
        let mut fronts = vec![door(config.listen.http, false)?];
        if let Some(https) = config.listen.https {
            fronts.push(door(https, true)?);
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
            Some(path) => Some(AccessLog::open(path).map_err(|source| GatewayError::Log {
                path: path.clone(),
                source,
            })?),
        };
        let resolver = Arc::new(Resolver::default());
        let acceptor = tls::acceptor(Arc::clone(&resolver)).map_err(GatewayError::Tls)?;
        Ok(Self {
            config,
            fronts,
            admin,
            shared: Arc::new(Shared::new(log)),
            resolver,
            acceptor,
        })
    }

    /// Where it listens, the admin's address last.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let fronts = self.fronts.iter().filter_map(|front| front.address().ok());
        let admin = self
            .admin
            .iter()
            .filter_map(|admin| admin.local_addr().ok());
        fronts.chain(admin).collect()
    }

    /// Answers 503 for as long as it is polled: for a caller that cannot run the gateway yet.
    pub async fn reject(&self) -> Infallible {
        reject(&self.fronts).await
    }

    /// Serves by what the servers say until `stop`, and then until requests under way are over. Their objects are
    /// published in `shown`. What the caller puts there is served until they have answered.
    ///
    /// # Errors
    /// [`GatewayError::Worker`] if no thread can be started.
    pub async fn run(
        self,
        client: Client,
        shown: watch::Sender<Arc<Objects>>,
        catalog: watch::Receiver<Arc<Catalog>>,
        applied: watch::Sender<Revision>,
        stop: CancellationToken,
    ) -> Result<(), GatewayError> {
        let objects = shown.subscribe();
        let (notes, told) = mpsc::channel(NOTES_QUEUE);
        let (reports, reported) = watch::channel(Arc::new(self.config.report()));
        let mut tasks = JoinSet::new();
        tasks.spawn(keep::follow(client.clone(), shown));
        let (asked, challenges) = watch::channel(Vec::new());
        let (assigned, duties) = watch::channel(Duties::new());
        tasks.spawn(report::send(client.clone(), reported, asked, assigned));
        tasks.spawn(keep::tell(client, self.config.name.clone(), told));
        let sources = Sources {
            objects,
            catalog,
            notes,
            applied,
            challenges,
            duties,
            reports,
        };
        self.serve(sources, stop).await
    }

    /// Serves by what `sources` say until `stop`, and then until requests under way are over.
    ///
    /// # Errors
    /// [`GatewayError::Worker`] if no thread can be started.
    pub async fn serve(
        self,
        sources: Sources,
        stop: CancellationToken,
    ) -> Result<(), GatewayError> {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        let count = self.config.workers.unwrap_or(processors).max(1);
        // Each connection may need another one to an endpoint.
        let descriptors = Share::take(2 * self.config.connections_max, 100);
        let most = descriptors.count() / 2;
        self.shared.places.add(most);
        let workers = Workers::start(count, most, &self.shared, &self.acceptor, &stop);
        let workers = workers.map_err(GatewayError::Worker)?;
        let (ready, mut is_ready) = watch::channel(false);
        let mut tasks = JoinSet::new();
        tasks.spawn(report::keep(
            Arc::clone(&self.shared),
            sources.reports.clone(),
        ));
        tasks.spawn(keep(
            Arc::clone(&self.shared),
            self.resolver,
            count,
            sources,
            ready,
        ));
        if let Some(listener) = self.admin {
            tasks.spawn(admin::serve(listener, Arc::clone(&self.shared)));
        }
        let let_in = async {
            // Until the routes are known, nobody is told that there are none.
            tokio::select! {
                ready = is_ready.wait_for(|ready| *ready) => if ready.is_err() { return },
                never = reject(&self.fronts) => match never {},
            }
            let fronts = self.fronts.into_iter();
            let doors = fronts.map(|front| workers.take_in(front, &stop));
            futures_util::future::join_all(doors).await;
        };
        tokio::select! {
            () = let_in => {}
            () = stop.cancelled() => {}
        }
        workers.finish(self.config.drain).await;
        Ok(())
    }
}
