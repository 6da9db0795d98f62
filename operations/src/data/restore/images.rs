//! Restores the loaded images of a backup, and names what it lacks. It never changes an image that the cluster has, because all namespaces share
//! their names.

use std::collections::BTreeSet;

use http::Method;
use serde::Deserialize as _;
use serde_json::Value;
use skiff_api::image::ImageName;
use skiff_api::image::record::{Catalog, Record};
use skiff_api::{Key, json, protocol};
use skiff_client::{ClientError, Request};
use skiff_engine::policy::backup::unsaved::{self, Unsaved, What};
use skiff_engine::{kinds::pod_template, policy::images::of_template};
use skiff_objects::AnyObject as _;

use super::clone::{self, Purpose};
use super::hazard::{Danger, Hazard};
use super::plan::Item;
use super::{Backup, Operation, Plan, Restore, RestoreSource, Scope, expect};
use crate::Error;
use crate::data::DataFailure;

/// The images of a workload that no node pulls.
fn never_pulled(item: &Item<'_>) -> Vec<String> {
    let pod = item.original.pod(item.key.kind);
    pod.into_iter()
        .flat_map(|pod| pod.spec().all_containers())
        .filter(|container| container.image_pull_policy() == "Never")
        .map(|container| ImageName::parse(container.image()).canonical())
        .collect()
}

/// What the planned workloads need, and the backup lacks. `loaded` are the images that this cluster has.
fn unsaved_of(source: &RestoreSource, plan: &Plan<'_>, loaded: &BTreeSet<String>) -> Vec<Unsaved> {
    let mut images = loaded.clone();
    images.extend(plan.items.iter().flat_map(never_pulled));
    let named = source.backup.unsaved.iter().filter(|unsaved| unsaved.what == What::Image);
    images.extend(named.map(|unsaved| unsaved.name.clone()));
    let listed = if source.backup.images.is_some() { source.list.get("images") } else { None };
    let saved = listed.and_then(|listed| Vec::<Record>::deserialize(listed).ok());
    for record in saved.unwrap_or_default() {
        images.remove(&record.canonical());
    }
    let of = |item: &Item<'_>| {
        let key = json::key(item.key.kind, item.original);
        Some(unsaved::of(&key, item.original, pod_template(key.kind)?, &images))
    };
    plan.items.iter().filter_map(of).flatten().collect()
}

impl Restore<'_> {
    async fn image_catalog(&self) -> Result<Catalog, ClientError> {
        let request = Request::get(protocol::IMAGE_RECORDS);
        self.client.json(request).await
    }

    /// Says what could not start or has no data. For a drill, that is a failure.
    pub(super) async fn name_unsaved(
        &mut self,
        source: &RestoreSource,
        plan: &Plan<'_>,
    ) -> Result<(), Error> {
        let catalog = self.image_catalog().await?.items;
        let held = catalog.iter().filter(|entry| !entry.nodes.is_empty());
        let loaded: BTreeSet<_> = held.map(|entry| entry.record.canonical()).collect();
        let unsaved = unsaved_of(source, plan, &loaded);
        if let Some(drill) = self.clone.filter(|confinement| confinement.purpose == Purpose::Drill)
        {
            let namespace = &drill.args.original;
            clone::check_complete(&source.backup, namespace)?;
            let expected = expect::of(&source.backup, namespace, &plan.items, &unsaved);
            self.report.expectation = expected.map_err(DataFailure::Drill)?;
            return Ok(());
        }
        for unsaved in unsaved {
            let effect = match unsaved.what {
                What::Image if loaded.contains(&unsaved.name) => continue,
                What::Image => "its pods CANNOT START until you load or deploy that image",
                What::HostPath | What::Nfs => "its pods get what is there now",
            };
            let warning = format!("the backup lacks {unsaved}, so {effect}");
            let is_its = |key: &&Key| {
                *key.namespace == *unsaved.namespace
                    && format!("{} {}", key.kind, key.name) == unsaved.workload
            };
            let workload = plan.items.iter().map(|item| &item.key).find(is_its);
            if let Some(victim) = workload.filter(|_| unsaved.what == What::Image).cloned() {
                let text = warning.clone();
                self.avoid(&Danger { hazard: Hazard::Downtime, victim, text }).await?;
            }
            self.session.warn(&warning);
            self.report.unsaved.push(warning);
        }
        Ok(())
    }

    /// `list` is the backup's file of objects.
    pub(super) async fn restore_images(
        &mut self,
        backup: &Backup,
        list: &Value,
        plan: &Plan<'_>,
    ) -> Result<(), Error> {
        let Some((listed, repository)) = list.get("images").zip(self.repository) else {
            return Ok(());
        };
        let mut records: Vec<Record> =
            serde_json::from_value(listed.clone()).map_err(ClientError::Decode)?;
        let of =
            |item: &Item<'_>| pod_template(item.key.kind).map(|at| of_template(&item.object, at));
        let used: Vec<_> = plan.items.iter().filter_map(of).flatten().collect();
        records.retain(|record| {
            matches!(self.scope, Scope::All) || used.contains(&record.canonical())
        });
        self.omit_present(&mut records).await?;
        if records.is_empty() {
            return Ok(());
        }
        let snapshot = backup.images.clone().ok_or(DataFailure::NoImages)?.snapshot;
        if !self.args.dry_run {
            let operation = Operation::Images { snapshot, records: records.clone() };
            repository.call::<()>(operation).await?;
            for record in &records {
                let request = Request::new(Method::POST, protocol::IMAGE_RECORDS);
                self.client.bytes(request.json("application/json", record)?).await?;
            }
        }
        self.report.images = records.into_iter().map(|record| record.name).collect();
        Ok(())
    }

    async fn omit_present(&mut self, records: &mut Vec<Record>) -> Result<(), Error> {
        for entry in self.image_catalog().await?.items {
            let own = &entry.record;
            let is_namesake = |record: &Record| {
                record.platform == own.platform && record.canonical() == own.canonical()
            };
            let differs =
                records.iter().any(|record| is_namesake(record) && record.config != own.config);
            if differs {
                self.report.warnings.push(format!("the cluster has another image named {}, which stays; `skiff image rm` removes it", own.name));
            }
            if differs || !entry.nodes.is_empty() {
                records.retain(|record| !is_namesake(record));
            }
        }
        Ok(())
    }
}
