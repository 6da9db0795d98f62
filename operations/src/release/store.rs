//! Reads and writes a project's record, a ConfigMap, and the objects of its releases, which are in Secrets.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_api::{Key, Kind, Reason};
use skiff_client::{ClientError, DeleteOptions, ListOptions, Patch, WriteOptions};
use skiff_objects::{AnyObject as _, Secret};
use skiff_records::release::{LABEL, Record, Release, Standing};

use super::basis::Basis;
use super::details::Details;
use super::lease::Clock;
use super::project::Project;
use super::snapshot::{Part, Snapshot};
use super::view::Template;
use crate::Error;
use crate::objects::with_retries;

/// The key of the [`Details`], in the Secret that has the record's name.
const DETAILS: &str = "details";

#[derive(Deserialize)]
struct StoredPart {
    data: PartData,
}

#[derive(Deserialize)]
struct PartData {
    objects: String,
}

impl Project {
    /// Its record. If no command is at work, the attempts without an end show as interrupted.
    ///
    /// # Errors
    /// If a request fails, or the record is damaged.
    pub async fn releases(&self) -> Result<Record, Error> {
        // A command records its end before it frees the lease, so the lease is read first.
        let was_held = self.is_held().await?;
        let mut record = self.record().await?;
        if !was_held && !self.is_held().await? {
            record.interrupt();
        }
        Ok(record)
    }

    /// What a command would start from now. It writes nothing.
    ///
    /// # Errors
    /// If a request fails, or the record is damaged.
    pub async fn preview(&self) -> Result<Basis, Error> {
        let mut basis = self.basis().await?;
        let adopted = Release {
            time: Clock::read(&self.client).await?.now().rfc3339(),
            ..Release::default()
        };
        basis.adopt(&self.own_key(Kind::ConfigMap).name, adopted);
        Ok(basis)
    }

    /// Compares the stored objects with the current release. For a user who may not read Secrets, only the images.
    ///
    /// # Errors
    /// If a request fails, or the record is damaged.
    pub async fn standing(&self, record: &Record) -> Result<Standing, Error> {
        let basis = match self.basis().await {
            Err(Error::Request(error)) if error.is(Reason::Forbidden) => {
                let deployments = self.of_kind(Kind::Deployment).await?;
                return Ok(standing_by_images(record, &deployments));
            }
            basis => basis?,
        };
        Ok(basis.standing())
    }

