//! Leader loop that records the images which were loaded before the cluster kept records. It asks only the nodes of that
//! time, and each only once: a record decides what all nodes run, so a node must not be able to make one later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::image::ImageName;
use skiff_api::{Key, Kind, Status};
use skiff_engine::policy::{images::NAMESPACE, volume::is_ready};
use skiff_engine::{Draft, State};
use skiff_objects::{ConfigMap, Parse as _};
use skiff_store::Store;
use skiff_util::ticks::next_tick;
use tokio::time::sleep;

use crate::http::response::unavailable;
use crate::nodes::images::{self, copies};
use crate::nodes::{Nodes, volumes::update};
use crate::util::stamper;

/// The ConfigMap with the UIDs of the nodes that have yet to be asked.
const PENDING: &str = "skiff-images-to-adopt";
const INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a failed export, which may have read gigabytes.
const RETRY_DELAY: Duration = Duration::from_secs(600);
/// How many of a node's newest images are adopted although nothing needs them.
const UNUSED_MAX: usize = 10;

/// Runs the loop until the future is dropped.
pub(crate) async fn run(store: Store, nodes: Nodes) {
    loop {
        match pass(&store, &nodes).await {
            Ok(()) if pending(&store.state()).is_empty() => std::future::pending().await,
            Ok(()) => {}
            Err(status) => {
                tracing::debug!(error = status.message, "cannot adopt loaded images yet")
            }
        }
        next_tick(INTERVAL).await;
    }
}

fn key() -> Key {
    Key::new(Kind::ConfigMap, NAMESPACE, PENDING)
}

/// The names and UIDs of the nodes that have yet to be asked.
fn pending(state: &State) -> BTreeMap<&str, &str> {
    let stored = state.get(&key()).map(skiff_api::Object::parse::<ConfigMap>);
    let listed = stored
        .as_ref()
        .map(|stored| stored.data().text("nodes").split(',').collect::<BTreeSet<_>>());
    state
        .list(Kind::Node, None)
        .map(|node| (&*node.key().name, node.meta().uid.as_str()))
        .filter(|(_, uid)| listed.as_ref().is_none_or(|listed| listed.contains(uid)))
        .collect()
}

async fn mark_asked(store: &Store, asked: &[&str]) -> Result<(), Status> {
    let write = |state: &State| {
        let mut left = pending(state);
        left.retain(|name, _| !asked.contains(name));
        let new = || Draft::new(Kind::ConfigMap, NAMESPACE, PENDING, &mut stamper());
        let draft = state.get(&key()).map_or_else(new, Draft::of);
        draft
            .with("data", json!({"nodes": left.into_values().collect::<Vec<_>>().join(",")}))
            .write()
    };
    update(store, write).await.map_err(unavailable)
}

async fn pass(store: &Store, nodes: &Nodes) -> Result<(), Status> {
    mark_asked(store, &[]).await?;
    let state = store.state();
    let asked: Vec<_> = pending(&state).into_keys().filter(|node| is_ready(&state, node)).collect();
    if asked.is_empty() {
        return Ok(());
    }
    let mut is_done = true;
    for (name, holders) in candidates(&state, nodes, &asked).await? {
        if let Err(status) = adopt(store, nodes, &name, &holders).await {
            tracing::warn!(
                image = name,
                error = status.message,
                "cannot adopt a loaded image; will retry"
            );
            is_done = false;
        }
    }
    if is_done {
        return mark_asked(store, &asked).await;
    }
    sleep(RETRY_DELAY).await;
    Ok(())
}

/// The images to adopt, with the nodes that have each.
async fn candidates<'a>(
    state: &State,
    nodes: &Nodes,
    asked: &[&'a str],
) -> Result<BTreeMap<String, Vec<&'a str>>, Status> {
    let mut holders: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut newest = BTreeSet::new();
    for node in asked {
        let names: Vec<String> =
            copies::ask(nodes, node, "loaded", &Value::Null, copies::QUERY_TIMEOUT).await?;
        newest.extend(names.iter().take(UNUSED_MAX).cloned());
        for name in names {
            holders.entry(name).or_default().push(node);
        }
    }
    let needed = images::needed(state);
    holders.retain(|name, _| {
        newest.contains(name) || needed.contains(&ImageName::parse(name).canonical())
    });
    Ok(holders)
}

async fn adopt(store: &Store, nodes: &Nodes, name: &str, holders: &[&str]) -> Result<(), Status> {
    let is_recorded = || images::named(&store.state(), name).next().is_some();
    if is_recorded() {
        return Ok(());
    }
    match copies::capture(nodes, holders, name).await? {
        Some(_) if is_recorded() => {}
        Some(record) => images::save(store, &record).await?,
        None => tracing::warn!(
            image = name,
            "nodes have different images of this name; load the right one again"
        ),
    }
    Ok(())
}
