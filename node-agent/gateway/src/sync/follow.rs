//! Watches Ingresses, IngressClasses and the Namespaces that own their host names, and fetches the Secrets that they refer to. A node may get such a Secret but
//! not watch it, so Secrets are polled. A newly referenced Secret is fetched immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde_json::Value;
use skiff_api::gateway::host_names::Owners;
use skiff_api::gateway::{PASSWORDS, password_map};
use skiff_api::{Key, Kind, WireType};
use skiff_client::{Client, Event};
use skiff_network::ServiceKey;
use skiff_network::follow::Watches;
use skiff_node_contract::SECRET_POLL_INTERVAL;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use super::{File, Name, Objects, Pair};
use crate::route;

const KINDS: [Kind; 3] = [Kind::Ingress, Kind::IngressClass, Kind::Namespace];

#[derive(Default)]
struct ObjectCache {
    ingresses: BTreeMap<ServiceKey, Ingress>,
    classes: BTreeMap<ServiceKey, IngressClass>,
    namespaces: BTreeMap<ServiceKey, Namespace>,
    secrets: BTreeMap<Name, Pair>,
    passwords: BTreeMap<Name, File>,
}

/// Publishes the current objects in `published` until the future is dropped.
pub(crate) async fn follow(client: Client, published: watch::Sender<Arc<Objects>>) {
    let mut watches = Watches::start(&client, &KINDS, |_| false);
    let mut known = ObjectCache::default();
    let mut is_first = true;
    let mut poll = interval(SECRET_POLL_INTERVAL);
    poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let changed = tokio::select! {
            is_open = watches.next_batch(|kind, event| known.apply_event(kind, event)) => {
                if !is_open { return }
                true
            }
            _ = poll.tick() => false,
        };
        if !watches.is_synced() {
            continue;
        }
        let only_new = changed && !is_first;
        if std::mem::take(&mut is_first) {
            // Start from the Secrets in the agent's state file, in case the servers become unreachable before the
            // first fetch.
            let saved = Arc::clone(&published.borrow());
            known.secrets.clone_from(&saved.secrets);
            known.passwords.clone_from(&saved.passwords);
        }
        // Fetch Secrets first, so that an Ingress is never published without the Secret that it refers to.
        let renewed = known.read_secrets(&client, only_new).await;
        if changed || renewed {
            published.send_replace(Arc::new(known.objects()));
        }
    }
}

impl ObjectCache {
    fn apply_event(&mut self, kind: Kind, event: Event) {
        if kind == Kind::Ingress {
            apply_event(&mut self.ingresses, kind, event);
        } else if kind == Kind::IngressClass {
            apply_event(&mut self.classes, kind, event);
        } else if kind == Kind::Namespace {
            apply_event(&mut self.namespaces, kind, event);
        }
    }

    fn objects(&self) -> Objects {
        let classes: Vec<_> = self.classes.values().cloned().collect();
        let owners = Owners::read(self.namespaces.values().map(|namespace| &namespace.metadata));
        let ingresses = self.ingresses.values().cloned().collect();
        Objects {
            ingresses: route::permitted(ingresses, &classes, &owners),
            classes,
            secrets: self.secrets.clone(),
            passwords: self.passwords.clone(),
            synced: true,
        }
    }

    /// Fetches the referenced Secrets, or with `only_new` just those not fetched before. Returns whether any changed.
    async fn read_secrets(&mut self, client: &Client, only_new: bool) -> bool {
        let objects = self.objects();
        let (ingresses, classes) = (&objects.ingresses, &objects.classes);
        let certificates = route::tls_secrets(ingresses, classes)
            .into_iter()
            .map(|(ingress, secret, _)| (ingress.namespace, secret));
        let passwords = route::login_secrets(ingresses, classes)
            .into_iter()
            .map(|(ingress, secret)| (ingress.namespace, secret));
        let (certificates, passwords) = (certificates.collect(), passwords.collect());
        let renewed = renew(&mut self.secrets, certificates, client, only_new, pair).await;
        renew(&mut self.passwords, passwords, client, only_new, file).await || renewed
    }
}

/// The data extracted from a Secret, or why the Secret is unusable.
type Read<T> = Result<T, Arc<str>>;

/// Fetches the `wanted` Secrets and drops all others from `known`. Returns whether any fetched Secret changed.
async fn renew<T: PartialEq>(
    known: &mut BTreeMap<Name, Read<T>>,
    wanted: BTreeSet<Name>,
    client: &Client,
    only_new: bool,
    read: fn(&Value) -> Read<T>,
) -> bool {
    known.retain(|name, _| wanted.contains(name));
    let mut renewed = false;
    for name in wanted {
        if only_new && known.contains_key(&name) {
            continue;
        }
        // If the fetch fails, keep the cached value.
        if let Some(found) = get(client, &name).await {
            let found = found.and_then(|secret| read(&secret));
            if known.get(&name) != Some(&found) {
                known.insert(name, found);
                renewed = true;
            }
        }
    }
    renewed
}

/// Fetches a Secret. Returns `None` on a failure that is worth retrying, such as unreachable servers.
async fn get(client: &Client, (namespace, name): &Name) -> Option<Read<Value>> {
    let key = Key::new(Kind::Secret, namespace, name);
    match client.get_opt::<Value>(&key).await {
        Ok(Some(secret)) => Some(Ok(secret)),
        Ok(None) => Some(Err("not found".into())),
        Err(error) if error.is(skiff_api::Reason::Forbidden) => {
            Some(Err("not found, or this gateway is not allowed to read it".into()))
        }
        Err(error) => {
            tracing::debug!(%namespace, %name, %error, "cannot read a Secret; will retry");
            None
        }
    }
}

fn pair(secret: &Value) -> Pair {
    Ok((field(secret, "tls.crt")?, field(secret, "tls.key")?))
}

fn file(secret: &Value) -> File {
    password_map(secret).map_or_else(|| field(secret, PASSWORDS), |file| Ok(file.into_bytes()))
}

fn field(secret: &Value, name: &str) -> File {
    let text = secret.get("data").and_then(|data| data.get(name)?.as_str());
    let text = text.ok_or_else(|| Arc::from(format!("key {name} is missing")))?;
    let decoded = STANDARD.decode(text);
    decoded.map_err(|_| format!("key {name} is not valid base64").into())
}

fn apply_event<T: WireType>(known: &mut BTreeMap<ServiceKey, T>, kind: Kind, event: Event) {
    skiff_network::skipped::forget(kind, &event);
    match event {
        Event::Restarted(all) => {
            known.clear();
            for value in all {
                put(known, kind, value);
            }
        }
        Event::Applied(value) => put(known, kind, value),
        Event::Deleted(value) => {
            known.remove(&ServiceKey::of(&value));
        }
    }
}

fn put<T: WireType>(known: &mut BTreeMap<ServiceKey, T>, kind: Kind, value: Value) {
    let name = ServiceKey::of(&value);
    match skiff_network::used::parse(value) {
        Ok(object) => {
            known.insert(name, object);
        }
        Err(error) => {
            known.remove(&name);
            skiff_network::skipped::record(kind, name, &error);
        }
    }
}
