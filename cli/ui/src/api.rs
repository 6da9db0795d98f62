//! The API calls that several pages make.

use std::time::{Duration, SystemTime};

use futures_util::future::try_join_all;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_api::json;
use skiff_api::{Key, Kind, LabelSelector, Labels, Millis, finding::Reference, protocol};
use skiff_client::{
    Client, ClientError, ListOptions, Request, request::collection_path, request::object_path,
};
use skiff_objects::{AnyObject as _, Pod, Workload};
use skiff_operations::release::Project;

use crate::memo::{Memo, Slow};

/// How long a slow answer is used before it is fetched again.
const FRESH_FOR: Duration = Duration::from_secs(3);

/// Asks for the columns of `kubectl get`.
pub(crate) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

/// The most pods or ReplicaSets that are read for one workload.
pub(crate) const RELATED_MAX: usize = 100;
/// The most Jobs among which a CronJob's are sought.
const JOBS_MAX: usize = 1000;
/// How many runs of a CronJob have their pods shown.
const RUNS_MAX: usize = 3;

pub(crate) type Fetched<T> = Result<T, ClientError>;

pub(crate) struct Api {
    pub(crate) client: Client,
    pub(crate) memo: Memo,
}

#[derive(serde::Deserialize)]
pub(crate) struct Items<T> {
    pub(crate) items: Vec<T>,
}

pub(crate) fn now() -> Millis {
    Millis(0).after(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Whether the API has answered, and would answer the same again.
pub(crate) fn is_refusal(error: &ClientError) -> bool {
    error.status().is_some_and(|status| status.code < 500 && status.code != 429)
}

/// What selects the pods that belong to an object; `None` if it has none.
pub(crate) fn pods_of(key: &Key, object: &Workload) -> Option<ListOptions> {
    let selector = match key.kind {
        Kind::Pod => return Some(ListOptions::field(format!("metadata.name={}", key.name))),
        Kind::Node => return Some(ListOptions::field(format!("spec.nodeName={}", key.name))),
        Kind::Service | Kind::ReplicationController => {
            Labels::from_json(Some(object.spec().selector()))
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect::<Vec<_>>()
                .join(",")
        }
        Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet | Kind::ReplicaSet | Kind::Job => {
            LabelSelector::from_json(object.pointer("/spec/selector")?).ok()?.to_string()
        }
        _ => return None,
    };
    (!selector.is_empty()).then(|| ListOptions::labels(selector))
}

fn sort_newest_first(objects: &mut [Value]) {
    objects.sort_by_cached_key(|object| {
        let created = object.metadata().creation_timestamp_text().to_owned();
        (std::cmp::Reverse(created), json::name(object).to_owned())
    });
}

/// The object that a reference names, if its kind is known.
pub(crate) fn key_of(object: &Reference) -> Option<Key> {
    let kind = Kind::by_name(&object.kind)
        .or_else(|| Kind::by_alias(&object.kind).filter(|kind| kind.is_custom()))?;
    Some(Key::new(kind, &object.namespace, &object.name))
}

/// The object that `NAMESPACE/NAME` names.
pub(crate) fn key_named(kind: Kind, name: &str) -> Option<Key> {
    name.split_once('/').map(|(namespace, name)| Key::new(kind, namespace, name))
}

pub(crate) fn status_of(namespace: Option<&str>) -> Request {
    Request::get(protocol::STATUS).query_opt("namespace", namespace)
}

pub(crate) fn listing(kind: Kind, namespace: &str, options: &ListOptions) -> Request {
    options.select(Request::get(collection_path(
        kind,
        Some(namespace).filter(|name| !name.is_empty()),
    )))
}

pub(crate) fn container_names(pod: &Pod) -> impl Iterator<Item = &str> {
    pod.spec()
        .containers()
        .iter()
        .chain(pod.spec().init_containers())
        .map(|container| container.name())
}

impl Api {
    /// A project, for reading.
    pub(crate) fn project(&self, namespace: &str, name: &str) -> Project {
        Project {
            client: self.client.clone(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            format_8_name: name.to_owned(),
            observer: std::sync::Arc::new(drop),
        }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, request: Request) -> Fetched<T> {
        Box::pin(self.client.json(request)).await
    }

    /// `None` if the API refuses, so that a page leaves out what the user may not see.
    pub(crate) async fn optional<T: DeserializeOwned>(
        &self,
        request: Request,
    ) -> Fetched<Option<T>> {
        match self.get(request).await {
            Err(error) if is_refusal(&error) => Ok(None),
            other => other.map(Some),
        }
    }

    /// The latest answer to a request that must not hold up the page.
    pub(crate) async fn slow<T: DeserializeOwned>(&self, request: Request) -> Slow<T> {
        let client = self.client.clone();
        let name = request.target();
        let fetch = Box::pin(async move { client.json(request).await });
        self.memo.get(name, FRESH_FOR, fetch).await
    }

    /// The objects among these that exist, and that the user may read.
    pub(crate) async fn objects(&self, keys: &[Key]) -> Fetched<Vec<(Key, Value)>> {
        let reads: Vec<_> =
            keys.iter().map(|key| self.optional(Request::get(object_path(key, None)))).collect();
        let found = keys.iter().cloned().zip(try_join_all(reads).await?);
        Ok(found.filter_map(|(key, object)| Some((key, object?))).collect())
    }

    /// The first pods of these objects, newest first.
    pub(crate) async fn pods(&self, owners: &[(Key, Value)]) -> Fetched<Vec<Value>> {
        let mut pods = Vec::new();
        for (key, object) in owners {
            let mut selectors: Vec<_> = pods_of(key, Workload::of(object)).into_iter().collect();
            if key.kind == Kind::CronJob {
                let jobs = self.jobs(key, object).await?;
                let newest = jobs.iter().take(RUNS_MAX);
                selectors.extend(
                    newest.filter_map(|job| pods_of(&json::key(Kind::Job, job), Workload::of(job))),
                );
            }
            for selector in selectors {
                pods.extend(
                    self.first(listing(Kind::Pod, &key.namespace, &selector), RELATED_MAX).await?,
                );
            }
        }
        sort_newest_first(&mut pods);
        pods.dedup_by(|pod, other| json::name(pod) == json::name(other));
        Ok(pods)
    }

    /// The Jobs of a CronJob, newest first.
    pub(crate) async fn jobs(&self, key: &Key, cron_job: &Value) -> Fetched<Vec<Value>> {
        let all = listing(Kind::Job, &key.namespace, &ListOptions::default());
        let mut jobs = self.first(all, JOBS_MAX).await?;
        jobs.retain(|job| json::controls(cron_job, job));
        sort_newest_first(&mut jobs);
        Ok(jobs)
    }

    /// The first objects of a list; none if the API refuses.
    pub(crate) async fn first(&self, request: Request, count: usize) -> Fetched<Vec<Value>> {
        let list: Option<Items<Value>> =
            self.optional(request.query("limit", count.to_string())).await?;
        Ok(list.map(|list| list.items).unwrap_or_default())
    }
}
