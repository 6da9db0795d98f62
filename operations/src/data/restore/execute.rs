//! Writes the objects of a plan. An object that fails does not stop the others, except that no workload is created
//! while it could start without its data or its NetworkPolicies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_api::json::{self, annotation};
use skiff_api::{Key, Kind, Reason, Subresource};
use skiff_client::request::{collection_path, object_path};
use skiff_client::{Patch, WriteOptions};
use skiff_objects::{AnyObject as _, Endpoints, PersistentVolumeClaim, RoleBinding, Service};
use skiff_records::request::Request;

use super::exchange::When;
use super::plan::{self, Item, Stage, label};
use super::{Restore, fill, host_names, rewrite, rights};
use crate::Error;
use crate::data::{DataFailure, is_temporary};

/// Interval between attempts at the objects that failed.
const RETRY: Duration = Duration::from_secs(1);

/// What has been written so far.
#[derive(Default)]
struct Written {
    /// The new UID for each UID in the backup.
    uids: BTreeMap<String, String>,
    /// The objects that need [`rewrite::completion`].
    unfinished: BTreeSet<Key>,
    /// The claims and NetworkPolicies for which the workloads of their namespace wait.
    blockers: BTreeSet<Key>,
}

fn uid(object: &Value) -> &str {
    object.metadata().uid()
}

