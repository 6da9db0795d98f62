//! `skiff clone`: a restore under a new name, of objects that `confine` has changed. It never writes to a namespace that
//! exists, and creates nothing unless the data fits.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::{Key, Kind, json};
use skiff_client::{Client, Request};
use skiff_engine::policy::backup::catalog::{Backup, Coverage};
use skiff_engine::policy::network::{CONFIG_NAME, CONFIG_NAMESPACE, Settings};

use super::confine::Confinement;
use super::{Plan, Report, Repository, Restore, Scope, policy};
use crate::admin::backup::OUTAGE_MAX;
use crate::args::{BackupRestoreArgs, CloneArgs, Connection};
use crate::client::connect::{self, Cluster};
use crate::output::{age, error::CliError, print, progress::size};

/// A clone leaves this part of each disk free. With less, a node may purge its trash and evict pods.
const RESERVE_PERCENT: u64 = 10;

/// What a clone is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::admin::backup) enum Purpose {
    /// `skiff clone`.
    Use,
    /// A test of the newest backup.
    Drill,
}

pub(crate) async fn run(connection: &Connection, args: &CloneArgs) -> Result<(), CliError> {
    let cluster = connect::connect(connection)?;
    let new = &args.new;
    let remedy = format!("run `skiff delete namespace {new}`, and clone again");
    // Before this check, the namespace may be somebody else's.
    check_names(&cluster.client, args).await?;
    let report = tokio::select! {
        report = Box::pin(fill(&cluster, args, Purpose::Use)) => report?,
        Ok(()) = crate::process::until_stopped() => {
            return Err(CliError::Failed(format!("the clone was interrupted; {remedy}")));
        }
    };
    let advice = format!("the clone is incomplete; repair the causes, {remedy}");
    report.print(args.output, &advice)?;
    print::note(&format!(
        "Namespace {new} and its data will be deleted in {}",
        age::human(args.ttl)
    ));
    Ok(())
}

pub(in crate::admin::backup) async fn create(
    cluster: &Cluster,
    args: &CloneArgs,
    purpose: Purpose,
) -> Result<Report, CliError> {
    check_names(&cluster.client, args).await?;
    fill(cluster, args, purpose).await
}

async fn fill(cluster: &Cluster, args: &CloneArgs, purpose: Purpose) -> Result<Report, CliError> {
    let client = &cluster.client;
    let network = Key::new(Kind::ConfigMap, CONFIG_NAMESPACE, CONFIG_NAME);
    let network: Value = client.get_opt(&network).await?.unwrap_or_default();
    let confinement = Confinement {
        args,
        purpose,
        pod_range: Settings::of(json::at(&network, "/data")).pods,
    };
    let scope = Scope::Namespace {
        from: args.original.clone(),
        to: args.new.clone(),
    };
    let mut restore = BackupRestoreArgs {
        at: args.at.clone(),
        timeout: OUTAGE_MAX,
        takes_newest: true,
        ..BackupRestoreArgs::default()
    };
    restore.source.schedule.clone_from(&args.schedule);
    let repository = match args.at.is_some() || purpose == Purpose::Drill {
        true => Some(Repository::of(cluster, &restore.source).await?),
        false => None,
    };
    Box::pin(super::restore(
        client,
        repository.as_ref(),
        &restore,
        &scope,
        Some(&confinement),
    ))
    .await
}

async fn check_names(client: &Client, args: &CloneArgs) -> Result<(), CliError> {
    let new = &args.new;
    if args.original == policy::NAMESPACE {
        return Err(CliError::usage(
            "kube-system cannot be cloned, because it has the cluster's credentials",
        ));
    }
    if new.is_empty() || *new == args.original {
        return Err(CliError::usage("the clone needs a name of its own"));
    }
    match client
        .get_opt::<Value>(&Key::cluster(Kind::Namespace, new))
        .await?
    {
        Some(_) => Err(CliError::Failed(format!(
            "namespace {new} exists, and a clone needs a new one"
        ))),
        None => Ok(()),
    }
}

/// Refuses a drill of a backup that lacks a claim. A restore would take that claim from an earlier backup.
pub(super) fn check_complete(backup: &Backup, namespace: &str) -> Result<(), CliError> {
    let is_own = |claim: &&str| claim.split('/').next() == Some(namespace);
    let Some(claim) = backup.claims_that_are(Coverage::Missing).find(is_own) else {
        return Ok(());
    };
    Err(CliError::Failed(format!(
        "backup {} is partial: it lacks claim {claim}, which failed or is still being saved; see `skiff backup list`",
        backup.id
    )))
}

impl Restore<'_> {
    /// Fails unless every node has room for the claims that it gets.
    pub(super) async fn check_space(&self, plan: &Plan<'_>) -> Result<(), CliError> {
        let mut sizes: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for fill in plan.items.iter().filter_map(|item| item.fill.as_ref()) {
            let node = fill
                .node
                .as_ref()
                .and_then(|old| self.record.nodes.get(old));
            if let Some((node, (_, data))) = node.zip(fill.source) {
                sizes.entry(node).or_default().push(data.bytes);
            }
        }
        for (node, mut sizes) in sizes {
            // A node makes a temporary copy of a running claim, one at a time.
            let temporary = sizes.iter().copied().max();
            sizes.extend(temporary.filter(|_| self.repository.is_none()));
            let needed = sizes.into_iter().fold(0, u64::saturating_add);
            let request = Request::get(format!("/api/v1/nodes/{node}/proxy/stats/summary"));
            let room = room(&self.client.json(request).await?).ok_or_else(|| {
                CliError::Failed(format!("node {node} does not report its free space"))
            })?;
            if needed > room {
                return Err(CliError::Failed(format!(
                    "not enough space on node {node}: the clone needs {}, but only {} is free above the reserve of {RESERVE_PERCENT}%",
                    size(needed),
                    size(room)
                )));
            }
        }
        Ok(())
    }
}

/// The bytes that a clone may take on the node with this summary.
fn room(summary: &Value) -> Option<u64> {
    let available = json::at(summary, "/node/fs/availableBytes").as_u64()?;
    let capacity = json::at(summary, "/node/fs/capacityBytes").as_u64()?;
    Some(available.saturating_sub(capacity / 100 * RESERVE_PERCENT))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_tenth_of_the_disk_stays_free() {
        for (available, expected) in [(Some(300), Some(200)), (Some(50), Some(0)), (None, None)] {
            let summary = serde_json::json!({"node": {"fs": {"capacityBytes": 1000, "availableBytes": available}}});
            assert_eq!(super::room(&summary), expected, "{available:?}");
        }
    }
}
