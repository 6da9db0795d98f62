//! `skiff backup restore`: creates a backup's objects through the API, and has servers fill the claims. It deletes no
//! object and no claim's data, and repeating it continues where it stopped.

mod choose;
pub(super) mod clone;
mod confine;
mod execute;
mod fill;
mod host_names;
mod images;
mod isolate;
mod plan;
mod rewrite;
mod rights;

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{SHA256, digest};
use serde::Serialize;
use serde_json::{Value, json};
use skiff_api::volume::replicated::PORT_ANNOTATION;
use skiff_api::{Key, Kind, json, protocol};
use skiff_backup::wire::{Catalog, Live, Operation};
use skiff_client::{Client, ClientError, DeleteOptions, ListOptions, Request};
use skiff_engine::policy::backup::{self as policy, RestoreRecord, catalog::Backup};

use super::{Output, Repository, by_id, fail_on};
use crate::args::BackupRestoreArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::{age, print};
use choose::Scope;
use confine::Confinement;
use plan::{Inputs, Plan};

/// A restore in progress.
struct Restore<'a> {
    client: &'a Client,
    /// `None` if the source is the running namespace.
    repository: Option<&'a Repository<'a>>,
    clone: Option<&'a Confinement<'a>>,
    args: &'a BackupRestoreArgs,
    scope: &'a Scope,
    nodes: &'a Nodes,
    record_key: Key,
    record: RestoreRecord,
    report: Report,
}

/// What is restored.
struct Source {
    backup: Backup,
    /// All backups that may supply a claim, oldest first.
    backups: Vec<Backup>,
    /// The file of objects.
    list: Value,
}

/// The result, as `-o json` prints it.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub backup: String,
    time: String,
    dry_run: bool,
    created: BTreeSet<String>,
    replaced: BTreeSet<String>,
    /// Objects that existed, and were left unchanged.
    kept: BTreeSet<String>,
    claims: Vec<Filled>,
    /// The loaded images that the cluster lacked.
    images: Vec<String>,
    pub warnings: Vec<String>,
    pub errors: Vec<String>,
    /// What a drill waits for.
    #[serde(skip)]
    pub workloads: Vec<Key>,
}

/// A claim whose data was restored.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Filled {
    claim: String,
    backup: String,
    bytes: u64,
    /// The PersistentVolume with the data that the claim had before.
    previous_data: Option<String>,
}

/// This cluster's nodes.
#[derive(Default)]
struct Nodes {
    all: BTreeSet<String>,
    ready: BTreeSet<String>,
    /// Those that accept any pod.
    open: BTreeSet<String>,
    /// Those that can hold replicated volumes.
    replicating: BTreeSet<String>,
    /// `--map-node`.
    map: BTreeMap<String, String>,
}

impl Nodes {
    async fn read(client: &Client, mappings: &[String]) -> Result<Self, CliError> {
        let mut nodes = Self::default();
        for node in client
            .list::<Value>(Kind::Node, None, &ListOptions::default())
            .await?
            .items
        {
            let name = || json::name(&node).to_owned();
            let is_ready = json::condition(&node, "Ready")
                .is_some_and(|one| json::text(one, "/status") == "True");
            let is_open = is_ready
                && !json::flag(&node, "/spec/unschedulable")
                && json::len(&node, "/spec/taints") == 0;
            let can_replicate = !json::annotation(&node, PORT_ANNOTATION).is_empty();
            nodes.replicating.extend(can_replicate.then(name));
            nodes.all.insert(name());
            nodes.ready.extend(is_ready.then(name));
            nodes.open.extend(is_open.then(name));
        }
        for mapping in mappings {
            let pair = mapping
                .split_once('=')
                .filter(|(_, new)| nodes.ready.contains(*new));
            let (old, new) = pair.ok_or_else(|| {
                CliError::Usage(format!(
                    "--map-node {mapping}: write OLD=NEW, where NEW is a ready node"
                ))
            })?;
            nodes.map.insert(old.to_owned(), new.to_owned());
        }
        Ok(nodes)
    }
}

/// Refuses to overwrite anything outside the namespace of `--namespace`, unless `--as` names the target.
fn check_target(
    cluster: &Cluster,
    args: &BackupRestoreArgs,
    scope: &Scope,
) -> Result<(), CliError> {
    let namespace = &cluster.namespace;
    let is_limited = cluster.namespace_named && args.new_name.is_none();
    if args.overwrite && is_limited && !scope.stays_in(namespace) {
        return Err(CliError::Usage(format!(
            "this restore would overwrite objects outside namespace {namespace}; leave out --namespace, or name the target with --as"
        )));
    }
    Ok(())
}

