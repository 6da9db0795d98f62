//! Creates a backup's objects through the API, and has servers fill the claims. It deletes no claim's data, and repeating
//! it continues where it stopped.

mod choose;
pub mod clone;
mod confine;
mod digests;
mod exchange;
mod execute;
mod expect;
mod fill;
mod hazard;
mod host_names;
mod images;
mod isolate;
mod nodes;
mod plan;
mod report;
mod rewrite;
mod rights;

use std::collections::BTreeSet;
use std::time::Duration;

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, json, protocol};
use skiff_backup::wire::{Catalog, Live, Operation};
use skiff_client::{Client, ClientError, DeleteOptions, Request};
use skiff_engine::policy::backup::{self as policy, RestoreRecord, catalog::Backup};
use skiff_records::lease::LeaseId;

pub use self::choose::Scope;
pub(crate) use self::confine::adapt;
pub use self::exchange::check_users;
pub(super) use self::expect::Expectation;
pub use self::hazard::Hazard;
pub use self::report::{Filled, Report};
use super::{DataFailure, Repository, Session, WAIT, age_of, by_id, now};
use crate::Error;
use crate::objects::guards::Guards;
use crate::objects::ready;
use confine::Confinement;
use nodes::Nodes;
use plan::{Inputs, Plan};

/// How a restore is carried out.
#[derive(Clone, Debug)]
pub struct Options {
    /// The time by which the backup must have finished.
    pub at: Option<Millis>,
    /// The ID of the backup.
    pub id: Option<String>,
    /// Whether existing objects and data are replaced.
    pub overwrite: bool,
    /// Whether the pods that use a claim are replaced. Otherwise they make it refuse.
    pub restarts_pods: bool,
    /// Pairs `OLD=NEW` of nodes.
    pub map_node: Vec<String>,
    /// The node for all data.
    pub node: Option<String>,
    /// Whether a workload gets what its image's tag means now, if its digest cannot be had.
    pub uses_tags: bool,
    /// Whether it changes nothing.
    pub dry_run: bool,
    /// How long it waits for webhooks, and for replaced pods.
    pub timeout: Duration,
    /// Whether it takes this cluster's newest backup, even after an unfinished attempt.
    pub takes_newest: bool,
    /// The leases of the projects whose data or objects it replaces.
    pub leases: Vec<LeaseId>,
    /// The changes of their records that are part of the exchange.
    pub record_writes: Vec<skiff_records::request::Request>,
    /// What protects the restored namespaces today.
    pub guards: Vec<Guards>,
    /// What the user has agreed to.
    pub accepted: Vec<Hazard>,
}

impl Options {
    /// Whether a restore replaces the objects that exist.
    #[must_use]
    pub const fn overwrites(&self, scope: &Scope) -> bool {
        self.overwrite || matches!(scope, Scope::Project { .. })
    }

    /// Whether it replaces the data that claims have.
    #[must_use]
    pub fn replaces_data(&self, scope: &Scope) -> bool {
        self.overwrites(scope) || (matches!(scope, Scope::Claim { .. }) && !scope.is_renamed())
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            at: None,
            id: None,
            overwrite: false,
            restarts_pods: false,
            map_node: Vec::new(),
            node: None,
            uses_tags: false,
            dry_run: false,
            timeout: WAIT,
            takes_newest: false,
            leases: Vec::new(),
            record_writes: Vec::new(),
            guards: Vec::new(),
            accepted: Vec::new(),
        }
    }
}

/// A restore in progress.
struct Restore<'a> {
    session: &'a Session,
    client: &'a Client,
    /// `None` if the source is the running namespace.
    repository: Option<&'a Repository>,
    clone: Option<&'a Confinement<'a>>,
    args: &'a Options,
    scope: &'a Scope,
    nodes: &'a Nodes,
    record_key: Key,
    record: RestoreRecord,
    report: Report,
    deferred: exchange::Deferred,
}

/// What is restored.
struct RestoreSource {
    backup: Backup,
    /// All backups that may supply a claim, oldest first.
    backups: Vec<Backup>,
    /// The file of objects.
    list: Value,
}

impl RestoreSource {
    fn objects(&self) -> &[Value] {
        json::items(&self.list, "/items")
    }
}

