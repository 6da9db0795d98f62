//! `skiff volume`: backs up, restores and moves volume data. A command reserves a new PersistentVolume and has a server
//! copy the data into it. The claim is switched to that copy only afterwards, so a failed or interrupted command leaves
//! the claim's data unchanged.

pub(super) mod catalog;
mod data;
mod list;
mod replicated;
mod trash;

use http::Method;
use serde_json::{Value, json};
use skiff_api::json::{self, annotation, text};
use skiff_api::volume::inventory::{FORMER_ROLE, data_name};
use skiff_api::volume::replicated::Record;
use skiff_api::volume::{
    self, BACKUP_EVERY, BACKUP_TO, BACKUP_WARNING, LAST_BACKUP, Purpose, Step, TAKEN,
};
use skiff_api::{Key, Kind, protocol};
use skiff_backup::claim::{self, Copier, Written};
use skiff_client::{Client, DeleteOptions, Patch, Request, WriteOptions};

use crate::args::{Connection, VolumeCommand};
use crate::client::connect::{self, Cluster};
use crate::output::error::CliError;
use crate::output::{age, print};

/// Runs a `skiff volume` subcommand.
pub(crate) async fn run(connection: &Connection, command: VolumeCommand) -> Result<(), CliError> {
    let cluster = &connect::connect(connection)?;
    match command {
        VolumeCommand::Ls { all_namespaces } => {
            list::run(cluster, cluster.scope(all_namespaces)).await
        }
        VolumeCommand::Backup {
            claim, to, every, ..
        } => {
            let claim = Claim::read(cluster, &claim).await?;
            match to {
                Some(to) => claim.back_up(&to, every.as_deref()).await,
                None => claim.schedule(None).await,
            }
        }
        VolumeCommand::Restore {
            claim,
            from,
            node,
            restart_pods,
        } => trash::restore(cluster, &claim, from, node, restart_pods).await,
        VolumeCommand::Purge { names } => trash::purge(cluster, &names).await,
        VolumeCommand::Move { claim, node, from } => {
            let claim = Claim::read(cluster, &claim).await?;
            match Record::of(&claim.volume).is_some() || from.is_some() {
                true => claim.move_copy(&node, from.as_deref()).await,
                false => claim.move_to(&node).await,
            }
        }
        VolumeCommand::Convert { claim, node } => {
            Claim::read(cluster, &claim)
                .await?
                .convert(node.as_deref())
                .await
        }
        VolumeCommand::Scrub { claim, keep } => {
            let claim = Claim::read(cluster, &claim).await?;
            claim.scrub(keep.as_deref()).await
        }
        VolumeCommand::Promote { claim, node, yes } => {
            Claim::read(cluster, &claim)
                .await?
                .promote(&node, yes)
                .await
        }
    }
}

pub(crate) struct Claim<'a> {
    client: &'a Client,
    key: Key,
    /// The bound PersistentVolume; null if the claim is not bound.
    pub(super) volume: Value,
}

fn volume_key(name: &str) -> Key {
    Key::cluster(Kind::PersistentVolume, name)
}

impl<'a> Claim<'a> {
    async fn read(cluster: &'a Cluster, name: &str) -> Result<Self, CliError> {
        let key = cluster.key(Kind::PersistentVolumeClaim, name);
        Self::at(&cluster.client, key).await
    }

    pub(crate) async fn at(client: &'a Client, key: Key) -> Result<Self, CliError> {
        let claim: Value = client.get(&key).await?;
        let named = match volume::volume_ref(&claim) {
            Some(key) => client.get_opt(&key).await?,
            None => None,
        };
        let volume = named
            .filter(|named| volume::are_bound(&claim, named))
            .unwrap_or_default();
        Ok(Self {
            client,
            key,
            volume,
        })
    }

