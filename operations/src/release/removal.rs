//! Removes what is left of a project after its objects: the copies of its claims, its restore points and its releases.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skiff_api::json::{self, annotation};
use skiff_api::{Kind, volume};
use skiff_backup::wire::ReleaseData;
use skiff_client::{DeleteOptions, ListOptions};
use skiff_objects::PersistentVolume;
use skiff_records::release::LABEL;
use tokio::time::Instant;

use super::project::Project;
use super::view::Template;
use crate::Error;
use crate::data::{catalog, recover, volume_key};
use crate::objects::delete;

impl Project {
    /// The names of its claims, and of those that its releases have mounted and that no longer exist.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn former_claims(&self) -> Result<BTreeSet<String>, Error> {
        let mut names = BTreeSet::new();
        for release in self.releases().await?.good() {
            let snapshot = self.snapshot(&release.content).await?;
            for (_, object) in snapshot.iter(&self.namespace) {
                names.extend(Template::of(object).spec().claim_names().map(str::to_owned));
            }
        }
        let own = self.of_kind(Kind::PersistentVolumeClaim).await?;
        let all = ListOptions::default();
        let namespace = Some(self.namespace.as_str());
        let existing = self.client.list::<Value>(Kind::PersistentVolumeClaim, namespace, &all);
        for claim in existing.await?.items {
            names.remove(json::name(&claim));
        }
        names.extend(own.iter().map(|claim| json::name(claim).to_owned()));
        Ok(names)
    }

    /// Deletes for good the trash and the copies of `claims`, which are deleted, and then the restore points and the
    /// releases. Returns the locations of the backups that still have their data.
    ///
    /// # Errors
    /// If a request fails, or data is not gone in time. Repeating it goes on.
    pub async fn purge(
        &self,
        claims: &BTreeSet<String>,
        timeout: Duration,
    ) -> Result<BTreeSet<String>, Error> {
        let client = &self.client;
        let deadline = Some(Instant::now() + timeout);
        let names: BTreeSet<_> =
            claims.iter().map(|name| format!("{}/{name}", self.namespace)).collect();
        self.on_server::<()>(&ReleaseData::Purge).await?;
        let found = catalog::read(client, Some(&self.namespace)).await?;
        let is_copy =
            |volume: &&PersistentVolume| names.contains(annotation(volume, volume::COPY_OF));
        let copies: Vec<_> =
            found.volumes.iter().filter(is_copy).map(|volume| json::name(volume)).collect();
        for copy in &copies {
            match recover::purge(&self.session(), copy).await {
                // That of a restore point may be gone by now.
                Err(_) if client.get_opt::<Value>(&volume_key(copy)).await?.is_none() => {}
                purged => purged?,
            }
        }
        for copy in &copies {
            delete::until_gone(client, &volume_key(copy), "", deadline).await?;
        }
        let own = ListOptions::labels(format!("{LABEL}={}", self.name));
        for kind in [Kind::ConfigMap, Kind::Secret] {
            for object in client.list::<Value>(kind, Some(&self.namespace), &own).await?.items {
                client.delete(&json::key(kind, &object), &DeleteOptions::default()).await?;
            }
        }
        let variables = skiff_records::variables::key(&self.namespace, &self.name);
        if client.get_opt::<Value>(&variables).await?.is_some() {
            client.delete(&variables, &DeleteOptions::default()).await?;
        }
        let mut points = catalog::read(client, Some(&self.namespace)).await?.points;
        points.retain(|point| names.contains(&point.claim));
        Ok(points.into_iter().map(|point| point.location).collect())
    }
}
