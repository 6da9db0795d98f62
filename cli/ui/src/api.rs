//! The API calls that several pages make.

use std::time::SystemTime;

use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_api::json::{self, text};
use skiff_api::{Key, Kind, LabelSelector, Labels, Millis};
use skiff_client::{Client, ClientError, ListOptions, Request, request::collection_path};

/// Asks for the columns of `kubectl get`.
pub(crate) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

pub(crate) type Fetched<T> = Result<T, ClientError>;

pub(crate) struct Api(pub(crate) Client);

#[derive(serde::Deserialize)]
pub(crate) struct Items<T> {
    pub(crate) items: Vec<T>,
}

pub(crate) fn now() -> Millis {
    Millis(0).after(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Whether the API has answered, and would answer the same again.
pub(crate) fn is_refusal(error: &ClientError) -> bool {
    error
        .status()
        .is_some_and(|status| status.code < 500 && status.code != 429)
}

/// What selects the pods that belong to an object; `None` if it has none.
pub(crate) fn pods_of(key: &Key, object: &Value) -> Option<ListOptions> {
    let selector = match key.kind {
        Kind::Pod => return Some(ListOptions::field(format!("metadata.name={}", key.name))),
        Kind::Node => return Some(ListOptions::field(format!("spec.nodeName={}", key.name))),
        Kind::Service | Kind::ReplicationController => Vec::from_iter(
            Labels::from_json(object.pointer("/spec/selector"))
                .iter()
                .map(|(key, value)| format!("{key}={value}")),
        )
        .join(","),
        Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet | Kind::ReplicaSet | Kind::Job => {
            LabelSelector::from_json(object.pointer("/spec/selector")?)
                .ok()?
                .to_string()
        }
        _ => return None,
    };
    (!selector.is_empty()).then(|| ListOptions::labels(selector))
}

pub(crate) fn listing(kind: Kind, namespace: &str, options: &ListOptions) -> Request {
    options.select(Request::get(collection_path(
        kind,
        Some(namespace).filter(|name| !name.is_empty()),
    )))
}

pub(crate) fn container_names(pod: &Value) -> impl Iterator<Item = &str> {
    json::items(pod, "/spec/containers")
        .iter()
        .chain(json::items(pod, "/spec/initContainers"))
        .map(|one| text(one, "/name"))
}

impl Api {
    pub(crate) async fn get<T: DeserializeOwned>(&self, request: Request) -> Fetched<T> {
        Box::pin(self.0.json(request)).await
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

    /// The first objects of a list; none if the API refuses.
    pub(crate) async fn first(&self, request: Request, count: usize) -> Fetched<Vec<Value>> {
        let list: Option<Items<Value>> = self
            .optional(request.query("limit", count.to_string()))
            .await?;
        Ok(list.map(|list| list.items).unwrap_or_default())
    }
}
