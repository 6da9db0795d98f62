//! Replaces the data of claims. A server fills a new PersistentVolume, and the claim is switched to that copy only
//! afterwards, so a failed or interrupted command leaves the claim's data unchanged.

use std::time::Duration;

use http::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skiff_api::volume::replicated::Record;
use skiff_api::volume::{self, Purpose, Step};
use skiff_api::{Key, Kind, protocol};
use skiff_backup::claim::{self, Copier, Written};
use skiff_backup::wire::ExchangeStep;
use skiff_client::{DeleteOptions, ListOptions, Patch, Request, WriteOptions};
use skiff_engine::controllers::storage::copies::exchange::{Exchange, Replaced};
use skiff_engine::policy::backup::release_points::CopyContents;
use skiff_objects::PersistentVolume;
use tokio::time::Instant;

use super::Session;
use crate::objects::{delete, with_retries};
use crate::{Error, Progress};

/// A claim as it was read.
pub struct Claim {
    /// The connection.
    pub session: Session,
    /// Its key.
    pub key: Key,
    /// The bound PersistentVolume; null if the claim is not bound.
    pub volume: PersistentVolume,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    copy: Option<String>,
}

/// The key of a PersistentVolume.
#[must_use]
pub fn volume_key(name: &str) -> Key {
    Key::cluster(Kind::PersistentVolume, name)
}

/// The nodes that have a volume's data, separated by commas.
#[must_use]
pub fn nodes_of(volume: &Value) -> Option<String> {
    let replicated = Record::of(volume).map(|record| record.nodes().collect::<Vec<_>>().join(","));
    replicated.or_else(|| volume::node(volume).map(Into::into))
}

impl Claim {
    /// Reads a claim and its volume.
    ///
    /// # Errors
    /// If it does not exist.
    pub async fn at(session: &Session, key: Key) -> Result<Self, Error> {
        let claim: Value = session.client.get(&key).await?;
        let named = match volume::volume_ref(&claim) {
            Some(key) => session.client.get_opt(&key).await?,
            None => None,
        };
        let bound = named.filter(|named| volume::are_bound(&claim, named));
        Ok(Self {
            session: session.clone(),
            key,
            volume: PersistentVolume(bound.unwrap_or_default()),
        })
    }

    /// Returns the name of a new PersistentVolume for a copy.
    ///
    /// # Errors
    /// If a pod uses the claim, or the node cannot take the copy.
    pub async fn reserve(&self, node: Option<String>, purpose: Purpose) -> Result<String, Error> {
        self.step(Step::Reserve { node, purpose }).await
    }

    /// Reserves a copy for an exchange, which pods do not block.
    pub(super) async fn stage(&self, node: Option<String>) -> Result<CopyContents, Error> {
        let step = ExchangeStep::Stage {
            namespace: self.key.namespace.to_string(),
            claim: self.key.name.to_string(),
            node,
        };
        Ok(self.session.step_of_exchange(&step).await?)
    }

    /// Switches the claim to a filled copy. If that fails, the copy is not deleted, because the server may have made the
    /// switch anyway.
    pub(super) async fn switch(&self, copy: &str) -> Result<(), Error> {
        let switched = self.step(Step::Switch(copy.into())).await;
        if switched.is_err() {
            self.session.warn(format!(
                "the claim may not have switched to the copied data; the copy is kept until you run `skiff volume purge pv/{copy}`"
            ));
        }
        switched.map(drop)
    }

    /// Has `writing` fill a reserved copy, and switches the claim to it.
    ///
    /// # Errors
    /// If either fails.
    pub async fn replace<T, E: From<Error>>(
        &self,
        copy: &str,
        writing: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let written = claim::fill(self, copy, writing).await?;
        self.switch(copy).await?;
        Ok(written)
    }

    /// Says where the data is that a copy has replaced.
    pub fn name_previous_data(&self, copy: &str) {
        if let Some(old) = nodes_of(&self.volume) {
            self.session.done(format!(
                "The previous data on node {old} is kept until you run `skiff volume purge pv/{copy}`"
            ));
        }
    }

    /// Sets annotations of a PersistentVolume.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn set_annotations(&self, volume: &str, annotations: Value) -> Result<(), Error> {
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        let key = volume_key(volume);
        let options = WriteOptions::default();
        let client = &self.session.client;
        client.patch::<Value>(&key, None, &patch, &options).await?;
        Ok(())
    }

    /// All PersistentVolumes.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn volumes(&self) -> Result<Vec<Value>, Error> {
        let all = ListOptions::default();
        let listed = self.session.client.list(Kind::PersistentVolume, None, &all);
        Ok(listed.await?.items)
    }

    /// Sends a request about the claim. Returns the name of the PersistentVolume that it wrote.
    ///
    /// # Errors
    /// If the server refuses it.
    pub async fn post(&self, path: &'static str, body: Value) -> Result<String, Error> {
        let request = Request::new(Method::POST, path)
            .query("namespace", &*self.key.namespace)
            .query("claim", &*self.key.name);
        let request = request.json("application/json", &body)?;
        let answer: Answer = self.session.client.json(request).await?;
        Ok(answer.copy.unwrap_or_default())
    }
}

impl Copier for Claim {
    type Error = Error;

    async fn step(&self, step: Step) -> Result<String, Error> {
        self.post(protocol::VOLUME_STEP, json!(step)).await
    }

    async fn transfer(&self, from: &str, to: &str) -> Result<Written, Error> {
        Box::pin(self.session.copy(from, to)).await
    }

    async fn annotate(&self, copy: &str, name: &str, value: &str) -> Result<(), Error> {
        self.set_annotations(copy, json!({name: value})).await
    }

    async fn abandon(&self, copy: &str) {
        let key = volume_key(copy);
        let options = DeleteOptions::default();
        if self.session.client.delete(&key, &options).await.is_err() {
            let warning = format!("the incomplete copy pv/{copy} is kept until you delete it");
            self.session.warn(warning);
        }
    }
}

impl Session {
    async fn step_of_exchange<T: DeserializeOwned>(
        &self,
        step: &ExchangeStep,
    ) -> Result<T, skiff_client::ClientError> {
        let request = Request::new(Method::POST, protocol::VOLUME_EXCHANGE);
        let request = request.json("application/json", step)?;
        self.client.json(request).await
    }

    /// Gives claims their staged copies, and replaces their pods.
    pub(super) async fn exchange(&self, exchange: Exchange) -> Result<Replaced, Error> {
        let step = ExchangeStep::Switch(exchange);
        Ok(with_retries(|| self.step_of_exchange(&step)).await?)
    }

    /// Waits until the pods that an exchange has replaced are gone. Returns their workloads, except those that end.
    pub(crate) async fn until_replaced(
        &self,
        namespace: &str,
        replaced: &Replaced,
        timeout: Duration,
    ) -> Result<Vec<Key>, Error> {
        let deadline = Some(Instant::now() + timeout);
        for (name, uid) in &replaced.pods {
            let waiting = format!("Waiting for pod {name} to stop...");
            (self.observer)(Progress::Waiting(waiting));
            let key = Key::new(Kind::Pod, namespace, name);
            delete::until_gone(&self.client, &key, uid, deadline).await?;
        }
        let workloads = replaced.workloads.iter().filter_map(|(kind, name)| {
            let kind = Kind::by_alias(&kind.to_lowercase())?;
            let is_lasting = !matches!(kind, Kind::Job | Kind::CronJob | Kind::Pod);
            is_lasting.then(|| Key::new(kind, namespace, name))
        });
        Ok(workloads.collect())
    }
}
