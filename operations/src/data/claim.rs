//! A claim, and the requests about it and its copies.

use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_api::volume::replicated::Record;
use skiff_api::volume::{self, Step};
use skiff_api::{Key, Kind, protocol};
use skiff_backup::claim::{self, Copier, Written};
use skiff_client::{DeleteOptions, ListOptions, Patch, Request, WriteOptions};
use skiff_objects::PersistentVolume;

use super::Session;
use crate::Error;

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

    /// Copies its data to the reserved copy of a move or a conversion, and switches to that. No pod may use it meanwhile.
    ///
    /// # Errors
    /// If either fails. After a failed switch the copy stays, because the server may have made it anyway.
    pub async fn move_into(&self, copy: &str) -> Result<(), Error> {
        let [from, to] = [self.volume.metadata().name(), copy].map(|name| format!("pv/{name}"));
        claim::fill(self, copy, self.transfer(&from, &to)).await?;
        let switched = self.step(Step::Switch(copy.into())).await;
        if switched.is_err() {
            self.session.warn(format!(
                "the claim may not have switched to the copied data; the copy is kept until you run `skiff volume purge pv/{copy}`"
            ));
        }
        switched.map(drop)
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
