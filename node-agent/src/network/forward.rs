//! Keeps the kernel forwarding pod traffic, and keeps the iptables rules that accept it (`accept.rs`).
//!
//! The `iptables` program is used, not `nft`: Docker and ufw use it too, so all of them write to the
//! same tables whichever of its two backends the machine has.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use skiff_network::catalog::Cidr;
use tokio::sync::watch;

use super::accept::{self, Chain, Step};
use super::program::{self, Failed, find};
use super::settings::Settings;
use super::state::{self, NetworkState, Part};
use super::sysctl;

/// How often settings and rules are looked at: nobody tells when an Engine or an administrator has
/// changed them.
pub(super) const RECHECK: Duration = Duration::from_secs(5);

/// Held while rules are looked for and added, so that agents which share a machine add each once.
const TURN: &str = "/run/skiff-forward.lock";
/// How often the turn is asked for, and what lies between.
const TURN_TRIES: u32 = 50;
const TURN_PAUSE: Duration = Duration::from_millis(100);

/// How long `iptables` may wait for others that hold its lock, in seconds.
const LOCK_SECONDS: &str = "5";

/// Keeps settings and rules for as long as it is polled.
pub(super) async fn keep(settings: &Settings, state: &watch::Sender<NetworkState>) {
    let mut known = None;
    sysctl::load_br_netfilter(Path::new(sysctl::BRIDGED), find("modprobe")).await;
    loop {
        let kernel = sysctl::ensure(&[sysctl::FORWARD, sysctl::BRIDGED]).err();
        let rules = match find("iptables") {
            Some(iptables) => ensure(&iptables, settings.pod_cidr).await,
            None => is_filtered().await.then(|| NO_IPTABLES.to_owned()),
        };
        let all: Vec<String> = kernel.into_iter().chain(rules).collect();
        let why = (!all.is_empty()).then(|| all.join("; "));
        if why != known {
            match &why {
                Some(why) => tracing::warn!(why, "pods' packets may be dropped; will retry"),
                None => tracing::info!("pods' packets are forwarded again"),
            }
        }
        state::trouble(state, Part::Forwarding, why.clone());
        known = why;
        tokio::time::sleep(RECHECK).await;
    }
}

/// What is wrong where the Engine's rules are there and the program for them is not.
const NO_IPTABLES: &str = "the program iptables is not installed (on Debian: apt-get install iptables), \
                           so the Docker Engine's own rules may drop what pods send";

/// Whether anybody has made rules as `iptables` does, with either of its backends.
async fn is_filtered() -> bool {
    const TABLE: &str = "filter";
    let old = std::fs::read_to_string("/proc/net/ip_tables_names").unwrap_or_default();
    let new = skiff_network::rules::tables().await.unwrap_or_default();
    old.lines().any(|name| name == TABLE) || new.iter().any(|name| name == TABLE)
}

/// Says which programs the node lacks, and what does not work without them.
pub(crate) fn tell_missing() {
    let needed = [
        ("nft", "nftables", "services and network policies"),
        ("iptables", "iptables", "packets between nodes"),
    ];
    for (program, package, what) in needed {
        if find(program).is_none() {
            tracing::warn!(
                "the program {program} is not installed (on Debian: apt-get install {package}); \
                 without it {what} do not work on this node"
            );
        }
    }
}

/// Puts the rules where they belong, and returns the first error. One chain's does not keep the others from theirs.
async fn ensure(iptables: &Path, pods: Cidr) -> Option<String> {
    let mut first = None;
    for chain in Chain::ALL {
        let plan = |listed: &str| match accept::jumps_to_docker_user(listed) {
            true => Vec::new(),
            false => accept::steps(chain, listed, pods),
        };
        first = first.or(change(iptables, chain, plan).await.err());
    }
    first.map(|error| error.to_string())
}

/// Removes the rules for a cluster's pods.
pub(crate) async fn remove(pods: Cidr) -> Result<(), String> {
    let Some(iptables) = find("iptables") else {
        return Ok(());
    };
    for chain in Chain::ALL {
        let plan = |listed: &str| accept::removal(chain, listed, pods);
        let removed = change(&iptables, chain, plan).await;
        removed.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Takes the steps that `plan` derives from a chain's listing.
async fn change(
    iptables: &Path,
    chain: Chain,
    plan: impl Fn(&str) -> Vec<Step>,
) -> Result<(), Failed> {
    // Most of the time there is nothing to do, and that needs no lock.
    if pending(iptables, chain, &plan).await?.is_empty() {
        return Ok(());
    }
    let _turn = turn().await;
    for step in pending(iptables, chain, &plan).await? {
        let args: Vec<&str> = step.iter().map(String::as_str).collect();
        run(iptables, chain, &args).await?;
        let (table, step) = (chain.table(), step.join(" "));
        tracing::info!(table, step, "changed an iptables rule for pod traffic");
    }
    Ok(())
}

async fn pending(
    iptables: &Path,
    chain: Chain,
    plan: &impl Fn(&str) -> Vec<Step>,
) -> Result<Vec<Step>, Failed> {
    match run(iptables, chain, &["-S", chain.name()]).await {
        Ok(listed) => Ok(plan(&listed)),
        // There is no such chain or table, so nothing is dropped there.
        Err(Failed::Exit(_)) => Ok(Vec::new()),
        Err(error @ Failed::NotRun(_)) => Err(error),
    }
}

async fn run(iptables: &Path, chain: Chain, args: &[&str]) -> Result<String, Failed> {
    let common = ["-w", LOCK_SECONDS, "-t", chain.table()];
    program::run(iptables, &[&common, args].concat()).await
}

/// Waits for this agent's turn, but not for ever: whoever has it may be frozen. Without it, or where
/// no such file can be, a rule may come to stand there twice, which does no harm.
async fn turn() -> Option<File> {
    let mut options = File::options();
    let file = options.create(true).truncate(false).write(true).open(TURN);
    let file = file.ok()?;
    for _ in 0..TURN_TRIES {
        match file.try_lock() {
            Ok(()) => return Some(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(TURN_PAUSE).await,
            Err(TryLockError::Error(_)) => return None,
        }
    }
    None
}
