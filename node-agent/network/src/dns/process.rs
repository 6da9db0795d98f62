//! The DNS server process. It is separate from the agent, so that DNS keeps working while the agent is down. For
//! the same reason it runs the relay of host ports.
//!
//! The agent sends records over a Unix socket in the process's directory. The process serves the last records it
//! received, however old they are. It exits when a successor takes over its sockets, when its directory is deleted, or
//! when its listen address disappears, because then no pod can reach it.

use std::net::{IpAddr, SocketAddr, UdpSocket as StdUdpSocket};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::Settings;
use super::feed::{FeedReader, Hello, LINE_MAX, Line};
use super::resolv_conf::ResolvConf;
use super::server::Resolver;
use super::sockets::{self, Sockets};
use crate::catalog::Cidr;
use crate::host_ports::{Forward, relay};

/// File name of the Unix socket on which the process receives records.
pub const FEED: &str = "feed.sock";

/// File name of the PID file.
pub const PID: &str = "pid";

/// Interval for checking the exit conditions and rereading `resolv.conf`.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The process exits if its listen address is missing for this long. The address also disappears while the pod bridge
/// is recreated, but for less time.
const ADDRESS_MISSING_MAX: Duration = Duration::from_secs(60);

/// How long a replacement DNS server process waits for its first snapshot of the records before it starts serving
/// without one.
const FIRST_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

/// After handing over its sockets, the process waits this long for upstream queries in flight.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// How long a replaced process keeps relaying its open connections.
const RELAY_DRAIN_MAX: Duration = Duration::from_secs(3600);

/// The configuration of the DNS server process.
#[derive(Clone, Debug)]
pub struct ProcessConfig {
    /// The listen address. Pods use it as their name server, and it must be an address of this machine.
    pub listen: SocketAddr,
    /// The directory for the process's Unix socket and PID file. Created if missing.
    pub dir: PathBuf,
    /// The cluster's domain.
    pub domain: String,
    /// The ranges of services and pods.
    pub ranges: Vec<Cidr>,
    /// The `resolv.conf` that lists the upstream servers. Reloaded when it changes.
    pub resolv_conf: PathBuf,
}

/// Why the DNS server failed to start.
#[derive(Debug, thiserror::Error)]
#[error("the DNS server cannot {step} {what}")]
pub struct ProcessError {
    step: &'static str,
    what: String,
    #[source]
    source: io::Error,
}

impl ProcessError {
    pub(super) fn new(step: &'static str, what: impl ToString) -> impl FnOnce(io::Error) -> Self {
        let what = what.to_string();
        move |source| Self { step, what, source }
    }
}

impl ProcessConfig {
    /// The greeting that a process with this configuration sends.
    #[must_use]
    pub fn hello(&self) -> Hello {
        Hello {
            build: build(),
            listen: self.listen,
            domain: self.domain.clone(),
            ranges: self.ranges.iter().map(ToString::to_string).collect(),
            resolv_conf: self.resolv_conf.display().to_string(),
        }
    }

    fn settings(&self) -> Settings {
        Settings {
            domain: self.domain.trim_matches('.').to_lowercase(),
            address: self.listen.ip(),
            ranges: self.ranges.clone(),
        }
    }
}

/// Identifies the running binary by version, inode, size and modification time, so that builds of the same version
/// differ.
fn build() -> String {
    let file = fs::metadata("/proc/self/exe")
        .map(|file| format!("{}-{}-{}", file.ino(), file.size(), file.mtime()))
        .unwrap_or_default();
    format!("{} {file}", env!("CARGO_PKG_VERSION"))
}

/// Serves DNS until one of the exit conditions in the module documentation is met.
///
/// # Errors
/// [`ProcessError`] if startup fails.
pub async fn run(config: ProcessConfig) -> Result<(), ProcessError> {
    let mut dir = fs::DirBuilder::new();
    dir.recursive(true).mode(0o700);
    let failed = ProcessError::new("create", config.dir.display());
    dir.create(&config.dir).map_err(failed)?;
    let (sockets, start_mode) = sockets::acquire(&config).await?;
    let (feed, feed_id) = open_feed(&config.dir)?;
    let resolver =
        Arc::new(Resolver::new(config.settings(), super::clients::Clients::new(&config.dir)));
    let process = Arc::new(Process {
        hello: config.hello(),
        resolver,
        sockets,
        snapshot_received: Notify::new(),
        handed_over: Notify::new(),
        host_ports: watch::Sender::default(),
    });
    let listening = tokio::spawn(Arc::clone(&process).listen(feed));
    let relayed = TaskTracker::new();
    let relay = AbortOnDropHandle::new(tokio::spawn(relay::run(
        process.host_ports.subscribe(),
        relayed.clone(),
    )));
    if start_mode == sockets::StartMode::TookOver {
        process.wait_for_snapshot().await;
    }
    let mut serving = JoinSet::new();
    let (udp, tcp) = (&process.sockets.udp, &process.sockets.tcp);
    serving.spawn(Arc::clone(&process.resolver).serve_udp(Arc::clone(udp)));
    serving.spawn(Arc::clone(&process.resolver).serve_tcp(Arc::clone(tcp)));
    tracing::info!(listen = %config.listen, "DNS server started");
    tokio::select! {
        () = process.handed_over.notified() => {
            serving.abort_all();
            tracing::info!("handed the sockets over to a new DNS server process");
            tokio::time::sleep(DRAIN_TIME).await;
            drop(relay);
            relayed.close();
        }
        why = process.monitor(&config, feed_id) => tracing::info!(why, "DNS server is exiting"),
    }
    listening.abort();
    if relayed.is_closed() {
        // Should the successor die, the next one must be able to bind the DNS port.
        drop(process);
        tokio::time::timeout(RELAY_DRAIN_MAX, relayed.wait()).await.ok();
    }
    Ok(())
}

