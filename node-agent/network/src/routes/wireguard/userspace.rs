//! Starts `wireguard-go`, and configures it through its socket with WireGuard's cross-platform text protocol.
//!
//! The process is a daemon that outlives the agent. It exits when its device is deleted, and the device disappears when
//! it exits, so the agent tracks only the device.

use std::fmt::Write as _;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::config::{Config, Update};
use super::{PrivateKey, PublicKey, WireguardError};
use crate::catalog::Cidr;

/// Timeout for starting the program, and for one request. Both normally take milliseconds.
const TIME_MAX: Duration = Duration::from_secs(20);

/// Maximum size of a response. A peer takes about 350 bytes.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

fn socket(device: &str) -> PathBuf {
    format!("/var/run/wireguard/{device}.sock").into()
}

/// Starts `wireguard-go`. The device and its socket exist when this returns.
pub(super) async fn start(device: &str) -> Result<(), WireguardError> {
    let mut command = Command::new("wireguard-go");
    command
        .arg(device)
        // Clear the environment, which may contain the agent's join token.
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .current_dir("/")
        // Ctrl-C in the agent's terminal must not reach it.
        .process_group(0)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = timeout(TIME_MAX, command.output()).await;
    let output = match output.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(WireguardError::Missing),
        output => output.map_err(WireguardError::Start),
    }?;
    if output.status.success() {
        tracing::info!(device, "the kernel has no WireGuard; started wireguard-go");
        return Ok(());
    }
    // It logs errors to standard output.
    let log = String::from_utf8_lossy(&output.stdout);
    let why = log.lines().last().map(str::to_owned).unwrap_or_else(|| output.status.to_string());
    Err(WireguardError::Start(io::Error::other(why)))
}

/// Removes the socket that a killed process leaves behind.
pub(super) fn remove_socket(device: &str) {
    if let Err(error) = std::fs::remove_file(socket(device)) {
        tracing::debug!(%error, device, "cannot remove the socket of wireguard-go");
    }
}

/// Reads a device's configuration.
pub(super) async fn get(device: &str) -> io::Result<Config> {
    Ok(parse(&request(device, "get=1\n\n").await?))
}

/// Applies an update. After an error, a part of it may be in effect.
pub(super) async fn set(device: &str, update: &Update) -> io::Result<()> {
    request(device, &encode(update)).await.map(drop)
}

/// Sends a request, and returns the lines of the response that precede its error number.
async fn request(device: &str, text: &str) -> io::Result<Vec<String>> {
    let exchange = async {
        let mut stream = UnixStream::connect(socket(device)).await?;
        stream.write_all(text.as_bytes()).await?;
        let mut response = BufReader::new(stream.take(RESPONSE_BYTES_MAX)).lines();
        let mut lines = Vec::new();
        while let Some(line) = response.next_line().await? {
            match line.strip_prefix("errno=").map(str::parse::<i32>) {
                None => lines.push(line),
                Some(Ok(0)) => return Ok(lines),
                Some(Ok(code)) => return Err(io::Error::from_raw_os_error(code.saturating_abs())),
                Some(Err(error)) => return Err(io::Error::other(error)),
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    };
    timeout(TIME_MAX, exchange).await?
}

fn encode(update: &Update) -> String {
    let mut text = "set=1\n".to_owned();
    if let Some(key) = &update.key {
        writeln!(text, "private_key={}", hex::encode(key.0)).ok();
    }
    if let Some(port) = update.port {
        writeln!(text, "listen_port={port}").ok();
    }
    for (key, peer) in &update.peers {
        writeln!(text, "public_key={}", hex::encode(key.0)).ok();
        let Some(peer) = peer else {
            text.push_str("remove=true\n");
            continue;
        };
        if let Some(endpoint) = peer.endpoint {
            writeln!(text, "endpoint={endpoint}").ok();
        }
        text.push_str("replace_allowed_ips=true\n");
        for range in &peer.allowed {
            writeln!(text, "allowed_ip={range}").ok();
        }
    }
    text + "\n"
}

/// Parses the response to `get`. A value that cannot be read counts as unset, so the next update overwrites it.
pub(super) fn parse(lines: &[String]) -> Config {
    let bytes = |text: &str| <[u8; 32]>::try_from(hex::decode(text).ok()?).ok();
    let mut config = Config::default();
    let mut current = None;
    for (name, value) in lines.iter().filter_map(|line| line.split_once('=')) {
        if name == "public_key" {
            current = bytes(value).map(PublicKey);
        }
        let peer = current.map(|key| config.peers.entry(key).or_default());
        match (name, peer) {
            ("private_key", _) => config.key = bytes(value).map(PrivateKey),
            ("listen_port", _) => config.port = value.parse().unwrap_or_default(),
            ("endpoint", Some(peer)) => peer.endpoint = value.parse().ok(),
            ("allowed_ip", Some(peer)) => peer.allowed.extend(value.parse::<Cidr>().ok()),
            _ => {}
        }
    }
    config
}
