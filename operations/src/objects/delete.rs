//! Deletes objects, and waits until they are gone.

use std::pin::pin;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_api::Key;
use skiff_client::request::object_path;
use skiff_client::{Client, DeleteOptions, Propagation};
use skiff_diagnosis::plan;
use tokio::time::{Instant, timeout};

use super::{Pace, with_retries};
use crate::{Error, Observer, Progress};

/// A deletion that takes longer is reported.
const SILENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stored {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    uid: String,
    finalizers: Vec<String>,
}

/// The request that stands for a deletion in a plan.
#[must_use]
pub fn request(key: &Key) -> plan::Request {
    let options = json!({"propagationPolicy": "Background"});
    plan::Request::new("DELETE", object_path(key, None), &options)
}

/// The request for a deletion that keeps a workload until its pods are gone.
pub(crate) fn with_pods(key: &Key) -> plan::Request {
    let propagation =
        if skiff_objects::pod_pointer(key.kind).is_some() { "Foreground" } else { "Background" };
    plan::Request::new("DELETE", object_path(key, None), &json!({"propagationPolicy": propagation}))
}

/// Deletes objects, one kind after the other, and waits until they are gone.
///
/// # Errors
/// If a request fails, or an object still exists at the deadline.
pub async fn all(
    client: &Client,
    objects: &[&(Key, Value)],
    deadline: Instant,
    observer: &Observer,
) -> Result<(), Error> {
    let options = DeleteOptions {
        // Foreground deletion keeps a Deployment until its pods are gone.
        propagation: Some(Propagation::Foreground),
        ..DeleteOptions::default()
    };
    for of_kind in objects.chunk_by(|a, b| a.0.kind == b.0.kind) {
        for (key, _) in of_kind {
            match with_retries(|| client.delete(key, &options)).await {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                Ok(_) | Err(_) => {}
            }
        }
        for (key, object) in of_kind {
            let stored = Stored::deserialize(object).unwrap_or_default();
            let mut gone = pin!(until_gone(client, key, &stored.metadata.uid, Some(deadline)));
            if let Ok(result) = timeout(SILENCE_MAX, &mut gone).await {
                result?;
            } else {
                observer(Progress::Waiting(format!("Waiting for {} to stop...", key.name)));
                gone.await?;
            }
            observer(Progress::Deleted(key.clone()));
        }
    }
    Ok(())
}

/// Waits until an object is gone, or has been replaced by one with another UID. An empty `uid` stands for any.
///
/// # Errors
/// If a request fails, or the object still exists at the deadline.
pub async fn until_gone(
    client: &Client,
    key: &Key,
    uid: &str,
    deadline: Option<Instant>,
) -> Result<(), Error> {
    let mut pace = Pace::default();
    while let Some(Stored { metadata }) = with_retries(|| client.get_opt(key)).await? {
        if !uid.is_empty() && metadata.uid != uid {
            break;
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(Error::NotDeleted { key: key.clone(), finalizers: metadata.finalizers });
        }
        pace.pause().await;
    }
    Ok(())
}
