//! The few API server operations that the agent needs to run pods. The real implementation uses the client crate; tests
//! use an in-memory fake. The submodules watch pods, send statuses and Events, and discover servers.

pub mod desired;
pub mod discovery;
pub mod events;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod https;
pub mod statuses;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, Reason, Revision, Subresource, protocol};
use skiff_client::{Client, ClientError, DeleteOptions, Patch, Request, WriteOptions};
use skiff_objects::TokenRequest;

use crate::pod::DesiredPod;
use crate::pod::service_account::TokenSpec;
use crate::runtime::PodRef;

/// The agent's field manager name.
pub const MANAGER: &str = "skiff-agent";

/// Maximum image names per request, so that the query string fits in the request head.
const NAMES_MAX: usize = 20;

/// The future returned by a [`Servers`] method.
pub type ApiFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, ClientError>> + Send + 'a>>;

/// Whether the patched object still exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The object exists.
    Known,
    /// The object was deleted, or replaced by another with the same name.
    Gone,
}

/// How far the traffic has left a pod that is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drain {
    /// A node or a gateway may still send it new connections.
    Lagging,
    /// A gateway has requests at it.
    Finishing,
    /// It can stop.
    Done,
}

/// The API operations needed to run pods.
pub trait Servers: Send + Sync + 'static {
    /// Reads an object; `None` if it does not exist.
    fn read<'a>(&'a self, key: &'a Key) -> ApiFuture<'a, Option<Value>>;

    /// Requests a new ServiceAccount token that is bound to the pod.
    fn token<'a>(&'a self, pod: &'a DesiredPod, token_spec: &'a TokenSpec)
    -> ApiFuture<'a, String>;

    /// Applies a strategic merge patch to a pod's status. The patch includes the pod's uid.
    fn report<'a>(&'a self, pod: &'a PodRef, patch: Value) -> ApiFuture<'a, Presence>;

    /// Completes the deletion of a pod that is fully removed from this node. A uid precondition protects a new pod with
    /// the same name.
    fn confirm<'a>(&'a self, pod: &'a PodRef) -> ApiFuture<'a, ()>;

    /// Whether a pod still gets or has traffic. The server waits up to `wait` for all nodes and gateways to apply the
    /// endpoints of `revision`.
    fn drain<'a>(
        &'a self,
        pod: &'a PodRef,
        revision: Revision,
        wait: Duration,
    ) -> ApiFuture<'a, Drain>;

    /// Which of these images the cluster's workloads use or may roll back to.
    fn needed_images<'a>(&'a self, names: &'a [String]) -> ApiFuture<'a, BTreeSet<String>>;

    /// Creates an Event. Its name must be unique.
    fn create_event<'a>(&'a self, namespace: &'a str, event: Value) -> ApiFuture<'a, ()>;

    /// Applies a merge patch to an Event.
    fn patch_event<'a>(&'a self, key: &'a Key, patch: Value) -> ApiFuture<'a, Presence>;
}

impl Servers for Client {
    fn read<'a>(&'a self, key: &'a Key) -> ApiFuture<'a, Option<Value>> {
        Box::pin(self.get_opt(key))
    }

    fn token<'a>(
        &'a self,
        pod: &'a DesiredPod,
        token_spec: &'a TokenSpec,
    ) -> ApiFuture<'a, String> {
        Box::pin(async move {
            let (spec, pod) = (pod.spec(), &pod.pod);
            let account = spec.service_account_name.as_deref();
            let account = account.filter(|name| !name.is_empty()).unwrap_or("default");
            let key = Key::new(Kind::ServiceAccount, &pod.namespace, account);
            let request = json!({"spec": {
                "audiences": token_spec.audience.as_slice(),
                "expirationSeconds": token_spec.lifetime.as_secs(),
                "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid},
            }});
            let issued: TokenRequest = self
                .create_subresource(&key, Subresource::Token, &request, &WriteOptions::default())
                .await?;
            Ok(issued.status().token().to_owned())
        })
    }

    fn report<'a>(&'a self, pod: &'a PodRef, patch: Value) -> ApiFuture<'a, Presence> {
        Box::pin(async move {
            let patch = Patch::Strategic(patch);
            let key = pod_key(pod);
            let status = Some(Subresource::Status);
            let options = WriteOptions::by(MANAGER);
            presence(self.patch::<Value>(&key, status, &patch, &options).await)
        })
    }

    fn confirm<'a>(&'a self, pod: &'a PodRef) -> ApiFuture<'a, ()> {
        Box::pin(async move {
            let options = DeleteOptions {
                grace_seconds: Some(0),
                uid: Some(pod.uid.to_string()),
                ..DeleteOptions::default()
            };
            presence(self.delete(&pod_key(pod), &options).await).map(|_| ())
        })
    }

    fn drain<'a>(
        &'a self,
        pod: &'a PodRef,
        revision: Revision,
        wait: Duration,
    ) -> ApiFuture<'a, Drain> {
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Applied {
            waiting_for: Vec<String>,
            #[serde(default)]
            is_finishing: bool,
        }
        Box::pin(async move {
            let request = Request::get(protocol::NETWORK_APPLIED)
                .query("revision", revision.to_string())
                .query("pod", pod.uid.to_string())
                .query("timeoutMillis", wait.as_millis().to_string());
            let Applied { waiting_for, is_finishing } = self.json(request).await?;
            Ok(if is_finishing {
                Drain::Finishing
            } else if waiting_for.is_empty() {
                Drain::Done
            } else {
                Drain::Lagging
            })
        })
    }

    fn needed_images<'a>(&'a self, names: &'a [String]) -> ApiFuture<'a, BTreeSet<String>> {
        #[derive(serde::Deserialize)]
        struct Needed {
            needed: Vec<String>,
        }
        Box::pin(async move {
            let mut all = BTreeSet::new();
            for some in names.chunks(NAMES_MAX) {
                let request = Request::get(protocol::IMAGES_NEEDED);
                let request =
                    some.iter().fold(request, |request, name| request.query("name", name));
                let Needed { needed } = self.json(request).await?;
                all.extend(needed);
            }
            Ok(all)
        })
    }

    fn create_event<'a>(&'a self, namespace: &'a str, event: Value) -> ApiFuture<'a, ()> {
        Box::pin(async move {
            let options = WriteOptions::by(MANAGER);
            let created = self.create::<Value>(Kind::Event, Some(namespace), &event, &options);
            match created.await {
                // The name is unique, so a conflict means that this same request was sent twice.
                Err(error) if error.is(Reason::AlreadyExists) => Ok(()),
                created => created.map(|_| ()),
            }
        })
    }

    fn patch_event<'a>(&'a self, key: &'a Key, patch: Value) -> ApiFuture<'a, Presence> {
        Box::pin(async move {
            let (patch, options) = (Patch::Merge(patch), WriteOptions::by(MANAGER));
            presence(self.patch::<Value>(key, None, &patch, &options).await)
        })
    }
}

fn pod_key(pod: &PodRef) -> Key {
    Key::new(Kind::Pod, &pod.namespace, &pod.name)
}

fn presence(result: Result<Value, ClientError>) -> Result<Presence, ClientError> {
    match result {
        Ok(_) => Ok(Presence::Known),
        Err(error) if error.is_not_found() || error.is(Reason::Conflict) => Ok(Presence::Gone),
        Err(error) => Err(error),
    }
}

/// A shared function that returns the current time.
pub type Clock = Arc<dyn Fn() -> Millis + Send + Sync>;