impl Restore<'_> {
    pub(super) async fn execute(&mut self, all: &[Item<'_>]) -> Result<(), Error> {
        let mut written = Written::default();
        let (last, first) = all.iter().partition(|item| item.stage == Stage::Admission);
        let failed = self.write_all(first, &mut written).await?;
        let deferred = std::mem::take(&mut self.deferred);
        let is_needed = |item: &&Item<'_>| {
            deferred.has(&item.key) && matches!(item.stage, Stage::Claim | Stage::Workload)
        };
        if failed.iter().any(is_needed) {
            self.abandon(&deferred.writes);
            return Ok(());
        }
        if !deferred.namespaces.is_empty() && !self.args.dry_run {
            Box::pin(self.exchange(deferred.claims, &deferred.writes)).await?;
        }
        let mut later = Vec::new();
        for item in all {
            let is_deferred = deferred.writes.iter().any(|(key, _)| *key == item.key);
            if is_deferred && let Some(live) = self.client.get_opt(&item.key).await? {
                self.note_written(item, &live, &mut written);
            } else if deferred.later.contains(&item.key) {
                later.push(item);
            }
        }
        let pods = later.iter().filter(|item| item.key.kind == Kind::Pod);
        if self.copies_beside_pods() && !self.args.dry_run {
            self.report.awaited.extend(pods.map(|item| item.key.clone()));
        }
        for items in [later, last] {
            self.write_all(items, &mut written).await?;
            self.complete_all(all, &mut written).await;
        }
        Ok(())
    }

    /// Completes the created objects whose owners have been written.
    async fn complete_all(&mut self, all: &[Item<'_>], written: &mut Written) {
        let planned = all.iter().map(|item| uid(item.original));
        let absent: BTreeSet<&str> =
            planned.filter(|old| !written.uids.contains_key(*old)).collect();
        for item in all {
            let mut owners = item.original.metadata().owner_references().iter();
            if !owners.any(|owner| absent.contains(owner.uid()))
                && written.unfinished.remove(&item.key)
                && let Err(error) = self.complete(item, &written.uids).await
            {
                self.report.errors.push(format!("{}: {error}", label(&item.key)));
            }
        }
    }

    /// Writes objects in rounds, for as long as a later round may succeed: a webhook's pod may be among them. Returns those
    /// that have failed.
    async fn write_all<'i, 'p>(
        &mut self,
        mut pending: Vec<&'i Item<'p>>,
        written: &mut Written,
    ) -> Result<Vec<&'i Item<'p>>, Error> {
        let mut waiting_since = None;
        loop {
            let (before, mut errors, mut awaited) = (pending.len(), Vec::new(), None);
            for item in std::mem::take(&mut pending) {
                let Err(error) = self.write(item, written).await else {
                    continue;
                };
                // Without a server, every further object would only wait for its own timeout.
                if matches!(&error, Error::Request(error) if error.status().is_none()) {
                    return Err(error);
                }
                let message = format!("{}: {error}", label(&item.key));
                let is_new_kind = |error: &skiff_client::ClientError| {
                    item.key.kind.is_custom() && error.is_not_found()
                };
                if matches!(
                    &error,
                    Error::Data(DataFailure::NoBackend(_) | DataFailure::StillDeleted)
                ) || matches!(&error, Error::Request(error) if is_temporary(error) || is_new_kind(error))
                {
                    awaited = Some(message.clone());
                }
                errors.push(message);
                pending.push(item);
            }
            if pending.len() < before {
                continue;
            }
            if let (Some(message), None) = (&awaited, waiting_since) {
                self.session.note(format!("Waiting to restore {message}"));
            }
            if awaited.is_none()
                || waiting_since.get_or_insert_with(Instant::now).elapsed() >= self.args.timeout
            {
                self.report.errors.extend(errors);
                return Ok(pending);
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn write(&mut self, item: &Item<'_>, written: &mut Written) -> Result<(), Error> {
        let key = &item.key;
        if matches!(item.stage, Stage::Custom | Stage::Workload)
            && let Some(blocker) =
                written.blockers.iter().find(|blocker| blocker.namespace == key.namespace)
        {
            return Err(DataFailure::Blocked(label(blocker)).into());
        }
        if matches!(key.kind, Kind::PersistentVolumeClaim | Kind::NetworkPolicy) {
            written.blockers.insert(key.clone());
        }
        let stored = self.client.get_opt(key).await?;
        let live = match (self.deferred.when(item, stored.is_some()), stored) {
            (When::AfterExchange, _) => {
                self.deferred.later.insert(key.clone());
                return Ok(());
            }
            (when, Some(live)) => self.update(item, live, when).await?,
            (when, None) => self.create(item, when).await?,
        };
        self.note_written(item, &live, written);
        let live = PersistentVolumeClaim::of(&live);
        let filled = Box::pin(self.fill(item, live)).await;
        if filled.is_ok() || fill::awaits_data(live) {
            written.blockers.remove(key);
        }
        if self.deferred.has(key) {
            return filled;
        }
        self.report.errors.extend(filled.err().map(|error| format!("{}: {error}", label(key))));
        Ok(())
    }

    fn note_written(&self, item: &Item<'_>, live: &Value, written: &mut Written) {
        written.uids.insert(uid(item.original).to_owned(), uid(live).to_owned());
        if !self.args.dry_run && !annotation(live, rewrite::UNFINISHED).is_empty() {
            written.unfinished.insert(item.key.clone());
        }
    }

    /// The server only checks a write that belongs to the exchange.
    fn options(&self, when: When) -> WriteOptions {
        let dry_run = self.args.dry_run || when == When::InExchange;
        WriteOptions { dry_run, ..WriteOptions::default() }
    }

    async fn create(&mut self, item: &Item<'_>, when: When) -> Result<Value, Error> {
        let (key, mut object) = (&item.key, item.object.clone());
        if !self.args.dry_run {
            self.check_backends(item).await?;
            let options = self.options(when);
            let created = loop {
                match self.client.create(key.kind, Some(&key.namespace), &object, &options).await {
                    Err(error) if self.reallocates(key, Service::of_mut(&mut object), &error) => {}
                    created => break created?,
                }
            };
            if when == When::InExchange {
                let path = collection_path(key.kind, Some(&key.namespace));
                self.deferred.writes.push((key.clone(), Request::new("POST", path, &object)));
            }
            object = created;
        }
        if let Some(name) = rewrite::schedule_name(key) {
            self.report.warnings.push(format!(
                "backup schedule {name} is restored as suspended; unless this is a rehearsal, run `skiff backup schedule {name} --resume`"
            ));
        }
        if !self.scope.is_renamed() {
            self.report.warnings.extend(rights::warning(key, RoleBinding::of(&object)));
        }
        self.report.created.insert(label(key));
        Ok(object)
    }

    /// Gives up the addresses of a Service if they are why it was refused.
    fn reallocates(
        &mut self,
        key: &Key,
        service: &mut Service,
        error: &skiff_client::ClientError,
    ) -> bool {
        let refusal =
            error.status().filter(|status| key.kind == Kind::Service && status.is(Reason::Invalid));
        let Some(refusal) = refusal.filter(|status| rewrite::release(service, &status.message))
        else {
            return false;
        };
        let what = if refusal.message.contains("clusterIP") {
            "a new ClusterIP"
        } else {
            "new node ports"
        };
        self.report.warnings.push(format!("{} gets {what}: {}", label(key), refusal.message));
        true
    }

    /// A webhook without a backend would reject writes, including those of its own pods.
    async fn check_backends(&self, item: &Item<'_>) -> Result<(), Error> {
        for key in plan::backends(item) {
            let endpoints: Endpoints = self.client.get_opt(&key).await?.unwrap_or_default();
            let service = Key { kind: Kind::Service, ..key };
            let found: Service = self.client.get_opt(&service).await?.unwrap_or_default();
            let is_ready = endpoints.subsets().iter().any(|subset| !subset.addresses().is_empty());
            if !is_ready && found.spec().type_() != "ExternalName" {
                return Err(DataFailure::NoBackend(label(&service)).into());
            }
        }
        Ok(())
    }

    async fn update(&mut self, item: &Item<'_>, live: Value, when: When) -> Result<Value, Error> {
        if live.metadata().has_deletion_timestamp() {
            return Err(DataFailure::StillDeleted.into());
        }
        let overwrite = self.args.overwrites(self.scope)
            && !item.is_dependency
            && annotation(&live, rewrite::UNFINISHED).is_empty();
        let mut is_changed = false;
        let replacement = rewrite::replacement(&item.key, &item.object, &live, overwrite);
        if let Some(mut new) = replacement.or_else(|| host_names::updated(&item.object, &live)) {
            let options = self.options(when);
            let replaced: Value = loop {
                match self.client.replace(&item.key, None, &new, &options).await {
                    Err(error)
                        if self.reallocates(&item.key, Service::of_mut(&mut new), &error) => {}
                    replaced => break replaced?,
                }
            };
            is_changed = replaced != live;
            if is_changed && when == When::InExchange {
                // Its status may change while the data is copied.
                new.metadata_mut().set_resource_version("");
                let request = Request::new("PUT", object_path(&item.key, None), &new);
                self.deferred.writes.push((item.key.clone(), request));
            }
        }
        if is_changed { &mut self.report.replaced } else { &mut self.report.kept }
            .insert(label(&item.key));
        Ok(live)
    }

    async fn complete(
        &self,
        item: &Item<'_>,
        uids: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let (key, options) = (&item.key, WriteOptions::default());
        if rewrite::is_finished_job(key.kind, item.original) {
            let status = Patch::Merge(json!({"status": json::at(item.original, "/status")}));
            self.client.patch::<Value>(key, Some(Subresource::Status), &status, &options).await?;
        }
        let patch = Patch::Merge(rewrite::completion(key.kind, item.original, uids));
        match self.client.patch::<Value>(key, None, &patch, &options).await {
            // A finished Job may have expired at once.
            Err(error) if error.is_not_found() => Ok(()),
            patched => Ok(patched.map(drop)?),
        }
    }
}