/// The record of an earlier attempt at the same restore, or an empty one.
async fn read_record(
    client: &Client,
    repository: Option<&Repository<'_>>,
    scope: &Scope,
) -> Result<(Key, RestoreRecord), CliError> {
    let location = repository.map_or("", |one| &one.access.repository);
    let identity = format!("{location} {scope:?}");
    let hash = hex::encode(digest(&SHA256, identity.as_bytes()));
    let name = format!("{}{hash:.12}", policy::RESTORE);
    let key = Key::new(Kind::ConfigMap, policy::NAMESPACE, &name);
    let stored = client.get_opt(&key).await?.unwrap_or_default();
    let record = RestoreRecord::read(&stored, age::now()).map_err(|policy::Damaged| {
CliError::Failed(format!("the record of an earlier attempt is damaged; delete the ConfigMap {}/{name}, and choose the backup with --id", policy::NAMESPACE))
})?;
    Ok((key, record.unwrap_or_default()))
}

pub(super) async fn run(
    cluster: &Cluster,
    args: &BackupRestoreArgs,
    output: Output,
) -> Result<(), CliError> {
    let (client, namespace) = (&cluster.client, cluster.scope(false).unwrap_or_default());
    let scope = &Scope::parse(args.what.as_deref(), args.new_name.as_deref(), namespace)
        .map_err(CliError::Usage)?;
    check_target(cluster, args, scope)?;
    let repository = &Repository::of(cluster, &args.source).await?;
    let report = Box::pin(restore(client, Some(repository), args, scope, None)).await?;
    report.print(
        output,
        "the restore is incomplete; repair the causes, and run the same command again",
    )
}

async fn restore(
    client: &Client,
    repository: Option<&Repository<'_>>,
    args: &BackupRestoreArgs,
    scope: &Scope,
    clone: Option<&Confinement<'_>>,
) -> Result<Report, CliError> {
    let nodes = &Nodes::read(client, &args.map_node).await?;
    let (record_key, mut record) = read_record(client, repository, scope).await?;
    if args.takes_newest {
        record.backup.clear();
    }
    let mut restore = Restore {
        client,
        repository,
        clone,
        args,
        scope,
        nodes,
        record_key,
        record,
        report: Report::default(),
    };
    let mut source = match repository {
        Some(repository) => restore.read_backup(repository).await?,
        None => restore.read_live().await?,
    };
    if let Some(drill) = clone.filter(|clone| clone.purpose == clone::Purpose::Drill) {
        clone::check_complete(&source.backup, &drill.args.original)?;
    }
    let mut warnings = Vec::new();
    if let Some(Value::Array(objects)) = source.list.get_mut("items") {
        restore.use_todays_rights(objects).await?;
        restore.keep_owners_of_host_names(objects).await?;
        warnings.extend(clone.iter().flat_map(|clone| clone.apply(objects)));
    }
    let mut plan = Inputs {
        scope,
        backup: &source.backup,
        backups: &source.backups,
        objects: json::items(&source.list, "/items"),
        nodes: &nodes.all,
        node_map: &nodes.map,
        is_clone: clone.is_some(),
    }
    .plan();
    plan.warnings.extend(warnings);
    restore.begin(&source.backup, &plan).await?;
    Box::pin(restore.perform(&source.backup, &source.list, &plan)).await?;
    Ok(restore.report)
}

