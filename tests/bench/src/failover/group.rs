//! The interface through which the failover benchmark drives a Skiff or etcd cluster.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skiff_tests::api::{ApiResponse, Call, Connection, Identity};

/// The API path that receives the writes to Skiff.
pub(super) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The size of each written value.
const VALUE_BYTES: usize = 100;

/// A cluster of three servers with one leader.
pub(super) trait Group {
    /// The client endpoints, indexed by server number.
    fn endpoints(&self) -> Vec<Endpoint>;

    /// Waits for a leader and returns its server number.
    fn leader(&self) -> usize;

    /// Kills a server with SIGKILL and waits for it to exit.
    fn kill(&mut self, server: usize);

    /// Restarts a server and waits until it has caught up with the committed writes.
    fn restart(&mut self, server: usize);

    /// The names of all writes that a server currently stores.
    fn stored(&self, server: usize) -> BTreeSet<String>;
}

/// The client endpoint of one server.
#[derive(Clone)]
pub(super) enum Endpoint {
    /// The Kubernetes API over TLS.
    Skiff(Identity),
    /// etcd's JSON gateway, by `host:port`, without TLS.
    Etcd(String),
}

impl Endpoint {
    pub(super) async fn connect(&self) -> Result<Connection, String> {
        match self {
            Self::Skiff(identity) => identity.connect().await,
            Self::Etcd(address) => Connection::plain(address).await,
        }
    }

    /// The request that writes a new object or key with this name.
    pub(super) fn write(&self, name: &str) -> Call {
        let value = "x".repeat(VALUE_BYTES);
        match self {
            Self::Skiff(_) => {
                let metadata = json!({"name": name, "namespace": "default"});
                let object = json!({
                    "apiVersion": "v1", "kind": "ConfigMap",
                    "metadata": metadata, "data": {"value": value},
                });
                Call::post(CONFIG_MAPS, &object)
            }
            Self::Etcd(_) => {
                let body = json!({"key": STANDARD.encode(name), "value": STANDARD.encode(value)});
                Call::post("/v3/kv/put", &body)
            }
        }
    }

    /// Whether a response acknowledges a write.
    pub(super) fn acknowledges(&self, answer: &ApiResponse) -> bool {
        match self {
            Self::Skiff(_) => answer.status == 201,
            Self::Etcd(_) => answer.status == 200,
        }
    }
}
