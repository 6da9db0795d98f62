//! The leader's loops for extension APIs: one checks their availability, the other deletes their objects in terminating
//! namespaces. Both run only while an APIService exists.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use http::Method;
use skiff_api::json::{items, name, namespace};
use skiff_api::{Kind, Object};
use skiff_engine::Write;
use skiff_engine::controllers::{ExtensionContent, api_service};
use skiff_engine::policy::extension::ExtensionApi;
use skiff_store::Store;
use skiff_store::watch::{Interest, WatchHub};
use tokio::time::{sleep, timeout};

use crate::api::aggregation::client::{Client, aggregator, escape};
use crate::identity::pki::Pki;
use crate::nodes::Nodes;
use crate::util::now;

/// Interval between checks while all APIs are available. A changed APIService is checked at once.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between checks while an API is unavailable, and between attempts to empty namespaces.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Pause after each round of checks, whose own writes would otherwise start the next one.
const PAUSE: Duration = Duration::from_millis(500);
/// Number of APIs that are checked at the same time, and of namespaces that are emptied.
const CONCURRENCY: usize = 16;
/// Number of objects per resource and namespace that one attempt lists and deletes.
const DELETIONS_MAX: usize = 200;

/// What the leader's loops need to call extension APIs.
#[derive(Clone)]
pub(super) struct Extensions {
    pub(super) store: Store,
    pub(super) nodes: Nodes,
    pub(super) pki: Arc<Pki>,
}

impl Extensions {
    pub(super) fn client(&self) -> Client {
        Client {
            store: self.store.clone(),
            nodes: self.nodes.clone(),
            authorities: self.pki.authorities(),
        }
    }

    /// Runs until the future is dropped.
    pub(super) async fn run(self, hub: WatchHub) {
        loop {
            let (all, changed) = self.api_services(&hub);
            if all.is_empty() {
                changed.await;
                continue;
            }
            drop(changed);
            tokio::select! {
                () = Box::pin(self.check_all(&hub)) => {}
                () = Box::pin(self.empty_namespaces()) => {}
            }
        }
    }

    /// The APIServices, and a future that completes when they change.
    fn api_services(&self, hub: &WatchHub) -> (Vec<Object>, impl Future<Output = ()> + use<>) {
        let state = self.store.state();
        let watch = hub.watch(Interest::Kind(Kind::APIService), state.revision());
        let changed = async move {
            match watch {
                Ok(mut watch) => drop(watch.next().await),
                Err(_) => sleep(PAUSE).await,
            }
        };
        (state.list(Kind::APIService, None).cloned().collect(), changed)
    }

    /// Checks the APIServices repeatedly, until there is none.
    async fn check_all(&self, hub: &WatchHub) {
        loop {
            let (all, changed) = self.api_services(hub);
            if all.is_empty() {
                return;
            }
            stream::iter(all).for_each_concurrent(CONCURRENCY, |object| self.check(object)).await;
            let is_failing =
                ExtensionApi::all(&self.store.state()).any(|api| api.failure.is_some());
            sleep(PAUSE).await;
            drop(timeout(if is_failing { RETRY_INTERVAL } else { CHECK_INTERVAL }, changed).await);
        }
    }

    async fn check(&self, object: Object) {
        let Some(api) = ExtensionApi::read(&object) else {
            return self.write(api_service::local(&object, now())).await;
        };
        let mut discovered = self.client().discover(&api).await;
        // One failed request must not make all requests fail.
        if discovered.is_err() && api.failure.is_none() {
            sleep(PAUSE).await;
            discovered = self.client().discover(&api).await;
        }
        let write = api_service::checked(&self.store.state(), &api, &discovered, now());
        self.write(write).await;
    }

    async fn empty_namespaces(&self) {
        loop {
            sleep(RETRY_INTERVAL).await;
            let state = self.store.state();
            let apis: Vec<_> = ExtensionApi::all(&state).filter(|api| api.stores_objects).collect();
            if apis.is_empty() {
                continue;
            }
            let waiting: Vec<Object> = ExtensionContent::awaited(&state, now()).cloned().collect();
            drop(state);
            stream::iter(waiting)
                .for_each_concurrent(CONCURRENCY, |namespace| self.empty(&apis, namespace))
                .await;
        }
    }

    async fn empty(&self, apis: &[ExtensionApi], namespace: Object) {
        let (client, mut content) = (self.client(), ExtensionContent::default());
        for api in apis {
            let list = match api.check() {
                Ok(()) => client.discover(api).await.map_err(|why| api.unavailable(&why)),
                Err(why) => Err(why),
            };
            let list = list.map_err(|why| content.undiscovered.push(why)).unwrap_or_default();
            let resources: Vec<&str> = api_service::deletable(&list).collect();
            for resource in resources {
                if let Err(why) = delete_all(&client, api, &namespace.key().name, resource).await {
                    content.undeleted.push(format!("{resource}.{}: {why}", api.group));
                }
            }
        }
        // The namespace controller may have updated its own conditions in the meantime.
        let current = self.store.state().get(namespace.key()).cloned();
        let current = current.filter(|current| current.meta().uid == namespace.meta().uid);
        self.write(current.and_then(|current| content.report(&current, now()))).await;
    }

    async fn write(&self, write: Option<Write>) {
        if let Some(write) = write {
            drop(super::propose(&self.store, vec![write]).await);
        }
    }
}

/// Deletes the objects of one resource in a namespace. Succeeds only if there were none.
async fn delete_all(
    client: &Client,
    api: &ExtensionApi,
    inside: &str,
    resource: &str,
) -> Result<(), String> {
    let (user, path) = (aggregator(), format!("/namespaces/{inside}/{resource}"));
    let list =
        client.json(api, &user, Method::GET, &format!("{path}?limit={DELETIONS_MAX}")).await?;
    let objects: Vec<_> =
        items(&list, "/items").iter().filter(|object| namespace(object) == inside).collect();
    for object in objects.iter().take(DELETIONS_MAX) {
        if object.pointer("/metadata/deletionTimestamp").is_none_or(|at| at.is_null()) {
            let path = format!("{path}/{}?propagationPolicy=Background", escape(name(object)));
            client.json(api, &user, Method::DELETE, &path).await?;
        }
    }
    match objects.len() {
        0 => Ok(()),
        count => Err(format!("{count} resource instances are being deleted")),
    }
}
