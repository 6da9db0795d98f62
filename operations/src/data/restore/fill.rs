//! Restores a claim's data into a new volume, and only then switches the claim to it.

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_backup::wire::Operation;
use skiff_client::WriteOptions;
use skiff_engine::policy::backup::contents::AWAITING_DATA;
use skiff_objects::{AnyObject as _, PersistentVolumeClaim};

use super::choose::{Scope, claim_name};
use super::exchange::check_users;
use super::plan::{Fill, Item, Plan, label, node_of};
use super::{Filled, Restore};
use crate::Error;
use crate::data::replace::{Goal, NewData, Replaced, Replacement};
use crate::data::{Claim, DataFailure};

/// A claim, and its data in the backup.
pub(super) struct Filling {
    new: NewData,
    snapshot: String,
    report: Filled,
}

/// Whether no pod can start with this claim.
pub(super) fn awaits_data(claim: &PersistentVolumeClaim) -> bool {
    claim.spec().volume_name() == AWAITING_DATA
}

pub(super) fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.status().phase() == "Bound"
}

impl Restore<'_> {
    pub(super) fn replaces_data(&self) -> bool {
        self.args.replaces_data(self.scope)
    }

    fn is_filled(&self, claim: &Value) -> bool {
        self.record.filled.contains(claim.metadata().uid())
    }

    /// Refuses the whole restore if a namespace or a claim cannot take it.
    pub(super) async fn check(&mut self, item: &Item<'_>, plan: &Plan<'_>) -> Result<(), Error> {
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
        self.deferred.namespaces.insert(key.namespace.to_string());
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
                "claim {claim} is left as it is, because an earlier attempt filled it; --overwrite fills it again"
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
        let report =
            Filled { claim, backup: backup.to_owned(), bytes: data.bytes, previous_data: None };
        if self.args.dry_run {
            self.report.claims.push(report);
            return Ok(());
        }
        let volume = Claim::at(self.session, item.key.clone()).await?.volume;
        let node = self.node_for(fill, &volume);
        let new = NewData { claim: item.key.clone(), node, goal: Goal::Restore };
        let filling = Filling { new, snapshot: data.snapshot.clone(), report };
        if self.deferred.has(&item.key) {
            self.deferred.claims.push(filling);
            return Ok(());
        }
        self.replace(vec![filling], Replacement::default()).await?;
        self.record.filled.insert(live.metadata().uid().to_owned());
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

    /// Carries out a replacement with these claims.
    pub(super) async fn replace(
        &mut self,
        claims: Vec<Filling>,
        mut replacement: Replacement,
    ) -> Result<Vec<Replaced>, Error> {
        replacement.claims = claims.iter().map(|filling| filling.new.clone()).collect();
        let fill = |index, volume| self.copy(claims.get(index), volume);
        let (warnings, all_replaced) =
            Box::pin(self.session.replace_data(&replacement, fill)).await?;
        self.report.warnings.extend(warnings.into_iter().flatten());
        for Filling { new, mut report, .. } in claims {
            let Key { namespace, name, .. } = new.claim;
            let replaced = all_replaced.iter().find(|replaced| replaced.namespace == *namespace);
            report.previous_data = replaced.and_then(|own| own.former_data.get(&*name).cloned());
            self.report.claims.push(report);
        }
        Ok(all_replaced)
    }

    /// Fills a reserved PersistentVolume, and returns a warning about its data.
    async fn copy(
        &self,
        filling: Option<&Filling>,
        volume: String,
    ) -> Result<Option<String>, Error> {
        let Filling { snapshot, report, .. } = filling.ok_or(DataFailure::NoData)?;
        let claim = &report.claim;
        self.session.note(format!("Restoring the data of claim {claim}"));
        if let Some(repository) = self.repository {
            let filled = repository.call(Operation::Fill { snapshot: snapshot.clone(), volume });
            return Box::pin(filled).await.map(|()| None);
        }
        let written = Box::pin(self.session.copy(snapshot, &format!("pv/{volume}"))).await?;
        Ok(written.warning.map(|text| format!("claim {claim}: {text}")))
    }
}