    fn volume_name(&self) -> Result<&str, CliError> {
        let name = Some(json::name(&self.volume)).filter(|name| !name.is_empty());
        name.ok_or_else(|| {
            CliError::Failed(format!(
                "claim {} is not bound, so it has no data",
                self.key.name
            ))
        })
    }

    async fn back_up(&self, to: &str, every: Option<&str>) -> Result<(), CliError> {
        if let Some(Err(why)) = every.map(skiff_api::duration::parse) {
            return Err(CliError::Usage(format!("--every {why}")));
        }
        let from = format!("pv/{}", self.volume_name()?);
        let copied = if to.starts_with("node/") || to.starts_with("s3://") {
            claim::back_up(self, &from, to).await?.1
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
                done = data::download(self.client, &from, to.as_ref(), size) => done?,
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

    async fn set_annotations(&self, volume: &str, annotations: Value) -> Result<(), CliError> {
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        self.client
            .patch::<Value>(&volume_key(volume), None, &patch, &WriteOptions::default())
            .await?;
        Ok(())
    }

    async fn schedule(&self, target_and_interval: Option<(&str, &str)>) -> Result<(), CliError> {
        let (to, every) = target_and_interval.unzip();
        let annotations = json!({BACKUP_TO: to, BACKUP_EVERY: every});
        self.set_annotations(self.volume_name()?, annotations)
            .await?;
        print::line(&every.map_or_else(
            || "The backup schedule is removed".into(),
            |every| format!("The backup will repeat every {every}"),
        ))
    }

    /// Replaces the data with that of a tar archive.
    pub(crate) async fn import(&self, archive: &str, node: Option<String>) -> Result<(), CliError> {
        let copy = self.reserve(node, Purpose::Restore).await?;
        self.replace_from(archive, &copy).await?;
        self.name_previous_data(&copy)
    }

    fn name_previous_data(&self, copy: &str) -> Result<(), CliError> {
        replicated::nodes(&self.volume).map_or(Ok(()), |old| {
            print::line(&format!(
                "The previous data on node {old} is kept until you run `skiff volume purge pv/{copy}`"
            ))
        })
    }

    async fn restore(&self, from: &str, node: Option<String>) -> Result<(), CliError> {
        let name = &self.key.name;
        let source: Value = match from.strip_prefix("pv/") {
            Some(source) => self.client.get(&volume_key(source)).await?,
            None => Value::Null,
        };
        if volume::is_incomplete(&source) {
            print::warning(&format!(
                "the backup {from} is marked incomplete: it was interrupted, or is still being written"
            ));
        }
        let copy = self.reserve(node, Purpose::Restore).await?;
        let filled: Value = self.client.get(&volume_key(&copy)).await?;
        let copied = self.replace_from(from, &copy).await?;
        self.settle_ambiguity(&source).await?;
        let taken = if source.is_null() {
            copied.taken.as_deref().unwrap_or_default()
        } else {
            annotation(&source, TAKEN)
        };
        let age = match taken {
            "" => "has no timestamp".into(),
            _ if annotation(&source, FORMER_ROLE) == "live" => {
                "is the former live data of a claim".into()
            }
            taken => format!("is {} old ({taken})", age::since(taken, age::now())),
        };
        let node = replicated::nodes(&filled).unwrap_or_default();
        print::line(&format!(
            "{name} is restored on node {node} from {from}; the backup {age}"
        ))?;
        let recorded = annotation(&source, BACKUP_WARNING);
        match copied.warning.as_deref().unwrap_or(recorded) {
            "" => {}
            warning => print::warning(&format!("the backup is incomplete: {warning}")),
        }
        if annotation(&self.volume, BACKUP_TO).strip_prefix("node/") == Some(&node) {
            print::warning(
                "scheduled backups will fail because their destination is now the volume's own node; choose another with `skiff volume backup --to`",
            );
        }
        self.name_previous_data(&copy)
    }

    /// Records that unknown data, on all its nodes, is no longer newer than the claim that was restored from it.
    async fn settle_ambiguity(&self, source: &Value) -> Result<(), CliError> {
        let is_rival = |one: &&Value| {
            annotation(one, FORMER_ROLE) == "live"
                && annotation(one, volume::COPY_OF) == catalog::name_of(&self.key)
                && data_name(one) == data_name(source)
        };
        if is_rival(&source) {
            for rival in self.volumes().await?.iter().filter(is_rival) {
                self.annotate(json::name(rival), FORMER_ROLE, "copy")
                    .await?;
            }
        }
        Ok(())
    }

    async fn volumes(&self) -> Result<Vec<Value>, CliError> {
        let options = skiff_client::ListOptions::default();
        Ok(self
            .client
            .list(Kind::PersistentVolume, None, &options)
            .await?
            .items)
    }

    async fn move_to(&self, node: &str) -> Result<(), CliError> {
        let node = node.strip_prefix("node/").unwrap_or(node);
        let from = format!("pv/{}", self.volume_name()?);
        let copy = self.reserve(Some(node.into()), Purpose::Move).await?;
        self.replace_from(&from, &copy).await?;
        print::line(&format!("{} is on node {node}", self.key.name))?;
        if let Some(last) = annotation(&self.volume, LAST_BACKUP).strip_prefix("pv/")
            && let Ok(last) = self.client.get::<Value>(&volume_key(last)).await
            && volume::node(&last) == Some(node)
        {
            print::warning(
                "the claim and its last backup are now on the same node; back it up to another",
            );
        }
        self.step(Step::Discard(copy)).await.map(drop)
    }

    /// Returns the name of a new PersistentVolume for a copy.
    pub(super) async fn reserve(
        &self,
        node: Option<String>,
        purpose: Purpose,
    ) -> Result<String, CliError> {
        self.step(Step::Reserve { node, purpose }).await
    }

    /// Has `writing` fill a reserved copy, and switches the claim to it. If the switch fails, the copy is not deleted,
    /// because the server may have made the switch anyway.
    pub(super) async fn replace<T>(
        &self,
        copy: &str,
        writing: impl Future<Output = Result<T, CliError>>,
    ) -> Result<T, CliError> {
        let written = claim::fill(self, copy, writing).await?;
        let switched = self.step(Step::Switch(copy.into())).await;
        if switched.is_err() {
            print::warning(&format!(
                "the claim may not have switched to the copied data; the copy is kept until you run `skiff volume purge pv/{copy}`"
            ));
        }
        switched.map(|_| written)
    }

    pub(super) async fn replace_from(&self, from: &str, copy: &str) -> Result<Written, CliError> {
        let to = format!("pv/{copy}");
        self.replace(copy, self.transfer(from, &to)).await
    }

    /// Sends a request about the claim. Returns the name of the PersistentVolume that it wrote.
    async fn post(&self, path: &'static str, body: Value) -> Result<String, CliError> {
        let request = Request::new(Method::POST, path)
            .query("namespace", &*self.key.namespace)
            .query("claim", &*self.key.name);
        let request = request.json("application/json", &body)?;
        let answer: Value = self.client.json(request).await?;
        Ok(text(&answer, "/copy").into())
    }
}

impl Copier for Claim<'_> {
    type Error = CliError;

    async fn step(&self, step: Step) -> Result<String, CliError> {
        self.post(protocol::VOLUME_STEP, json!(step)).await
    }

    async fn transfer(&self, from: &str, to: &str) -> Result<Written, CliError> {
        Box::pin(data::copy(self.client, from, to)).await
    }

    async fn annotate(&self, copy: &str, name: &str, value: &str) -> Result<(), CliError> {
        self.set_annotations(copy, json!({name: value})).await
    }

    async fn abandon(&self, copy: &str) {
        let key = volume_key(copy);
        let options = DeleteOptions::default();
        if self.client.delete(&key, &options).await.is_err() {
            print::warning(&format!(
                "the incomplete copy pv/{copy} is kept until you delete it"
            ));
        }
    }
}
