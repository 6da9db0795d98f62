//! Gives existing claims the size and the copies that the Compose file asks for. One gets smaller only as it becomes
//! replicated, and none loses its replication.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, json, quantity};
use skiff_client::{Patch, WriteOptions};
use skiff_engine::policy::replicated::{CLASS, CONVERTED, COPIES};
use skiff_objects::PersistentVolumeClaim;
use skiff_operations::Progress;
use skiff_operations::data::Session;
use skiff_operations::data::replace::{Goal, NewData, Pods, Replaced, Replacement};
use skiff_records::lease::{Hold, LeaseId};

use crate::admin::volume::Claim;
use crate::client::connect::Cluster;
use crate::compose::convert::{Conversion, Wish};
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::operation;

/// How long a release waits for the pods that have stopped for a copy.
const RESTART_WAIT: Duration = Duration::from_secs(60);

/// What happens to an existing claim.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    claim: String,
    new_bytes: Option<i64>,
    copies: Option<u8>,
    /// Whether it is local, and becomes replicated.
    is_converted: bool,
}

pub(in crate::compose) fn is_replicated(claim: &PersistentVolumeClaim) -> bool {
    claim.spec().storage_class_name() == CLASS
        || claim.metadata().annotations().text(CONVERTED) == "true"
}

impl Change {
    /// Also returns what cannot be done.
    fn of(name: &str, claim: &PersistentVolumeClaim, wish: Wish) -> (Self, Option<String>) {
        let bytes = quantity::units(claim.spec().resources().requests().text("storage"))
            .unwrap_or_default();
        let copies = claim.metadata().annotations().text(COPIES).parse().ok();
        let is_converted = wish.replicas().is_some() && !is_replicated(claim);
        let change = Self {
            claim: name.to_owned(),
            new_bytes: wish
                .bytes
                .filter(|wanted| *wanted > bytes || *wanted < bytes && is_converted),
            copies: wish.replicas().filter(|count| Some(*count) != copies),
            is_converted,
        };
        let limit = if wish.copies == Some(1) && is_replicated(claim) {
            Some(format!("the volume {name} stays replicated"))
        } else {
            let size = quantity::format_bytes(bytes);
            let smaller = wish.bytes.filter(|wanted| *wanted < bytes && !is_converted);
            smaller.map(|_| format!("the volume {name} cannot shrink, and keeps its {size}"))
        };
        (change, limit)
    }

    /// One line for each of its parts.
    pub(super) fn lines(&self) -> Vec<String> {
        let claim = &self.claim;
        let size = self.new_bytes.map(quantity::format_bytes);
        let lines = [
            size.map(|size| {
                if self.is_converted {
                    format!("The volume {claim} gets a size of {size}.")
                } else {
                    format!("The volume {claim} grows to {size}.")
                }
            }),
            self.copies.map(|count| format!("The volume {claim} gets {count} copies.")),
            self.is_converted
                .then(|| format!("The services that use {claim} stop while its data is copied.")),
        ];
        lines.into_iter().flatten().collect()
    }

    fn patch(&self) -> Option<Value> {
        let mut fields = serde_json::Map::new();
        if let Some(size) = self.new_bytes.map(quantity::format_bytes) {
            fields.insert("spec".into(), json!({"resources": {"requests": {"storage": size}}}));
        }
        if let Some(count) = self.copies {
            fields.insert("metadata".into(), json!({"annotations": {COPIES: count.to_string()}}));
        }
        (!fields.is_empty()).then(|| fields.into())
    }
}

/// The changes that the file asks for. Warns of those that are not possible.
pub(super) async fn changes(
    cluster: &Cluster,
    conversion: &Conversion,
) -> Result<Vec<Change>, CliError> {
    let mut changes = Vec::new();
    let wishes = conversion.wishes.iter();
    for (name, wish) in wishes.filter(|(_, wish)| **wish != Wish::default()) {
        let key = cluster.key(Kind::PersistentVolumeClaim, name);
        let Some(claim) = cluster.client.get_opt(&key).await? else {
            continue;
        };
        let (change, limit) = Change::of(name, &claim, *wish);
        limit.iter().for_each(|limit| print::warning(limit));
        changes.push(change);
    }
    Ok(changes)
}