/// A file's device and inode, to detect that another file has replaced it.
type FileId = (u64, u64);

fn open_feed(dir: &Path) -> Result<(UnixListener, FileId), ProcessError> {
    let path = dir.join(FEED);
    let failed = || ProcessError::new("listen at", path.display());
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed()(error)),
        Ok(()) | Err(_) => {}
    }
    let feed = UnixListener::bind(&path).map_err(failed())?;
    let feed_id = file_id(&path).map_err(failed())?;
    let pid = dir.join(PID);
    fs::write(&pid, std::process::id().to_string())
        .map_err(ProcessError::new("write", pid.display()))?;
    Ok((feed, feed_id))
}

fn file_id(path: &Path) -> io::Result<FileId> {
    let file = fs::metadata(path)?;
    Ok((file.dev(), file.ino()))
}

struct Process {
    hello: Hello,
    resolver: Arc<Resolver>,
    sockets: Sockets,
    snapshot_received: Notify,
    handed_over: Notify,
    host_ports: watch::Sender<Vec<Forward>>,
}

impl Process {
    async fn listen(self: Arc<Self>, feed: UnixListener) {
        loop {
            match feed.accept().await {
                Ok((stream, _)) => {
                    let me = Arc::clone(&self);
                    tokio::spawn(async move {
                        if let Err(error) = me.handle_connection(stream).await {
                            tracing::warn!(%error, "cannot read DNS record updates from the agent");
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection from the agent; will retry");
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
            }
        }
    }

    /// Handles one connection from an agent or a successor until it closes.
    async fn handle_connection(&self, stream: UnixStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut hello = serde_json::to_vec(&self.hello)?;
        hello.push(b'\n');
        stream.write_all(&hello).await?;
        let mut listener = FeedReader::default();
        let mut text = Vec::new();
        loop {
            text.clear();
            let mut bounded = (&mut stream).take(LINE_MAX);
            if bounded.read_until(b'\n', &mut text).await? == 0 {
                return Ok(());
            }
            let line: Line = serde_json::from_slice(&text)?;
            if line == Line::HandOver {
                let sockets = [self.sockets.udp.as_fd(), self.sockets.tcp.as_fd()];
                skiff_util::pass_sockets::send(stream.get_ref(), sockets).await?;
                self.handed_over.notify_one();
                return Ok(());
            }
            if let Line::HostPorts(ports) = line {
                self.host_ports.send_replace(ports);
                continue;
            }
            self.resolver.update_records(|records| listener.apply(line, records));
            if self.resolver.is_complete() {
                self.snapshot_received.notify_one();
            }
        }
    }

    /// Waits for the first full snapshot of the records, so that a replacement process does not fail queries that the
    /// old process could answer.
    async fn wait_for_snapshot(&self) {
        let received = async {
            while !self.resolver.is_complete() {
                self.snapshot_received.notified().await;
            }
        };
        if tokio::time::timeout(FIRST_SNAPSHOT_TIMEOUT, received).await.is_err() {
            tracing::warn!(
                "the agent has sent no DNS records yet; lookups of Services fail until they arrive"
            );
        }
    }

    /// Reloads the upstream servers periodically. Returns the reason when the process should exit.
    async fn monitor(&self, config: &ProcessConfig, feed: FileId) -> &'static str {
        let mut read = None;
        let mut missing_since: Option<Instant> = None;
        loop {
            self.reload_upstreams(&config.resolv_conf, &mut read);
            match file_id(&config.dir.join(FEED)) {
                Ok(now) if now == feed => {}
                Ok(_) => return "another DNS server process has replaced this one",
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    return "the DNS server's directory was deleted";
                }
                // The pods of a node with a failed disk still need names.
                Err(_) => {}
            }
            if is_local_address(config.listen.ip()) {
                missing_since = None;
            } else if missing_since.get_or_insert_with(Instant::now).elapsed() > ADDRESS_MISSING_MAX
            {
                return "the DNS server's listen address no longer exists";
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn reload_upstreams(&self, path: &Path, read: &mut Option<String>) {
        // The file may be in the middle of being replaced. Try again at the next check.
        let Ok(text) = fs::read_to_string(path) else {
            return;
        };
        if read.as_ref() != Some(&text) {
            self.resolver.upstream.set_servers(&ResolvConf::parse(&text).servers);
            *read = Some(text);
        }
    }
}

/// Whether `address` is an address of this machine.
fn is_local_address(address: IpAddr) -> bool {
    let tried = StdUdpSocket::bind((address, 0));
    !tried.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}
