//! Keeps the kernel's nftables table in sync with the catalog and the network policies. Batches rapid updates, and
//! restores the table if another program changes it. The rules stay in place when the agent stops.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use skiff_api::Revision;
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::awaited::Outages;
use super::conntrack::{self, ChangedPort, Pending};
use super::events::{self, Stamp};
use super::{NftError, NodeView, Policies, Table, diff, hairpin, nft, reset, text};
use crate::catalog::Catalog;

/// Delay before retrying a failed update.
const RETRY: Duration = Duration::from_secs(2);

/// Minimum time between restores, so that a program that keeps removing the table cannot cause a busy loop.
const RESTORE_EVERY: Duration = Duration::from_secs(1);

/// The status message for when policies cannot be fully enforced.
const BYPASSED: &str = "network policies do not apply to traffic between pods on this node: run `modprobe br_netfilter`";

/// Keeps a node's nftables rules in sync.
pub struct RuleSyncer {
    /// The node that the rules are for.
    pub node: NodeView,
    /// The services and endpoints.
    pub catalog: watch::Receiver<Arc<Catalog>>,
    /// The network policies.
    pub policies: watch::Receiver<Arc<Policies>>,
    /// Output: the revision of the catalog whose rules are in the kernel.
    pub applied: watch::Sender<Revision>,
    /// Output: the policies whose rules are in the kernel.
    pub enforced: watch::Sender<Option<Arc<Policies>>>,
    /// Output: an error message while the rules are out of sync or not fully effective.
    pub state: watch::Sender<Result<(), String>>,
}

impl RuleSyncer {
    /// Syncs the rules until the future is dropped. Changes nothing until services and policies are loaded, so the
    /// rules of an earlier agent stay in effect until then.
    pub async fn run(self) {
        let epoch = epoch();
        let (tell, external_changes) = watch::channel(0);
        let table = text::bare_name(&self.node.table);
        let mut listening = JoinSet::new();
        listening.spawn(events::watch(table, epoch, tell));
        listening.spawn(hairpin::enable_hairpin(self.node.bridge.clone()));
        let mut work = SyncLoop {
            syncer: self,
            held: None,
            stamp: Stamp { epoch, number: 0 },
            pending: Pending::default(),
            removed: reset::Removed::default(),
            outages: Outages::default(),
            external_changes,
        };
        work.run().await;
    }
}

/// Removes a node's table ([`NodeView::table`]). Succeeds if it does not exist.
///
/// # Errors
/// [`NftError`] if `nft` fails.
pub async fn remove(table: &str) -> Result<(), NftError> {
    nft::apply(&text::removal(table)).await
}

/// The names of all tables of the `ip` family. Empty if `nft` is not installed.
///
/// # Errors
/// [`NftError`] if `nft` fails.
pub async fn tables() -> Result<Vec<String>, NftError> {
    let listed = match nft::run(&["list", "tables", "ip"], "").await {
        Err(NftError::Missing) => return Ok(Vec::new()),
        listed => listed?,
    };
    let names = listed.lines().filter_map(|line| line.strip_prefix("table ip "));
    Ok(names.map(|name| name.trim().to_owned()).collect())
}

/// The table that was applied last, and the inputs from which it was built.
struct AppliedTable {
    table: Table,
    catalog: Arc<Catalog>,
    policies: Arc<Policies>,
}

/// The table that is now in the kernel, and the service ports that may have stale conntrack entries.
type Updated = Result<(Table, Vec<ChangedPort>), NftError>;

struct SyncLoop {
    syncer: RuleSyncer,
    /// `None` if the state of the kernel's table is unknown.
    held: Option<AppliedTable>,
    stamp: Stamp,
    /// Ports with stale conntrack entries that are not deleted yet.
    pending: Pending,
    removed: reset::Removed,
    outages: Outages,
    /// Counts changes to the table by other programs.
    external_changes: watch::Receiver<u64>,
}

impl SyncLoop {
    async fn run(&mut self) {
        let mut restored = None;
        loop {
            let passed = self.pass().await;
            let retry = passed.is_err() || !self.pending.is_empty();
            if passed.as_ref().is_ok_and(|is_loaded| !is_loaded) {
                tracing::debug!(
                    "waiting for services and policies before applying the nftables rules"
                );
            } else {
                self.report(passed.map(drop));
            }
            tokio::select! {
                changed = self.syncer.catalog.changed() => if changed.is_err() { return },
                Ok(()) = self.syncer.policies.changed() => {}
                Ok(()) = self.external_changes.changed() => self.invalidate(&mut restored).await,
                () = sleep(RETRY), if retry => {}
            }
        }
    }

