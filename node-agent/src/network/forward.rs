//! Keeps IP forwarding enabled, and maintains the iptables rules that accept pod traffic (see the `accept` module).
//!
//! Uses the `iptables` program instead of `nft`, as Docker and ufw do. All of them then write to the same tables,
//! whichever iptables backend the machine has.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::{Duration, Instant};

use skiff_network::catalog::Cidr;
use skiff_network::routes::{Mode, Overlay};
use skiff_util::ticks::next_tick;

use super::accept::{self, Chain, IptablesCall};
use super::program::{self, ProgramError, find};
use super::settings::Settings;
use super::state::{self, NetworkComponent};
use super::{Network, sysctl, wireguard};

/// Interval between checks of whether Docker or an administrator has changed the sysctls or the rules.
pub(super) const RECHECK: Duration = Duration::from_secs(5);

/// Rules that have not changed are still listed this often, because a listing that fails looks like a missing chain.
const LISTING_VALID: Duration = Duration::from_secs(60);

/// The names of the tables of iptables' legacy backend.
const LEGACY_TABLES: &str = "/proc/net/ip_tables_names";

/// Lock file held while rules are listed and added, so that agents on the same machine do not add duplicates.
const LOCK_FILE: &str = "/run/skiff-forward.lock";
/// Number of attempts to take the lock, and the delay between them.
const LOCK_ATTEMPTS: u32 = 50;
const LOCK_RETRY: Duration = Duration::from_millis(100);

/// How long `iptables` waits for its own lock (`-w`), in seconds.
const LOCK_SECONDS: &str = "5";

/// Maintains the sysctls and rules until dropped.
pub(super) async fn maintain(network: &Network, settings: &Settings) {
    let mut known = None;
    let mut verified = None;
    sysctl::load_br_netfilter(Path::new(sysctl::BRIDGED), find("modprobe")).await;
    loop {
        let kernel = sysctl::ensure(&[sysctl::FORWARD, sysctl::BRIDGED]).err();
        let rules = ensure_if_changed(network, settings.pod_cidr, &mut verified).await;
        let all: Vec<String> = kernel.into_iter().chain(rules).collect();
        let why = (!all.is_empty()).then(|| all.join("; "));
        if why != known {
            match &why {
                Some(why) => tracing::warn!(
                    why,
                    "cannot set up forwarding, so pod traffic may be dropped; will retry"
                ),
                None => tracing::info!("forwarding of pod traffic works again"),
            }
        }
        state::set_error(&network.state, NetworkComponent::Forwarding, why.clone());
        known = why;
        next_tick(RECHECK).await;
    }
}

/// A ruleset in which nothing was missing.
struct Verified {
    generation: u32,
    at: Instant,
}

/// Installs the rules and returns the first error, unless the ruleset is as `verified`. A listing starts four processes.
async fn ensure_if_changed(
    network: &Network,
    pods: Cidr,
    verified: &mut Option<Verified>,
) -> Option<String> {
    let generation = generation().await;
    let is_current =
        |last: &Verified| Some(last.generation) == generation && last.at.elapsed() < LISTING_VALID;
    if verified.as_ref().is_some_and(is_current) {
        return None;
    }
    let error = match find("iptables") {
        Some(iptables) => ensure(&iptables, network, pods).await,
        None => is_filtered().await.then(|| NO_IPTABLES.to_owned()),
    };
    *verified = generation
        .filter(|_| error.is_none())
        .map(|generation| Verified { generation, at: Instant::now() });
    error
}

/// The generation of the ruleset; `None` if the legacy backend is in use, which does not count its changes.
async fn generation() -> Option<u32> {
    if !legacy_tables().is_empty() {
        return None;
    }
    skiff_network::rules::generation().await.ok()
}

fn legacy_tables() -> String {
    std::fs::read_to_string(LEGACY_TABLES).unwrap_or_default()
}

/// The error when iptables rules exist but the `iptables` program does not.
const NO_IPTABLES: &str = "iptables is not installed (on Debian: apt-get install iptables), so Docker's own rules may drop pod \
     traffic";

/// Whether an iptables `filter` table exists, in either the legacy or the nftables backend.
async fn is_filtered() -> bool {
    const TABLE: &str = "filter";
    let old = legacy_tables();
    let new = skiff_network::rules::tables().await.unwrap_or_default();
    old.lines().any(|name| name == TABLE) || new.iter().any(|name| name == TABLE)
}

/// Warns about each required program that is missing, and the features that depend on it.
pub(crate) fn warn_missing_programs() {
    let needed = [
        ("nft", "nftables", "services and network policies"),
        ("iptables", "iptables", "connections between pods on different nodes"),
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

/// Installs the rules in all chains and returns the first error. An error in one chain does not skip the others.
async fn ensure(iptables: &Path, network: &Network, pods: Cidr) -> Option<String> {
    let (overlay, is_open) = (network.overlay, network.mode == Mode::Wireguard);
    let mut first = None;
    for chain in Chain::ALL {
        let compute_steps = |listed: &str| {
            if accept::jumps_to_docker_user(listed) {
                Vec::new()
            } else if chain == Chain::Input {
                let port = wireguard::port_steps(listed, overlay, is_open);
                [accept::steps(chain, listed, pods), port].concat()
            } else {
                accept::steps(chain, listed, pods)
            }
        };
        first = first.or(change(iptables, chain, compute_steps).await.err());
    }
    first.map(|error| error.to_string())
}

/// Removes the iptables rules for a cluster's pod range and WireGuard port.
pub(crate) async fn remove(pods: Cidr, overlay: Overlay) -> Result<(), String> {
    let Some(iptables) = find("iptables") else {
        return Ok(());
    };
    for chain in Chain::ALL {
        let compute_steps = |listed: &str| {
            let port = wireguard::port_steps(listed, overlay, false);
            [accept::removal(chain, listed, pods), port].concat()
        };
        let removed = change(&iptables, chain, compute_steps).await;
        removed.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Runs the `iptables` commands that `compute_steps` computes from the chain's listing.
async fn change(
    iptables: &Path,
    chain: Chain,
    compute_steps: impl Fn(&str) -> Vec<IptablesCall>,
) -> Result<(), ProgramError> {
    // Usually there is nothing to change, so check before taking the lock.
    if pending(iptables, chain, &compute_steps).await?.is_empty() {
        return Ok(());
    }
    let _lock = take_lock().await;
    for step in pending(iptables, chain, &compute_steps).await? {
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
    compute_steps: &impl Fn(&str) -> Vec<IptablesCall>,
) -> Result<Vec<IptablesCall>, ProgramError> {
    match run(iptables, chain, &["-S", chain.name()]).await {
        Ok(listed) => Ok(compute_steps(&listed)),
        // The chain or table does not exist, so it cannot drop anything.
        Err(ProgramError::Exit(_)) => Ok(Vec::new()),
        Err(error @ ProgramError::NotRun(_)) => Err(error),
    }
}

async fn run(iptables: &Path, chain: Chain, args: &[&str]) -> Result<String, ProgramError> {
    let common = ["-w", LOCK_SECONDS, "-t", chain.table()];
    program::run(iptables, &[&common, args].concat()).await
}

/// Takes the lock file, with a timeout because its holder may be frozen. Returns `None` if the lock is unavailable.
/// Proceeding without it may duplicate a rule, which is harmless.
async fn take_lock() -> Option<File> {
    let mut options = File::options();
    options.create(true).truncate(false).write(true);
    let file = options.open(LOCK_FILE).ok()?;
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => return Some(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_RETRY).await,
            Err(TryLockError::Error(_)) => return None,
        }
    }
    None
}
