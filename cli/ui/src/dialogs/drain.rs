//! Evicts the pods of a cordoned node, and waits until they have stopped.

use std::time::{Duration, Instant};

use http::Method;
use serde_json::{Value, json};
use skiff_api::{Kind, Reason, Subresource, json as read};
use skiff_client::{Client, ListOptions, Request, request::object_path};
use skiff_objects::AnyObject as _;

use super::Outcome;
use crate::api::{Items, listing};

/// How long a drain waits for disruption budgets, and for pods to stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) async fn evict_all(client: &Client, node: &str) -> Outcome<()> {
    let began = Instant::now();
    let mut pods: Items<Value> = client
        .json(listing(Kind::Pod, "", &ListOptions::field(format!("spec.nodeName={node}"))))
        .await?;
    pods.items.retain(|pod| read::controller(pod).is_none_or(|(kind, _)| kind != "DaemonSet"));
    for pod in &pods.items {
        let key = read::key(Kind::Pod, pod);
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": key.name}, "deleteOptions": {"preconditions": {"uid": pod.metadata().uid()}}});
        let request = Request::new(Method::POST, object_path(&key, Some(Subresource::Eviction)))
            .json("application/json", &eviction)?;
        loop {
            match client.json::<Value>(request.clone()).await {
                Err(error)
                    if error.is(Reason::TooManyRequests) && began.elapsed() < DRAIN_TIMEOUT =>
                {
                    tokio::time::sleep(Duration::from_secs(1)).await
                }
                Err(error) if !error.is_not_found() && !error.is(Reason::Conflict) => {
                    return Err(format!(
                        "the node is cordoned, but pod {} cannot be evicted: {error}",
                        key.name
                    )
                    .into());
                }
                Ok(_) | Err(_) => break,
            }
        }
    }
    for pod in &pods.items {
        let key = read::key(Kind::Pod, pod);
        let uid = pod.metadata().uid();
        while client.get_opt::<Value>(&key).await?.is_some_and(|now| now.metadata().uid() == uid) {
            if began.elapsed() > DRAIN_TIMEOUT {
                return Err(format!("pod {} has not stopped yet", key.name).into());
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    Ok(())
}
