//! Restores a claim's data into a new volume, and only then switches the claim to it.

use http::Method;
use serde_json::{Value, json};
use skiff_api::json::{self, items, text};
use skiff_api::volume::health::awaits_restore;
use skiff_api::volume::{self, Purpose};
use skiff_api::{Key, Kind};
use skiff_backup::wire::Operation;
use skiff_client::{ListOptions, Request, WriteOptions};
use skiff_engine::policy::backup::contents::AWAITING_DATA;

use super::choose::{Scope, claim_name};
use super::plan::{Fill, Item, label, node_of};
use super::{Filled, Restore};
use crate::admin::volume::Claim;
use crate::output::error::CliError;
use crate::output::print;

/// Whether no pod can start with this claim.
pub(super) fn awaits_data(claim: &Value) -> bool {
    text(claim, "/spec/volumeName") == AWAITING_DATA
}

fn is_bound(claim: &Value) -> bool {
    text(claim, "/status/phase") == "Bound"
}

impl Restore<'_> {
    fn replaces_data(&self) -> bool {
        self.args.overwrite
            || (matches!(self.scope, Scope::Claim { .. }) && !self.scope.is_renamed())
    }

    fn is_filled(&self, claim: &Value) -> bool {
        self.record.filled.contains(text(claim, "/metadata/uid"))
    }

    /// Refuses the whole restore if a namespace or a claim cannot take it.
    pub(super) async fn check(&self, item: &Item<'_>) -> Result<(), CliError> {
        let key = &item.key;
        let refuse = |why: &str| {
            Err(CliError::Failed(format!(
                "nothing was restored: {} {why}",
                label(key)
            )))
        };
        if item.fill.is_none() && key.kind != Kind::Namespace {
            return Ok(());
        }
        if item.fill.is_some() && self.nodes.ready.is_empty() {
            return refuse("needs a ready node; join one first");
        }
        let Some(live) = self.client.get_opt::<Value>(key).await? else {
            if key.kind == Kind::Namespace && self.scope.is_renamed() {
                let options = WriteOptions {
                    dry_run: true,
                    ..WriteOptions::default()
                };
                self.client
                    .create::<Value>(key.kind, None, &item.object, &options)
                    .await?;
            }
            return Ok(());
        };
        if !text(&live, "/metadata/deletionTimestamp").is_empty() {
            return refuse(
                "is still being deleted; wait until it is gone, or use `skiff backup restore --as`",
            );
        }
        if !is_bound(&live) || self.is_filled(&live) {
            return Ok(());
        }
        if !self.replaces_data() {
            let is_only_claim = matches!(self.scope, Scope::Claim { .. });
            return if is_only_claim {
                refuse("exists; choose another name, or pass --overwrite")
            } else {
                Ok(())
            };
        }
        self.pod_using(key).await?.map_or(Ok(()), |pod| {
            refuse(&format!(
                "is used by pod {pod}; stop the pod first, or restore a copy with `skiff backup restore --as`"
            ))
        })
    }

    /// The name of a pod that may still write to a claim.
    async fn pod_using(&self, key: &Key) -> Result<Option<String>, CliError> {
        let pods = self
            .client
            .list::<Value>(Kind::Pod, Some(&key.namespace), &ListOptions::default())
            .await?;
        let bound = Claim::at(self.client, key.clone()).await?.volume;
        let uses = |pod: &&Value| {
            self.nodes.ready.contains(text(pod, "/spec/nodeName"))
                && !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
                && !awaits_restore(pod, &bound)
                && items(pod, "/spec/volumes")
                    .iter()
                    .any(|one| volume::claim_name(pod, one).as_deref() == Some(&key.name))
        };
        let pod = pods.items.iter().find(uses);
        Ok(pod.map(|pod| json::name(pod).to_owned()))
    }

    pub(super) async fn fill(&mut self, item: &Item<'_>, live: &Value) -> Result<(), CliError> {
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
                "the data of claim {claim} is NOT restored, because the claim exists; to replace it, stop its pods and pass --overwrite"
            ));
            return Ok(());
        }
        let (backup, data) = fill.source.ok_or_else(|| {
            CliError::Failed("no backup has its data; to start with an empty volume, delete the claim and create it again".into())
        })?;
        let mut previous_data = None;
        if !self.args.dry_run {
            print::note(&format!("Restoring the data of claim {claim}"));
            let copy = self.copy(&item.key, fill, &data.snapshot).await?;
            self.record
                .filled
                .insert(text(live, "/metadata/uid").to_owned());
            previous_data = is_bound(live).then_some(copy);
        }
        self.report.claims.push(Filled {
            claim,
            backup: backup.to_owned(),
            bytes: data.bytes,
            previous_data,
        });
        self.save().await
    }

    /// A claim stays on its present node if that is ready, unless `--map-node` says otherwise.
    fn node_for(&self, fill: &Fill<'_>, volume: &Value) -> Option<String> {
        let present = node_of(volume).and_then(|node| self.nodes.ready.get(&node));
        let old = fill.node.as_deref().unwrap_or_default();
        let chosen = present.or(self.record.nodes.get(old));
        let chosen =
            chosen.filter(|node| !fill.is_replicated || self.nodes.replicating.contains(*node));
        let requested = self.args.node.as_ref().or(self.nodes.map.get(old));
        requested.or(chosen).cloned()
    }

    /// Returns the name of the reserved PersistentVolume, which then has the claim's previous data, if there was any.
    async fn copy(
        &mut self,
        key: &Key,
        fill: &Fill<'_>,
        snapshot: &str,
    ) -> Result<String, CliError> {
        self.discard_copy().await?;
        let claim = Claim::at(self.client, key.clone()).await?;
        let node = self.node_for(fill, &claim.volume);
        let volume = claim.reserve(node, Purpose::Restore).await?;
        self.record.copy = Some(volume.clone());
        self.save().await?;
        if let Some(repository) = self.repository {
            let writing = repository.call::<()>(Operation::Fill {
                snapshot: snapshot.to_owned(),
                volume: volume.clone(),
            });
            claim.replace(&volume, Box::pin(writing)).await?;
        } else if let Some(warning) = claim.replace_from(snapshot, &volume).await?.warning {
            self.report
                .warnings
                .push(format!("claim {}: {warning}", claim_name(key)));
        }
        self.record.copy = None;
        Ok(volume)
    }

    /// Deletes the volume that an earlier attempt reserved, unless a claim was switched to it.
    async fn discard_copy(&mut self) -> Result<(), CliError> {
        let Some(name) = &self.record.copy else {
            return Ok(());
        };
        let key = Key::cluster(Kind::PersistentVolume, name);
        let copy: Value = self.client.get_opt(&key).await?.unwrap_or_default();
        if volume::is_incomplete(&copy) && text(&copy, "/metadata/deletionTimestamp").is_empty() {
            let unchanged = json!({"preconditions": {"resourceVersion": text(&copy, "/metadata/resourceVersion")}});
            let request = Request::new(
                Method::DELETE,
                format!("/api/v1/persistentvolumes/{}", json::name(&copy)),
            );
            self.client
                .bytes(request.json("application/json", &unchanged)?)
                .await?;
        }
        self.record.copy = None;
        Ok(())
    }
}