/// The record of an earlier attempt at the same restore, or an empty one.
async fn read_record(
    client: &Client,
    repository: Option<&Repository>,
    scope: &Scope,
) -> Result<(Key, RestoreRecord), Error> {
    let location = repository.map_or("", |repository| &repository.access.repository);
    let identity = format!("{location} {scope:?}");
    let hash = hex::encode(digest(&SHA256, identity.as_bytes()));
    let name = format!("{}{hash:.12}", policy::RESTORE);
    let key = Key::new(Kind::ConfigMap, policy::NAMESPACE, &name);
    let stored = client.get_opt(&key).await?.unwrap_or_default();
    let record = RestoreRecord::read(&stored, now());
    let record = record.map_err(|policy::Damaged| DataFailure::DamagedRecord(name))?;
    Ok((key, record.unwrap_or_default()))
}

/// Restores from a repository. What fails after the first change is in the report.
pub(crate) async fn run(
    repository: &Repository,
    scope: &Scope,
    options: &Options,
) -> Result<Report, Error> {
    let session = &repository.session;
    Box::pin(restore(session, Some(repository), options, scope, None)).await
}

async fn restore(
    session: &Session,
    repository: Option<&Repository>,
    args: &Options,
    scope: &Scope,
    clone: Option<&Confinement<'_>>,
) -> Result<Report, Error> {
    let client = &session.client;
    let nodes = &Nodes::read(client, &args.map_node).await?;
    let (record_key, mut record) = read_record(client, repository, scope).await?;
    if args.takes_newest {
        record.backup.clear();
    }
    let mut restore = Restore {
        session,
        client,
        repository,
        clone,
        args,
        scope,
        nodes,
        record_key,
        record,
        report: Report::default(),
        deferred: exchange::Deferred::default(),
    };
    let mut source = match repository {
        Some(repository) => restore.read_backup(repository).await?,
        None => restore.read_live().await?,
    };
    let mut warnings = Vec::new();
    if let Some(Value::Array(objects)) = source.list.get_mut("items") {
        restore.use_todays_rights(objects).await?;
        warnings = restore.keep_removed_people_out(objects).await?;
        restore.keep_owners_of_host_names(objects).await?;
        warnings.extend(args.guards.iter().flat_map(|today| today.keep_among(objects)));
        if let Some(clone) = clone {
            warnings.extend(clone.apply(objects));
            clone.describe(objects, &mut restore.report);
        }
    }
    let mut plan = Inputs {
        scope,
        backup: &source.backup,
        backups: &source.backups,
        objects: source.objects(),
        nodes: &nodes.all,
        node_map: &nodes.map,
        is_clone: clone.is_some(),
    }
    .plan();
    plan.warnings.extend(warnings);
    Box::pin(restore.begin(&source, &mut plan)).await?;
    Box::pin(restore.perform(&source.backup, &source.list, &plan)).await?;
    Ok(restore.report)
}

