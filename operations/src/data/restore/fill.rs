//! Restores a claim's data into a new volume, and only then switches the claim to it.

use http::Method;
use serde_json::{Value, json};
use skiff_api::json;
use skiff_api::volume::{self, Purpose};
use skiff_api::{Key, Kind};
use skiff_backup::claim;
use skiff_backup::wire::Operation;
use skiff_client::{Request, WriteOptions};
use skiff_engine::policy::backup::contents::AWAITING_DATA;
use skiff_objects::{AnyObject as _, PersistentVolumeClaim};

use super::choose::{Scope, claim_name};
use super::exchange::{Staged, check_users};
use super::plan::{Fill, Item, Plan, label, node_of};
use super::{Filled, Restore};
use crate::Error;
use crate::data::{Claim, DataFailure, volume_key};

/// Whether no pod can start with this claim.
pub(super) fn awaits_data(claim: &PersistentVolumeClaim) -> bool {
    claim.spec().volume_name() == AWAITING_DATA
}

fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.status().phase() == "Bound"
}

impl Restore<'_> {
    pub(super) const fn overwrites(&self) -> bool {
        self.args.overwrite || matches!(self.scope, Scope::Project { .. })
    }

    pub(super) fn replaces_data(&self) -> bool {
        self.overwrites() || (matches!(self.scope, Scope::Claim { .. }) && !self.scope.is_renamed())
    }

    fn is_filled(&self, claim: &Value) -> bool {
        self.record.filled.contains(claim.metadata().uid())
    }

    /// Refuses the whole restore if a namespace or a claim cannot take it.
    pub(super) async fn check(&self, item: &Item<'_>, plan: &Plan<'_>) -> Result<(), Error> {
        let key = &item.key;
        if item.fill.is_none() && key.kind != Kind::Namespace {
            return Ok(());
        }
        if item.fill.is_some() && self.nodes.ready.is_empty() {
            return Err(DataFailure::NoNode(label(key)).into());
        }
        let Some(live) = self.client.get_opt::<Value>(key).await? else {
            if key.kind == Kind::Namespace && self.scope.is_renamed() {
                let options = WriteOptions { dry_run: true, ..WriteOptions::default() };
                self.client.create::<Value>(key.kind, None, &item.object, &options).await?;
            }
            return Ok(());
        };
        if live.metadata().has_deletion_timestamp() {
            return Err(DataFailure::Terminating(label(key)).into());
        }
        if !is_bound(PersistentVolumeClaim::of(&live)) || self.is_filled(&live) {
            return Ok(());
        }
        if !self.replaces_data() {
            let is_only_claim = matches!(self.scope, Scope::Claim { .. });
            return if is_only_claim {
                Err(DataFailure::Exists(label(key)).into())
            } else {
                Ok(())
            };
        }
        let planned: Vec<_> = plan.items.iter().map(|item| &item.key).collect();
        check_users(self.session, key, self.args.restarts_pods, &planned).await
    }

    pub(super) async fn fill(
        &mut self,
        item: &Item<'_>,
        live: &PersistentVolumeClaim,
    ) -> Result<(), Error> {
        let Some(fill) = &item.fill else {
            return Ok(());
        };
        let claim = claim_name(&item.key);
        if self.is_filled(live) {
            self.report.warnings.push(format!(
                "claim {claim} is left as it is, because an earlier attempt filled it; to fill it again, delete the {} if it remains, and repeat the restore",
                label(&self.record_key)
            ));
            return Ok(());
        }
        if is_bound(live) && !self.replaces_data() {
            self.report.warnings.push(format!(
                "the data of claim {claim} is NOT restored, because the claim exists; to replace it, pass --overwrite"
            ));
            return Ok(());
        }
        let (backup, data) = fill.source.ok_or(DataFailure::NoData)?;
        let mut filled =
            Filled { claim, backup: backup.to_owned(), bytes: data.bytes, previous_data: None };
        if !self.args.dry_run {
            let note = format!("Restoring the data of claim {}", filled.claim);
            self.session.note(note);
            self.discard_copy().await?;
            let claim = Claim::at(self.session, item.key.clone()).await?;
            let node = self.node_for(fill, &claim.volume);
            let uid = live.metadata().uid().to_owned();
            if self.exchanges() {
                let held = claim.stage(node).await?;
                self.copy(&claim, &held.volume, &data.snapshot).await?;
                filled.previous_data = is_bound(live).then(|| held.volume.clone());
                self.record.copy = None;
                self.record.staged.insert(uid, held.volume.clone());
                let claim = claim.key;
                self.staged.push(Staged { claim, held, filled });
                return self.save().await;
            }
            let copy = claim.reserve(node, Purpose::Restore).await?;
            self.copy(&claim, &copy, &data.snapshot).await?;
            claim.switch(&copy).await?;
            self.record.copy = None;
            self.record.filled.insert(uid);
            filled.previous_data = is_bound(live).then_some(copy);
        }
        self.report.claims.push(filled);
        self.save().await
    }

    /// A claim stays on its present node if that is ready, unless `--map-node` says otherwise.
    pub(super) fn node_for(&self, fill: &Fill<'_>, volume: &Value) -> Option<String> {
        let present = node_of(volume).and_then(|node| self.nodes.ready.get(&node));
        let old = fill.node.as_deref().unwrap_or_default();
        let chosen = present.or(self.record.nodes.get(old));
        let chosen =
            chosen.filter(|node| !fill.is_replicated || self.nodes.replicating.contains(*node));
        let requested = self.args.node.as_ref().or(self.nodes.map.get(old));
        requested.or(chosen).cloned()
    }

    /// Fills a reserved PersistentVolume.
    async fn copy(&mut self, claim: &Claim, volume: &str, snapshot: &str) -> Result<(), Error> {
        self.record.copy = Some(volume.to_owned());
        self.save().await?;
        if let Some(repository) = self.repository {
            let writing = repository.call::<()>(Operation::Fill {
                snapshot: snapshot.to_owned(),
                volume: volume.to_owned(),
            });
            return Box::pin(claim::fill(claim, volume, writing)).await;
        }
        let to = format!("pv/{volume}");
        let writing = self.session.copy(snapshot, &to);
        let written = Box::pin(claim::fill(claim, volume, writing)).await?;
        let name = claim_name(&claim.key);
        let warning = written.warning.map(|text| format!("claim {name}: {text}"));
        self.report.warnings.extend(warning);
        Ok(())
    }

    /// Deletes the volume that an earlier attempt reserved.
    async fn discard_copy(&mut self) -> Result<(), Error> {
        if let Some(name) = &self.record.copy {
            self.discard(name).await?;
        }
        self.record.copy = None;
        Ok(())
    }

    /// Deletes a reserved volume, unless a claim was switched to it. Returns whether one was.
    pub(super) async fn discard(&self, name: &str) -> Result<bool, Error> {
        let key: Key = volume_key(name);
        let Some(copy) = self.client.get_opt::<Value>(&key).await? else {
            return Ok(false);
        };
        if !volume::is_incomplete(&copy) {
            return Ok(true);
        }
        if copy.metadata().deletion_timestamp_text().is_empty() && !self.args.dry_run {
            let unchanged =
                json!({"preconditions": {"resourceVersion": copy.metadata().resource_version()}});
            let path = format!("/api/v1/persistentvolumes/{}", json::name(&copy));
            let request =
                Request::new(Method::DELETE, path).json("application/json", &unchanged)?;
            self.client.bytes(request).await?;
        }
        Ok(false)
    }
}
