//! `skiff volume`: backs up, restores and moves volume data. A command reserves a new PersistentVolume and has a server
//! copy the data into it. The claim is switched to that copy only afterwards, so a failed or interrupted command leaves
//! the claim's data unchanged.

pub(crate) mod data;
mod list;
mod replicated;

use std::ops::Deref;
use std::path::Path;

use serde_json::{Value, json};
use skiff_api::json::{self, annotation};
use skiff_api::volume::replicated::Record;
use skiff_api::volume::{self, BACKUP_EVERY, BACKUP_TO, LAST_BACKUP, Purpose, Step};
use skiff_api::{Key, Kind};
use skiff_backup::claim::{self, Copier as _};
use skiff_client::Client;
use skiff_engine::policy::backup::points::SCHEDULE;
use skiff_engine::policy::backup::release_points::LOCATION;
use skiff_objects::{settings, settings::AnySetting as _};
use skiff_operations::data::recover::{self, Recovery};
use skiff_operations::data::restore::Scope;
use skiff_operations::data::{self as operations, Session, WAIT, volume_key};
use skiff_operations::release::Leases;

use super::backup::print_report;
use crate::args::{Connection, VolumeCommand};
use crate::client::connect::{self, Cluster};
use crate::client::find;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::operation;

/// Runs a `skiff volume` subcommand.
pub(crate) async fn run(connection: &Connection, command: VolumeCommand) -> Result<(), CliError> {
    let cluster = &connect::connect(connection)?;
    match command {
        VolumeCommand::Ls { all_namespaces } => {
            list::run(cluster, cluster.scope(all_namespaces)).await
        }
        VolumeCommand::Backup { claim, to, every, .. } => {
            let claim = Claim::read(cluster, &claim).await?;
            match to {
                Some(to) => claim.back_up(&to, every.as_deref()).await,
                None => claim.schedule(None).await,
            }
        }
        VolumeCommand::Restore { claim, from, node, restart_pods, accept } => {
            let session = operation::session(cluster);
            let claim = cluster.key(Kind::PersistentVolumeClaim, &claim);
            let scope = Scope::Claim { from: claim.clone(), to: claim.clone() };
            let leases = Box::pin(Leases::take(&session, &scope, WAIT)).await?;
            let recovery = Recovery {
                session,
                claim,
                node,
                restarts_pods: restart_pods,
                leases: leases.ids(),
                accepted: accept.hazards,
            };
            let restored = Box::pin(restore(&recovery, from)).await;
            leases.free().await;
            restored
        }
        VolumeCommand::Purge { names, previous } => purge(cluster, &names, previous).await,
        VolumeCommand::Move { claim, node, from } => {
            let claim = Claim::read(cluster, &claim).await?;
            if Record::of(&claim.volume).is_some() || from.is_some() {
                claim.move_copy(&node, from.as_deref()).await
            } else {
                claim.move_to(&node).await
            }
        }
        VolumeCommand::Convert { claim, node } => {
            Claim::read(cluster, &claim).await?.convert(node.as_deref()).await
        }
        VolumeCommand::Scrub { claim, keep } => {
            let claim = Claim::read(cluster, &claim).await?;
            claim.scrub(keep.as_deref()).await
        }
        VolumeCommand::Promote { claim, node, yes } => {
            Claim::read(cluster, &claim).await?.promote(&node, yes).await
        }
    }
}

/// Whether the source of a restore is a file on this machine.
fn is_file(from: &str) -> bool {
    let starts = |starts: [&str; 2]| starts.iter().any(|start| from.starts_with(start));
    let is_listed = starts([SCHEDULE, LOCATION]) && !Path::new(from).exists();
    !starts(["pv/", "s3://"]) && !is_listed
}

async fn restore(recovery: &Recovery, from: Option<String>) -> Result<(), CliError> {
    if let Some(file) = from.as_deref().filter(|from| is_file(from)) {
        let client = &recovery.session.client;
        let upload = |to: String| async move { data::upload(client, file, &to).await };
        return Box::pin(recovery.of_archive(file, upload)).await;
    }
    let report = recovery.run(from).await?;
    report.map_or(Ok(()), |report| print_report(&report, None))
}