impl Restore<'_> {
    async fn read_backup(&self, repository: &Repository<'_>) -> Result<Source, CliError> {
        let mut catalog: Catalog = repository
            .first_call(&self.args.source.keys, Operation::List)
            .await?;
        let is_own = |one: &Backup| one.cluster == catalog.cluster && self.scope.is_in(one);
        if self.args.takes_newest && catalog.items.iter().any(is_own) {
            catalog.items.retain(is_own);
        }
        let backup = self
            .choose(&catalog, repository.schedule.as_deref())?
            .clone();
        let snapshot = backup.objects.clone().unwrap_or_default().snapshot;
        let list: String = repository.call(Operation::Objects(snapshot)).await?;
        Ok(Source {
            backup,
            backups: catalog.items,
            list: serde_json::from_str(&list).map_err(ClientError::Decode)?,
        })
    }

    async fn read_live(&self) -> Result<Source, CliError> {
        let original = self.clone.map_or("", |clone| &clone.args.original);
        let request = Request::get(protocol::BACKUP_LIVE).query("namespace", original);
        let Live { backup, items } = self.client.json(request).await?;
        Ok(Source {
            backups: vec![backup.clone()],
            backup,
            list: Value::from_iter([("items", items)]),
        })
    }

    fn choose<'c>(
        &self,
        catalog: &'c Catalog,
        schedule: Option<&str>,
    ) -> Result<&'c Backup, CliError> {
        let at = self.args.at.as_ref().map(|at| choose::time(at, age::now()));
        let at = at.transpose().map_err(CliError::Usage)?;
        let backup = match (&self.args.id, by_id(catalog, &self.record.backup)) {
            (Some(id), _) => by_id(catalog, id)?,
            (None, Ok(backup)) if at.is_none() => {
                print::note(
                    "Continuing an unfinished restore; --at or --id chooses another backup",
                );
                backup
            }
            (None, _) => {
                choose::newest(catalog, self.scope, schedule, at).map_err(CliError::Failed)?
            }
        };
        let (id, time) = (&backup.id, &backup.time);
        if !self.scope.is_in(backup) {
            return Err(CliError::Failed(format!(
                "backup {id} does not have {}",
                self.scope.describe()
            )));
        }
        print::note(&format!(
            "Using backup {id}, which is {} old ({time})",
            age::since(time, age::now())
        ));
        Ok(backup)
    }

    /// Checks what can be checked before the first change, and records the choices.
    async fn begin(&mut self, backup: &Backup, plan: &Plan<'_>) -> Result<(), CliError> {
        let record = &mut self.record;
        if std::mem::replace(&mut record.backup, backup.id.clone()) != backup.id {
            record.filled.clear();
        }
        let fills = || plan.items.iter().filter_map(|item| item.fill.as_ref());
        record.earlier = fills()
            .filter_map(|fill| Some(fill.source?.0.to_owned()))
            .collect();
        let old: BTreeSet<&str> = fills().filter_map(|fill| fill.node.as_deref()).collect();
        let Nodes {
            ready, open, map, ..
        } = self.nodes;
        let mut usable = ready.clone();
        usable.retain(|node| open.is_empty() || open.contains(node) || old.contains(node.as_str()));
        record.nodes.retain(|_, node| ready.contains(node));
        record.nodes.extend(map.clone());
        choose::place(&old, &usable, &mut record.nodes);
        self.report = Report {
            backup: backup.id.clone(),
            time: backup.time.clone(),
            dry_run: self.args.dry_run,
            warnings: plan.warnings.clone(),
            errors: plan.errors.clone(),
            workloads: plan.lasting_workloads(),
            ..Report::default()
        };
        for item in &plan.items {
            self.check(item).await?;
        }
        if self.clone.is_some() {
            self.check_space(plan).await?;
        }
        self.save().await
    }

    async fn perform(
        &mut self,
        backup: &Backup,
        list: &Value,
        plan: &Plan<'_>,
    ) -> Result<(), CliError> {
        if let Err(error) = self.restore_images(backup, list, plan).await {
            self.report.errors.push(format!("images: {error}"));
        }
        if let Err(error) = Box::pin(self.execute(&plan.items)).await {
            self.report.errors.push(error.to_string());
        }
        // A clone is never continued, but the next one of its name discards an unfinished volume.
        let is_over =
            self.report.errors.is_empty() || (self.clone.is_some() && self.record.copy.is_none());
        if is_over && !self.args.dry_run {
            self.client
                .delete(&self.record_key, &DeleteOptions::default())
                .await?;
        }
        Ok(())
    }

    async fn save(&mut self) -> Result<(), CliError> {
        self.record.updated = age::now().rfc3339();
        let data = json!({"record": json!(self.record).to_string()});
        super::schedule::merge(self.client, &self.record_key, data, self.args.dry_run)
            .await
            .map(drop)
    }
}

impl Report {
    /// Fails with `advice` if there are errors.
    fn print(&self, output: Output, advice: &str) -> Result<(), CliError> {
        match output {
            Some(format) => print::document(format, &json!(self))?,
            None => self.print_text()?,
        }
        self.warnings
            .iter()
            .for_each(|warning| print::warning(warning));
        fail_on(&self.errors, advice)
    }

    fn print_text(&self) -> Result<(), CliError> {
        let dry = if self.dry_run { " (dry run)" } else { "" };
        for image in &self.images {
            print::line(&format!("image {image} restored{dry}"))?;
        }
        for (objects, verb) in [(&self.created, "created"), (&self.replaced, "replaced")] {
            objects
                .iter()
                .try_for_each(|object| print::line(&format!("{object} {verb}{dry}")))?;
        }
        for Filled {
            claim,
            bytes,
            previous_data,
            ..
        } in &self.claims
        {
            let previous = previous_data
                .as_ref()
                .map(|copy| format!("; its previous data is kept as pv/{copy}"));
            print::line(&format!(
                "Data of claim {claim} restored, {}{}{dry}",
                super::size(*bytes),
                previous.unwrap_or_default()
            ))?;
        }
        print::line(&format!(
            "Objects: {} created, {} replaced, {} existed and are unchanged. Claims filled: {}{dry}",
            self.created.len(),
            self.replaced.len(),
            self.kept.len(),
            self.claims.len()
        ))
    }
}

#[cfg(test)]
mod tests;