    /// The names of the projects with a record in a namespace.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn all_in(
        client: &skiff_client::Client,
        namespace: &str,
    ) -> Result<Vec<String>, ClientError> {
        let options = ListOptions::labels(LABEL);
        let listed = client.list(Kind::ConfigMap, Some(namespace), &options);
        let records: Vec<Value> = listed.await?.items;
        let name = |record: &Value| record.metadata().labels().get(LABEL).map(str::to_owned);
        Ok(records.iter().filter_map(name).collect())
    }

    /// Another namespace in which a project of this name has releases, if the caller may see that.
    pub async fn other_namespace(&self) -> Option<String> {
        let options = ListOptions::labels(format!("{LABEL}={}", self.name));
        let listed = self.client.list::<Value>(Kind::ConfigMap, None, &options);
        let records = listed.await.ok()?.items;
        let mut namespaces = records.iter().map(skiff_api::json::namespace);
        namespaces.find(|namespace| *namespace != self.namespace).map(str::to_owned)
    }

    pub(super) async fn record(&self) -> Result<Record, Error> {
        let key = self.own_key(Kind::ConfigMap);
        let Some(stored) = with_retries(|| self.client.get_opt::<Value>(&key)).await? else {
            return Ok(Record::default());
        };
        let mut record = Record::read(&stored).map_err(|_| self.damaged(&key))?;
        if Details::are_missing_from(&record) {
            self.details().await?.add_to(&mut record);
        }
        Ok(record)
    }

    /// A user who may not read Secrets gets none.
    async fn details(&self) -> Result<Details, ClientError> {
        let key = self.own_key(Kind::Secret);
        let secret: Secret = match with_retries(|| self.client.get_opt(&key)).await {
            Err(error) if error.is(Reason::Forbidden) => return Ok(Details::default()),
            found => found?.unwrap_or_default(),
        };
        let text = STANDARD.decode(secret.data().text(DETAILS)).unwrap_or_default();
        Ok(serde_json::from_slice(&text).unwrap_or_default())
    }

    /// The record and the objects, for a command that has the lease or writes nothing.
    pub(super) async fn basis(&self) -> Result<Basis, Error> {
        let mut record = self.record().await?;
        self.mark_daily_points(&mut record).await;
        let snapshot = match record.current() {
            Some(current) => self.snapshot(&current.content).await?,
            None => Snapshot::default(),
        };
        let (live, variables) = tokio::try_join!(self.objects(), self.variables())?;
        Ok(Basis { variables, ..Basis::new(&self.namespace, record, snapshot, live) })
    }

    pub(super) async fn snapshot(&self, secrets: &[String]) -> Result<Snapshot, Error> {
        let mut bytes = Vec::new();
        let mut key = self.own_key(Kind::ConfigMap);
        for name in secrets {
            key = self.key(Kind::Secret, name);
            let stored = with_retries(|| self.client.get_opt::<Value>(&key)).await?;
            let part = stored.and_then(|secret| StoredPart::deserialize(secret).ok());
            let part = part.and_then(|part| STANDARD.decode(part.data.objects).ok());
            bytes.extend(part.ok_or_else(|| self.damaged(&key))?);
        }
        Snapshot::unpack(&bytes).ok_or_else(|| self.damaged(&key))
    }

    fn damaged(&self, key: &Key) -> Error {
        Error::Damaged { key: key.clone(), record: self.own_key(Kind::ConfigMap).name.to_string() }
    }

    pub(super) async fn save_snapshot(&self, parts: Vec<Part>) -> Result<(), Error> {
        for (name, bytes) in parts {
            let data = json!({"objects": STANDARD.encode(bytes)});
            let key = self.key(Kind::Secret, &name);
            with_retries(|| self.put(&key, &data)).await?;
        }
        Ok(())
    }

    pub(super) async fn save_record(&self, record: &Record) -> Result<(), Error> {
        let mut record = record.clone();
        let details = Details::take(&mut record);
        if !details.is_empty() {
            let key = self.own_key(Kind::Secret);
            let data = json!({DETAILS: STANDARD.encode(json!(details).to_string())});
            with_retries(|| self.put(&key, &data)).await?;
        }
        let key = self.own_key(Kind::ConfigMap);
        let data = record.to_data();
        Ok(with_retries(|| self.put(&key, &data)).await?)
    }

    pub(super) async fn delete_record(&self) -> Result<(), ClientError> {
        self.client
            .delete(&self.own_key(Kind::ConfigMap), &DeleteOptions::default())
            .await
            .map(drop)
    }

    async fn put(&self, key: &Key, data: &Value) -> Result<(), ClientError> {
        let metadata = json!({"name": key.name, "labels": {LABEL: self.name}});
        let kind = key.kind.info().name;
        let object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "data": data});
        let options = WriteOptions::default();
        let patch = Patch::Merge(object.clone());
        let _: Value = match self.client.patch(key, None, &patch, &options).await {
            Err(error) if error.is(Reason::NotFound) => {
                let namespace = Some(&*key.namespace);
                let created = self.client.create(key.kind, namespace, &object, &options);
                created.await?
            }
            patched => patched?,
        };
        Ok(())
    }

    /// Deletes the Secrets of the releases that are no longer kept.
    pub(super) async fn collect(&self, record: &Record) -> Result<(), ClientError> {
        let options = ListOptions::labels(format!("{LABEL}={}", self.name));
        let listed = self.client.list(Kind::Secret, Some(&self.namespace), &options);
        let secrets: Vec<Value> = listed.await?.items;
        for name in secrets.iter().map(|secret| secret.metadata().name().to_owned()) {
            let has_details = *self.own_key(Kind::Secret).name == name;
            if !has_details && record.items.iter().all(|release| !release.content.contains(&name)) {
                let key = self.key(Kind::Secret, &name);
                self.client.delete(&key, &DeleteOptions::default()).await?;
            }
        }
        Ok(())
    }
}

fn standing_by_images(record: &Record, deployments: &[Value]) -> Standing {
    let is_released = |deployment: &Value| {
        let name = deployment.metadata().name().to_owned();
        let image = record.current().and_then(|release| release.images.get(&name));
        image == Some(&Template::of(deployment).image())
    };
    match deployments {
        [] => Standing::Down,
        _ if deployments.iter().all(is_released) => Standing::Current,
        _ => Standing::Changed,
    }
}
