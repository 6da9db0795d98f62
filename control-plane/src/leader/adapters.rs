//! Fetches autoscalers' metrics from adapters. Each autoscaler has its own task, so that a slow adapter delays only the
//! autoscalers that use it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::Method;
use serde_json::json;
use skiff_api::Uid;
use skiff_engine::controllers::workloads::autoscale::adapter::{self, Query, Readings, Values};
use skiff_engine::policy::built_in_roles::AUTOSCALER_ACCOUNT;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::extensions::Extensions;
use crate::api::aggregation::client::{Client, escape};
use crate::identity::auth::AUTHENTICATED;

/// Minimum time between two fetches for one autoscaler. That is every third pass, or Kubernetes' 15 seconds: adapters
/// often query services that charge for requests.
const INTERVAL: Duration = Duration::from_secs(14);
/// How long a pass waits for responses. Later ones are used by the next pass.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Number of autoscalers whose metrics are fetched at the same time.
const AUTOSCALERS_MAX: usize = 32;
/// Number of concurrent requests for one autoscaler.
const REQUESTS_MAX: usize = 4;

/// The latest fetch of each autoscaler that needs an adapter.
pub(super) struct Adapters {
    extensions: Extensions,
    permits: Arc<Semaphore>,
    fetches: BTreeMap<Uid, Fetch>,
}

struct Fetch {
    queries: Vec<Query>,
    began: Instant,
    /// `None` once the readings have been returned.
    task: Option<AbortOnDropHandle<Readings>>,
}

impl Adapters {
    pub(super) fn new(extensions: Extensions) -> Self {
        Self {
            extensions,
            permits: Arc::new(Semaphore::new(AUTOSCALERS_MAX)),
            fetches: BTreeMap::new(),
        }
    }

    /// Starts the fetches that are due, and returns the readings that have arrived since the last call.
    pub(super) async fn poll(&mut self) -> BTreeMap<Uid, Readings> {
        let wanted = adapter::queries(&self.extensions.store.state());
        self.fetches.retain(|uid, fetch| {
            wanted.get(uid) == Some(&fetch.queries)
                && (fetch.task.is_some() || fetch.began.elapsed() < INTERVAL)
        });
        let began = Instant::now();
        for (uid, queries) in wanted {
            self.fetches.entry(uid).or_insert_with(|| {
                let task =
                    read_all(self.extensions.client(), Arc::clone(&self.permits), queries.clone());
                Fetch { queries, began, task: Some(AbortOnDropHandle::new(tokio::spawn(task))) }
            });
        }
        let mut arrived = BTreeMap::new();
        for (uid, fetch) in &mut self.fetches {
            if let Some(task) = &mut fetch.task
                && let Ok(ended) = timeout_at(began + WAIT_MAX, task).await
            {
                fetch.task = None;
                arrived.insert(uid.clone(), ended.unwrap_or_default());
            }
        }
        arrived
    }
}

async fn read_all(client: Client, permits: Arc<Semaphore>, queries: Vec<Query>) -> Readings {
    // `acquire` cannot fail: the semaphore is never closed.
    let _permit = permits.acquire().await;
    let reads = stream::iter(queries)
        .map(|query| read(&client, query.clone()).map(|values| (query, values)));
    reads.buffer_unordered(REQUESTS_MAX).collect().await
}

async fn read(client: &Client, query: Query) -> Result<Values, String> {
    let api = query.api(&client.store.state())?;
    let mut path = String::new();
    for segment in &query.segments {
        path += &format!("/{}", escape(segment));
    }
    for (index, (name, value)) in query.parameters.iter().enumerate() {
        let separator = if index == 0 { '?' } else { '&' };
        path += &format!("{separator}{name}={}", escape(value));
    }
    let user = json!({
        "username": format!("system:serviceaccount:kube-system:{AUTOSCALER_ACCOUNT}"),
        "groups": ["system:serviceaccounts", "system:serviceaccounts:kube-system", AUTHENTICATED],
    });
    adapter::values(&client.json(&api, &user, Method::GET, &path).await?)
}
