//! Starts the DNS server process and connects to it.

use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use skiff_network::dns::feed::Hello;
use skiff_network::dns::process::{FEED, ProcessConfig};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::DnsServerError;

/// How long a running DNS server may take to send its hello message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a new DNS server may take to send its hello message. It may first have to kill a hung predecessor.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The DNS server's log is truncated at startup if it exceeds this many bytes.
const LOG_MAX: u64 = 1 << 20;

/// The DNS server process that this agent started, if any.
pub(super) struct DnsProcess {
    program: PathBuf,
    dir: PathBuf,
    /// When this is replaced, the runtime reaps the old process after it has exited.
    running: Option<Child>,
}

/// Connects to the DNS server that uses `dir`, and reads its hello message.
pub(super) async fn connect(dir: &Path) -> io::Result<(BufReader<UnixStream>, Hello)> {
    let greeted = async {
        let stream = UnixStream::connect(dir.join(FEED)).await?;
        let mut stream = BufReader::new(stream);
        let mut text = String::new();
        stream.read_line(&mut text).await?;
        Ok((stream, serde_json::from_str(&text)?))
    };
    timeout(HELLO_TIMEOUT, greeted).await?
}

impl DnsProcess {
    pub(super) fn new(program: &Path, dir: &Path) -> Self {
        Self { program: program.to_owned(), dir: dir.to_owned(), running: None }
    }

    /// Waits until `address` is assigned to this machine.
    pub(super) async fn wait_for_address(&self, address: IpAddr) {
        while UdpSocket::bind((address, 0)).is_err() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Spawns a DNS server. It gets its configuration only through its arguments.
    pub(super) fn start(&mut self, config: &ProcessConfig) -> Result<(), DnsServerError> {
        let log = self
            .log()
            .map_err(|source| DnsServerError::Directory { path: self.dir.clone(), source })?;
        let ranges: Vec<String> = config.ranges.iter().map(ToString::to_string).collect();
        let mut command = Command::new(&self.program);
        command
            .arg0("skiff")
            .arg("dns")
            .args(["--listen", &config.listen.to_string()])
            .arg("--dir")
            .arg(&config.dir)
            .args(["--cluster-domain", &config.domain])
            .arg("--resolv-conf")
            .arg(&config.resolv_conf)
            // Clear the environment, which may contain the agent's join token.
            .env_clear()
            .envs(std::env::var_os("SKIFF_LOG").map(|filter| ("SKIFF_LOG", filter)))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        if !ranges.is_empty() {
            command.args(["--range", &ranges.join(",")]);
        }
        let running = command
            .spawn()
            .map_err(|source| DnsServerError::Start { program: self.program.clone(), source })?;
        tracing::info!(pid = running.id(), listen = %config.listen, "started the DNS server");
        self.running = Some(running);
        Ok(())
    }

    fn log(&self) -> io::Result<File> {
        let mut dir = fs::DirBuilder::new();
        dir.recursive(true).mode(0o700).create(&self.dir)?;
        let path = self.dir.join("log");
        let mut open = File::options();
        if fs::metadata(&path).is_ok_and(|log| log.len() > LOG_MAX) {
            open.write(true).truncate(true);
        } else {
            open.append(true);
        }
        open.create(true).open(path)
    }

    /// Waits until the newly started DNS server sends the expected hello message.
    pub(super) async fn await_hello(
        &mut self,
        wanted: &Hello,
    ) -> Result<BufReader<UnixStream>, DnsServerError> {
        let until = Instant::now() + START_TIMEOUT;
        while Instant::now() < until {
            // The previous DNS server may still own the socket, so check that the hello message is the new one's.
            if let Ok((stream, hello)) = connect(&self.dir).await
                && hello == *wanted
            {
                return Ok(stream);
            }
            if self.reap() {
                return Err(DnsServerError::Exited { last: self.last_log_line() });
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(DnsServerError::Timeout)
    }

    /// Reaps the child process if it has exited. Returns whether no child is running.
    pub(super) fn reap(&mut self) -> bool {
        let ended = match &mut self.running {
            Some(running) => running.try_wait().is_ok_and(|ended| ended.is_some()),
            None => true,
        };
        if ended {
            self.running = None;
        }
        ended
    }

    fn last_log_line(&self) -> String {
        let text = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        text.lines().last().unwrap_or("its log is empty").to_owned()
    }
}