impl Restore<'_> {
    async fn read_backup(&self, repository: &Repository) -> Result<RestoreSource, Error> {
        let mut catalog: Catalog = repository.call(Operation::List).await?;
        let is_own =
            |backup: &Backup| backup.cluster == catalog.cluster && self.scope.is_in(backup);
        if self.args.takes_newest && catalog.items.iter().any(is_own) {
            catalog.items.retain(is_own);
        }
        let backup = self.choose(&catalog, repository.schedule.as_deref())?.clone();
        let snapshot = backup.objects.clone().unwrap_or_default().snapshot;
        let list: String = repository.call(Operation::Objects(snapshot)).await?;
        Ok(RestoreSource {
            backup,
            backups: catalog.items,
            list: serde_json::from_str(&list).map_err(ClientError::Decode)?,
        })
    }

    async fn read_live(&self) -> Result<RestoreSource, Error> {
        let original = self.clone.map_or("", |clone| &clone.args.original);
        let request = Request::get(protocol::BACKUP_LIVE).query("namespace", original);
        let Live { backup, items } = self.client.json(request).await?;
        Ok(RestoreSource {
            backups: vec![backup.clone()],
            backup,
            list: Value::from_iter([("items", items)]),
        })
    }

    fn choose<'c>(
        &self,
        catalog: &'c Catalog,
        schedule: Option<&str>,
    ) -> Result<&'c Backup, Error> {
        let at = self.args.at;
        let backup = match (&self.args.id, by_id(catalog, &self.record.backup)) {
            (Some(id), _) => by_id(catalog, id)?,
            (None, Ok(backup)) if at.is_none() => {
                let note = "Continuing an unfinished restore; --at or --id chooses another backup";
                self.session.note(note);
                backup
            }
            (None, _) => choose::newest(catalog, self.scope, schedule, at)?,
        };
        let Backup { id, time, .. } = backup;
        if !self.scope.is_in(backup) {
            return Err(DataFailure::NotInBackup(id.clone(), self.scope.describe()).into());
        }
        let age = age_of(time);
        self.session.note(format!("Using backup {id}, which is {age} old ({time})"));
        Ok(backup)
    }

    /// Checks what can be checked before the first change, and records the choices.
    async fn begin(&mut self, source: &RestoreSource, plan: &mut Plan<'_>) -> Result<(), Error> {
        let backup = &source.backup;
        if plan.errors.is_empty() && plan.items.iter().all(|item| item.is_dependency) {
            return Err(DataFailure::NotInBackup(backup.id.clone(), self.scope.describe()).into());
        }
        self.record_choices(backup, plan);
        self.compare_variables(plan, &backup.time).await?;
        self.report = Report {
            backup: backup.id.clone(),
            time: backup.time.clone(),
            dry_run: self.args.dry_run,
            warnings: plan.warnings.clone(),
            errors: plan.errors.clone(),
            ..std::mem::take(&mut self.report)
        };
        for danger in &plan.dangers {
            self.avoid(danger).await?;
        }
        if self.repository.is_some() {
            self.name_unsaved(source, plan).await?;
            Box::pin(self.check_digests(source, plan)).await?;
        }
        for item in &plan.items {
            self.check(item, plan).await?;
        }
        self.deferred
            .namespaces
            .extend(self.args.leases.iter().map(|lease| lease.namespace.clone()));
        if self.clone.is_some() || self.copies_beside_pods() {
            self.check_space(plan).await?;
        }
        self.save().await
    }

    fn record_choices(&mut self, backup: &Backup, plan: &Plan<'_>) {
        // Pods may have run since an earlier attempt, so its claims may no longer have the backup's data.
        let fills_again = self.replaces_data();
        let record = &mut self.record;
        record.subject = self.scope.describe();
        if std::mem::replace(&mut record.backup, backup.id.clone()) != backup.id || fills_again {
            record.filled.clear();
        }
        let fills = || plan.items.iter().filter_map(|item| item.fill.as_ref());
        record.earlier = fills().filter_map(|fill| Some(fill.source?.0.to_owned())).collect();
        let old: BTreeSet<&str> = fills().filter_map(|fill| fill.node.as_deref()).collect();
        let Nodes { ready, open, map, .. } = self.nodes;
        let mut usable = ready.clone();
        usable.retain(|node| open.is_empty() || open.contains(node) || old.contains(node.as_str()));
        record.nodes.retain(|_, node| ready.contains(node));
        record.nodes.extend(map.clone());
        choose::place(&old, &usable, &mut record.nodes);
    }

    async fn perform(
        &mut self,
        backup: &Backup,
        list: &Value,
        plan: &Plan<'_>,
    ) -> Result<(), Error> {
        if let Err(error) = self.restore_images(backup, list, plan).await {
            self.report.errors.push(format!("images: {error}"));
        }
        if let Err(error) = Box::pin(self.execute(&plan.items)).await {
            self.report.errors.push(error.to_string());
        }
        // A clone is never continued.
        let is_over = self.report.errors.is_empty() || self.clone.is_some();
        if !is_over || self.args.dry_run {
            return Ok(());
        }
        match self.client.delete(&self.record_key, &DeleteOptions::default()).await {
            // The exchange has deleted it.
            Err(error) if error.is_not_found() => {}
            deleted => drop(deleted?),
        }
        if matches!(self.scope, Scope::Project { .. }) {
            self.report.awaited.extend(plan.lasting_workloads());
        }
        let awaited: Vec<_> = self.report.awaited.iter().cloned().collect();
        let observer = &self.session.observer;
        match ready::until(self.client, &awaited, self.args.timeout, observer).await {
            Ok(()) => self.report.restarted = awaited.iter().map(ready::name).collect(),
            Err(error) => self.report.errors.push(format!("all is restored, but {error}")),
        }
        Ok(())
    }

    async fn save(&mut self) -> Result<(), Error> {
        self.record.updated = now().rfc3339();
        let data = json!({"record": json!(self.record).to_string()});
        let session = self.session;
        session.merge(&self.record_key, data, self.args.dry_run).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