/// Carries the changes out. The pods of a converted claim stop while it is copied, and start again however that ends.
pub(super) async fn apply(
    cluster: &Cluster,
    changes: &[Change],
    lease: &LeaseId,
    timeout: Duration,
) -> Result<(), CliError> {
    let mut converted = Vec::new();
    for change in changes {
        change.lines().iter().for_each(|line| print::note(line));
        let key = cluster.key(Kind::PersistentVolumeClaim, &change.claim);
        if change.is_converted {
            converted.push(Claim::at(&cluster.client, key.clone()).await?);
        }
        if let Some(patch) = change.patch().map(Patch::Merge) {
            let options = WriteOptions::default();
            let _: Value = cluster.client.patch(&key, None, &patch, &options).await?;
        }
    }
    if converted.is_empty() {
        return Ok(());
    }
    Box::pin(convert(cluster, &converted, lease, timeout)).await
}

async fn convert(
    cluster: &Cluster,
    claims: &[Claim],
    lease: &LeaseId,
    timeout: Duration,
) -> Result<(), CliError> {
    let names = claims.iter().map(|claim| claim.key.name.to_string()).collect();
    let replacement = Replacement {
        claims: claims
            .iter()
            .map(|claim| NewData { claim: claim.key.clone(), node: None, goal: Goal::Conversion })
            .collect(),
        pods: Pods::Users,
        hold: Some((lease.clone(), Hold { claims: names, ..Hold::default() })),
        leases: vec![lease.clone()],
        timeout,
        ..Replacement::default()
    };
    let sources =
        claims.iter().map(|claim| (claim.key.clone(), format!("pv/{}", json::name(&claim.volume))));
    let replaced = copy(cluster, &replacement, &sources.collect::<Vec<_>>()).await?;
    operation::session(cluster).name_former_data(&replaced);
    for claim in claims {
        Claim::at(&cluster.client, claim.key.clone()).await?.until_copied().await?;
    }
    Ok(())
}

/// Carries out a replacement whose data is in the cluster. `sources` has each of its claims, with the location of that data.
pub(super) async fn copy(
    cluster: &Cluster,
    replacement: &Replacement,
    sources: &[(Key, String)],
) -> Result<Vec<Replaced>, CliError> {
    let session = &operation::session(cluster);
    let fill = |index: usize, volume: String| async move {
        match sources.get(index) {
            Some((claim, from)) => fill(session, claim, from, &volume).await,
            None => Ok(()),
        }
    };
    let (_, replaced) = Box::pin(session.replace_data(replacement, fill)).await?;
    // The release compares its pods with these. It may also be what repairs them.
    drop(session.until_restarted(&replaced, RESTART_WAIT.min(replacement.timeout)).await);
    Ok(replaced)
}

/// Copies the data at a location in the cluster to the PersistentVolume that is to become a claim's.
pub(super) async fn fill(
    session: &Session,
    claim: &Key,
    from: &str,
    volume: &str,
) -> Result<(), CliError> {
    (session.observer)(Progress::Waiting(format!("Copying the data of {}...", claim.name)));
    let written = session.copy(from, &format!("pv/{volume}")).await?;
    written
        .warning
        .map_or(Ok(()), |warning| Err(CliError::Failed(format!("cannot copy {from}: {warning}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_only_grows_and_gains_copies() {
        const GIB: i64 = 1 << 30;
        #[rustfmt::skip]
        let rows = [
            ("local", "", Some(2), Some(GIB), "gets 2 copies|stop while"),
            ("local", "2", Some(2), None, "stop while"),
            ("local", "2", Some(2), Some(GIB / 2), "a size of 512Mi|stop while"),
            ("local", "", Some(1), Some(2 * GIB), "grows to 2Gi"),
            ("replicated", "2", Some(2), Some(GIB), ""),
            ("replicated", "2", Some(3), None, "gets 3 copies"),
            ("replicated", "2", Some(1), None, "stays replicated"),
            ("replicated", "2", None, Some(1), "cannot shrink"),
        ];
        for (class, has, copies, bytes, expected) in rows {
            let claim = json!({"metadata": {"annotations": {COPIES: has}},
                "spec": {"storageClassName": class, "resources": {"requests": {"storage": "1Gi"}}}});
            let claim = serde_json::from_value(claim).unwrap();
            let (change, limit) = Change::of("c", &claim, Wish { copies, bytes });
            let lines: Vec<_> = change.lines().into_iter().chain(limit).collect();
            let parts: Vec<_> = expected.split_terminator('|').collect();
            assert_eq!(lines.len(), parts.len(), "{lines:?}");
            for (line, part) in lines.iter().zip(parts) {
                assert!(line.contains(part), "{line}");
            }
        }
    }
}
