//! The resources of extension APIs, for aggregated discovery. They are fetched on demand. An API that does not respond
//! is left out, and never fails the discovery of others.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::{Map, Value, json};
use skiff_api::Revision;
use skiff_api::json::{flag, items, text, texts};
use skiff_engine::State;
use skiff_engine::policy::extension::ExtensionApi;

use super::client::Client;
use crate::api::json::set;

/// How long a response, or its absence, is reused.
const CACHE_TTL: Duration = Duration::from_secs(10);
/// How long discovery waits for an API that has stopped responding, until the leader marks it as unavailable.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The `APIResourceDiscovery` list of each API that responded, by group and version.
pub(in crate::api) type Discovered = BTreeMap<(String, String), Value>;

/// Recent results, by the revision of the APIService. They are kept as JSON text, which is several times smaller.
#[derive(Default)]
pub(in crate::api) struct Cache(tokio::sync::Mutex<BTreeMap<Revision, (Instant, Option<String>)>>);

impl Cache {
    /// Concurrent callers share one request to each API.
    pub(in crate::api) async fn get(&self, client: &Client, state: &State) -> Discovered {
        let apis: Vec<_> = ExtensionApi::all(state).filter(|api| api.failure.is_none()).collect();
        let mut known = self.0.lock().await;
        known.retain(|_, (at, _)| at.elapsed() < CACHE_TTL);
        let missing = apis.iter().filter(|api| !known.contains_key(&api.object.revision()));
        let requests: Vec<_> = missing
            .map(|api| async move {
                let list = tokio::time::timeout(WAIT_MAX, client.discover(api)).await;
                let found = list
                    .ok()
                    .and_then(Result::ok)
                    .map(|list| aggregate(&api.group, &api.version, &list).to_string());
                (api.object.revision(), (Instant::now(), found))
            })
            .collect();
        let fetched = join_all(requests).await;
        known.extend(fetched);
        let found = apis.into_iter().filter_map(|api| {
            let (_, json) = known.get(&api.object.revision())?;
            Some(((api.group, api.version), serde_json::from_str(json.as_ref()?).ok()?))
        });
        found.collect()
    }
}

/// Converts an `APIResourceList` to the aggregated form. Each field is rebuilt with its proper type, because one
/// malformed entry would make the whole document unreadable for clients.
fn aggregate(group: &str, version: &str, list: &Value) -> Value {
    let mut resources = Map::new();
    for other in items(list, "/resources") {
        let or = |pointer, default| {
            Some(text(other, pointer)).filter(|own| !own.is_empty()).unwrap_or(default)
        };
        let kind = json!({"group": or("/group", group), "version": or("/version", version), "kind": text(other, "/kind")});
        let words = |pointer| texts(other, pointer).collect::<Value>();
        let name = text(other, "/name");
        let (name, part) = name.split_once('/').unwrap_or((name, ""));
        let scope = if flag(other, "/namespaced") { "Namespaced" } else { "Cluster" };
        // Metrics adapters list subresources without their parent, which then has an empty kind.
        let resource = resources.entry(name).or_insert_with(|| {
            json!({"resource": name, "scope": scope, "singularResource": "", "verbs": [], "subresources": [],
                "responseKind": {"group": "", "version": "", "kind": ""}})
        });
        if part.is_empty() {
            set(resource, "responseKind", kind);
            set(resource, "singularResource", text(other, "/singularName"));
            set(resource, "verbs", words("/verbs"));
            set(resource, "shortNames", words("/shortNames"));
            set(resource, "categories", words("/categories"));
        } else if let Some(Value::Array(parts)) = resource.get_mut("subresources") {
            parts
                .push(json!({"subresource": part, "responseKind": kind, "verbs": words("/verbs")}));
        }
    }
    resources.into_values().collect()
}