async fn purge(cluster: &Cluster, names: &[String], is_previous: bool) -> Result<(), CliError> {
    let session = &operation::session(cluster);
    let mut chosen = Vec::new();
    for name in names {
        match name.strip_prefix("pv/") {
            Some(volume) => chosen.push(volume.to_owned()),
            None if is_previous => {
                chosen.extend(recover::previous(session, &find::claim(cluster, name).await).await?);
            }
            None => {
                let claim = cluster.key(Kind::PersistentVolumeClaim, name);
                chosen.push(recover::in_trash(session, &claim).await?);
            }
        }
    }
    if chosen.is_empty() {
        return Err(CliError::usage("there is no previous data; see `skiff volume ls`"));
    }
    for name in chosen {
        recover::purge(session, &name).await?;
    }
    Ok(())
}

/// A claim, with the commands that print their results or use local files.
pub(crate) struct Claim(operations::Claim);

impl Deref for Claim {
    type Target = operations::Claim;

    fn deref(&self) -> &operations::Claim {
        &self.0
    }
}

impl Claim {
    async fn read(cluster: &Cluster, name: &str) -> Result<Self, CliError> {
        Self::at(&cluster.client, find::claim(cluster, name).await).await
    }

    pub(crate) async fn at(client: &Client, key: Key) -> Result<Self, CliError> {
        let session = Session { client: client.clone(), observer: operation::printer() };
        Ok(Self(operations::Claim::at(&session, key).await?))
    }

    fn volume_name(&self) -> Result<&str, CliError> {
        let name = Some(json::name(&self.volume)).filter(|name| !name.is_empty());
        name.ok_or_else(|| {
            CliError::Failed(format!("claim {} is not bound, so it has no data", self.key.name))
        })
    }

    async fn back_up(&self, to: &str, every: Option<&str>) -> Result<(), CliError> {
        if let Some(Err(why)) = every.map(|text| settings::BACKUP_EVERY.check(text)) {
            return Err(CliError::Usage(format!("--every {why}")));
        }
        let from = format!("pv/{}", self.volume_name()?);
        let copied = if to.starts_with("node/") || to.starts_with("s3://") {
            claim::back_up(&self.0, &from, to).await?.1
        } else if every.is_some() {
            return Err(CliError::usage(
                "scheduled backups (--every) cannot be written to a local file; use --to node/NAME or --to s3://BUCKET/KEY",
            ));
        } else if to == "-" {
            return Err(CliError::usage(
                "a volume backup cannot be written to standard output; pass a file name to --to",
            ));
        } else {
            let size = volume::used(&self.volume).map(i64::unsigned_abs);
            // On a signal, dropping the download removes its temporary file.
            tokio::select! {
                done = data::download(&self.session.client, &from, to.as_ref(), size) => done?,
                Ok(()) = crate::process::until_stopped() => return Err(CliError::Failed("the backup was interrupted".into())),
            }
        };
        print::line(&format!("{} is backed up to {to}", self.key.name))?;
        data::report(&copied);
        self.warn_of_leftovers().await;
        match every {
            Some(every) => self.schedule(Some((to, every))).await,
            None => Ok(()),
        }
    }

    /// Warns about the claim's incomplete copies. The backup has already succeeded, so a failure to list them is
    /// ignored.
    async fn warn_of_leftovers(&self) {
        for copy in self.volumes().await.iter().flatten() {
            if let Some(warning) = volume::leftover_warning(copy, &self.key) {
                print::warning(&warning);
            }
        }
    }

    async fn schedule(&self, target_and_interval: Option<(&str, &str)>) -> Result<(), CliError> {
        let (to, every) = target_and_interval.unzip();
        let annotations = json!({BACKUP_TO: to, BACKUP_EVERY: every});
        self.set_annotations(self.volume_name()?, annotations).await?;
        print::line(&every.map_or_else(
            || "The backup schedule is removed".into(),
            |every| format!("The backup will repeat every {every}"),
        ))
    }

    async fn move_to(&self, node: &str) -> Result<(), CliError> {
        let node = node.strip_prefix("node/").unwrap_or(node);
        self.volume_name()?;
        let copy =
            self.step(Step::Reserve { node: Some(node.into()), purpose: Purpose::Move }).await?;
        self.move_into(&copy).await?;
        print::line(&format!("{} is on node {node}", self.key.name))?;
        if let Some(last) = annotation(&self.volume, LAST_BACKUP).strip_prefix("pv/")
            && let Ok(last) = self.session.client.get::<Value>(&volume_key(last)).await
            && volume::node(&last) == Some(node)
        {
            print::warning(
                "the claim and its last backup are now on the same node; back it up to another",
            );
        }
        self.step(Step::Discard(copy)).await?;
        Ok(())
    }
}
