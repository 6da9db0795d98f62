//! Finds the objects of a project by their label.

use serde_json::Value;
use skiff_api::{Key, Kind, Reason, json};
use skiff_client::{Client, ClientError, ListOptions};
use skiff_objects::AnyObject as _;
use skiff_records::release::{self, COMPOSE_PROJECT};

use super::Stored;
use crate::data::Session;
use crate::objects::merge::LAST_APPLIED;
use crate::objects::with_retries;
use crate::{Observer, Progress};

/// The label that tells objects from those of storage format 8, whose project may have had another name.
pub const LABEL_VERSION: &str = "compose.skiff.io/version";

/// The kinds of a service's own objects, in deletion order. Workloads come first, so that their pods still have
/// Services while they terminate.
pub const SERVICE_KINDS: [Kind; 6] =
    [Kind::CronJob, Kind::Deployment, Kind::Pod, Kind::Ingress, Kind::Service, Kind::NetworkPolicy];

/// The kinds that services mount.
const MOUNTED_KINDS: [Kind; 3] = [Kind::ConfigMap, Kind::Secret, Kind::PersistentVolumeClaim];

/// A project in a cluster.
#[derive(Clone)]
pub struct Project {
    /// The caller's connection.
    pub client: Client,
    /// Its namespace.
    pub namespace: String,
    /// The value of its label.
    pub name: String,
    /// That value up to storage format 8.
    pub format_8_name: String,
    /// Receives the progress of operations on it.
    pub observer: Observer,
}

impl Project {
    /// The project with this value of its label.
    pub(super) fn named(session: &Session, namespace: &str, name: String) -> Self {
        Self {
            client: session.client.clone(),
            namespace: namespace.to_owned(),
            format_8_name: name.clone(),
            name,
            observer: session.observer.clone(),
        }
    }

    /// Its objects, in deletion order.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn objects(&self) -> Result<Vec<Stored>, ClientError> {
        self.of_kinds(&[&SERVICE_KINDS[..], &MOUNTED_KINDS].concat()).await
    }

    /// The workloads of its services.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn workloads(&self) -> Result<Vec<Stored>, ClientError> {
        self.of_kinds(&[Kind::Deployment, Kind::Pod, Kind::CronJob]).await
    }

    async fn of_kinds(&self, kinds: &[Kind]) -> Result<Vec<Stored>, ClientError> {
        let mut all = Vec::new();
        for &kind in kinds {
            let found = match with_retries(|| self.of_kind(kind)).await {
                // Only a project with a host name or a schedule needs these rights.
                Err(error)
                    if matches!(kind, Kind::Ingress | Kind::CronJob)
                        && error.is(Reason::Forbidden) =>
                {
                    continue;
                }
                found => found?,
            };
            all.extend(found.into_iter().map(|object| (json::key(kind, &object), object)));
        }
        Ok(all)
    }

    /// Its objects of one kind.
    pub(super) async fn of_kind(&self, kind: Kind) -> Result<Vec<Value>, ClientError> {
        let Self { name, format_8_name, .. } = self;
        let options = ListOptions::labels(format!("{COMPOSE_PROJECT} in ({name},{format_8_name})"));
        let listed = self.client.list(kind, Some(&self.namespace), &options);
        let mut found: Vec<Value> = listed.await?.items;
        found.retain(|object| {
            let labels = object.metadata().labels();
            let is_named = labels.get(COMPOSE_PROJECT) == Some(name) || !labels.has(LABEL_VERSION);
            is_named && !has_borrowed_labels(kind, object)
        });
        Ok(found)
    }

    pub(super) fn key(&self, kind: Kind, name: &str) -> Key {
        Key::new(kind, &self.namespace, name)
    }

    /// The key of its record or of its lease.
    pub(super) fn own_key(&self, kind: Kind) -> Key {
        release::key(kind, &self.namespace, &self.name)
    }

    pub(super) fn tell(&self, progress: Progress) {
        (self.observer)(progress);
    }
}

/// Whether an object has a project's labels only because they were copied, as `expose` copies those of a workload.
fn has_borrowed_labels(kind: Kind, object: &Value) -> bool {
    let applied = serde_json::from_str::<Value>(json::annotation(object, LAST_APPLIED));
    matches!(kind, Kind::Service | Kind::Ingress | Kind::NetworkPolicy)
        && !applied.is_ok_and(|applied| applied.metadata().labels().has(COMPOSE_PROJECT))
}