    /// Handles an external change: discards the cached table, so that the next pass replaces the whole table.
    async fn invalidate(&mut self, restored: &mut Option<Instant>) {
        if self.held.take().is_none() {
            return;
        }
        tracing::warn!("another program changed Skiff's nftables rules; restoring them");
        if let Some(last) = *restored {
            sleep_until(last + RESTORE_EVERY).await;
        }
        *restored = Some(Instant::now());
        self.external_changes.mark_unchanged();
    }

    /// Applies the current catalog and policies. Returns `false` if they are not loaded yet.
    async fn pass(&mut self) -> Result<bool, NftError> {
        let catalog = self.syncer.catalog.borrow_and_update().clone();
        let policies = self.syncer.policies.borrow_and_update().clone();
        if !catalog.synced || !policies.known {
            return Ok(false);
        }
        let before = self.held.as_ref().map(|held| &*held.policies);
        let host_ports = conntrack::changed_host_ports(before, &policies);
        // Take `held`, so that the kernel's state counts as unknown if the update fails.
        let (table, ports) = match self.held.take() {
            Some(held) => self.change(&held, &catalog, &policies).await?,
            None => self.replace(&catalog, &policies).await?,
        };
        self.pending.add(ports);
        self.pending.add(host_ports);
        self.pending.delete_stale(&self.syncer.node).await;
        let revision = catalog.revision;
        self.held = Some(AppliedTable { table, catalog, policies: Arc::clone(&policies) });
        let enforced = if self.is_bypassed() {
            Arc::new(policies.without_restricted_pods())
        } else {
            policies
        };
        self.syncer.enforced.send_replace(Some(enforced));
        self.syncer
            .applied
            .send_if_modified(|applied| std::mem::replace(applied, revision) != revision);
        Ok(true)
    }

    async fn change(
        &mut self,
        held: &AppliedTable,
        catalog: &Catalog,
        policies: &Arc<Policies>,
    ) -> Updated {
        let mut wanted = held.table.clone();
        let changed = catalog.changed_since(&held.catalog);
        for key in &changed {
            wanted.put_service(catalog, key);
        }
        if !Arc::ptr_eq(policies, &held.policies) {
            wanted.put_policies(policies);
        }
        for name in catalog.nodes_changed_since(&held.catalog) {
            wanted.put_node(catalog, &name);
        }
        let mut changes = diff(&held.table, &wanted);
        let gone = self.removed.gone(&held.catalog, catalog, &changed, Instant::now().into());
        changes.extend(gone.iter().map(reset::refusal));
        self.pending.gone.extend(gone);
        for key in &changed {
            changes.extend(self.outages.observe(catalog, key, Instant::now().into()));
        }
        if !changes.is_empty() {
            let script = text::transaction(&self.syncer.node.table, &changes);
            self.apply(script).await?;
        }
        let replicas = conntrack::replicas::changed(Some(&held.catalog), catalog, changed.iter());
        self.pending.replicas.extend(replicas);
        let ports = conntrack::changed_ports(Some(&held.catalog), catalog, changed.iter());
        Ok((wanted, ports))
    }

    async fn replace(&mut self, catalog: &Catalog, policies: &Policies) -> Updated {
        let table = super::table(catalog, &self.syncer.node, policies);
        self.apply(text::replace_table(&table)).await?;
        let all = || catalog.services().map(|service| &service.key);
        for key in all() {
            // A new table makes nobody wait.
            self.outages.observe(catalog, key, Instant::now().into());
        }
        self.pending.replicas = conntrack::replicas::changed(None, catalog, all());
        Ok((table, conntrack::changed_ports(None, catalog, all())))
    }

    async fn apply(&mut self, mut text: String) -> Result<(), NftError> {
        self.stamp.number += 1;
        text.push_str(&text::stamp(&self.syncer.node.table, self.stamp));
        nft::apply(&text).await
    }

    /// Whether policies exist and traffic within the bridge bypasses them.
    fn is_bypassed(&self) -> bool {
        let node = &self.syncer.node;
        node.same_bridge_masquerade && !self.syncer.policies.borrow().is_empty()
    }

    /// Publishes the result of a pass, and logs it if it changed.
    fn report(&self, passed: Result<(), NftError>) {
        let now = match passed {
            Err(error) => Err(Chain(&error).to_string()),
            Ok(()) if self.is_bypassed() => Err(BYPASSED.to_owned()),
            Ok(()) => Ok(()),
        };
        self.syncer.state.send_if_modified(|state| {
            if *state == now {
                return false;
            }
            match &now {
                Ok(()) => tracing::info!("the nftables rules are in sync"),
                Err(error) => {
                    tracing::error!(%error, "the nftables rules are not fully in effect")
                }
            }
            *state = now;
            true
        });
    }
}

/// An ID for this run of the agent, used to recognize its own nftables transactions. It almost certainly differs from
/// the ID of every earlier run on this machine.
fn epoch() -> u32 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let nanos = now.map(|now| now.subsec_nanos()).unwrap_or_default();
    nanos ^ std::process::id().rotate_left(16)
}
