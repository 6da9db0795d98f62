//! Records each host name in the Namespace that owns it, and moves a name that was transferred. It never takes a name
//! from a namespace that exists.

use std::collections::BTreeMap;

use skiff_api::gateway::host_names::{HOST_NAMES, Owners, Record, encode, record};
use skiff_api::{Key, Kind};

use crate::controllers::{Controller, Reconciliation};
use crate::policy::host_names::{metadata, served};
use crate::{Draft, Stamper, State};

/// A namespace with this many names on record keeps further ones only while an Ingress has them. The annotations of an
/// object must stay below 256 KiB.
const NAMES_MAX: usize = 500;

pub(crate) const CONTROLLER: Controller = Controller {
    name: "host-names",
    wakes: |_, change| match change.key().kind {
        Kind::Ingress | Kind::IngressClass | Kind::Namespace => vec![whole_cluster()],
        _ => Vec::new(),
    },
    resync: |_| vec![whole_cluster()],
    reconcile,
};

/// The only key, because all namespaces compete for the names.
fn whole_cluster() -> Key {
    Key::cluster(Kind::Namespace, "kube-system")
}

fn reconcile(state: &State, _: &Key, stamper: &mut Stamper) -> Reconciliation {
    let namespaces: Vec<_> = state.list(Kind::Namespace, None).collect();
    let metadata: Vec<_> = namespaces.iter().copied().map(metadata).collect();
    let names = namespaces.iter().map(|namespace| &*namespace.key().name);
    let stored: BTreeMap<_, _> = names.zip(metadata.iter().map(record)).collect();
    let mut owners = Owners::read(&metadata);
    owners.adopt(&served(state, state.list(Kind::Ingress, None)));
    let wanted = wanted(&stored, owners.all());
    let mut result = Reconciliation::default();
    for namespace in namespaces {
        let name = &*namespace.key().name;
        if let Some(record) = wanted.get(name).filter(|record| stored.get(name) != Some(record)) {
            let mut draft = Draft::of(namespace);
            draft.annotate(HOST_NAMES, encode(record).as_deref());
            result.change(draft);
        }
    }
    result.requeue_if_written(stamper.at());
    result
}

/// Each namespace's record. A transferred name stays in the old one until the new one has it.
fn wanted<'a>(stored: &BTreeMap<&'a str, Record>, owners: &Record) -> BTreeMap<&'a str, Record> {
    let mut wanted = stored.clone();
    for (namespace, record) in &mut wanted {
        record.retain(|host, held| {
            let at_owner = stored.get(&*held.owner).and_then(|record| record.get(host));
            let has_moved = held.owner != *namespace && at_owner == Some(held);
            owners.get(host) == Some(held) && !has_moved
        });
    }
    for (host, ownership) in owners {
        let record = wanted.get_mut(&*ownership.owner);
        if let Some(record) = record.filter(|record| record.len() < NAMES_MAX) {
            record.insert(host.clone(), ownership.clone());
        }
    }
    wanted
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::Write;
    use crate::controllers::world::World;
    use crate::policy::backup::clones::CLONE_OF;
    use crate::policy::host_names::recorded;

    fn namespace(name: &str, labels: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
    }

    fn ingress(namespace: &str, host: &str) -> Value {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "web", "namespace": namespace},
            "spec": {"tls": [{"hosts": [host]}], "rules": [{"host": host, "http": {"paths": paths}}]}})
    }

    /// The namespace `shop` has an Ingress for `shop.test`, which is not on record yet.
    fn with_shop() -> (World, Key) {
        let mut world = World::new(1);
        let shop = world.put(namespace("shop", json!({})));
        world.put(ingress("shop", "shop.test"));
        (world, shop.key().clone())
    }

    fn remove(world: &mut World, key: &Key) {
        let write = Write::remove(world.state.get(key).unwrap());
        world.apply(vec![write]);
    }

    fn take(world: &mut World) -> Result<Key, String> {
        world.create(Kind::Ingress, ingress("d", "shop.test"))
    }

    #[test]
    fn a_name_outlasts_its_ingress_and_ends_with_its_namespace() {
        let (mut world, shop) = with_shop();
        let refusal = take(&mut world).unwrap_err();
        assert!(refusal.contains("`skiff gateway transfer shop.test d`"), "{refusal}");
        world.settle();
        remove(&mut world, &Key::new(Kind::Ingress, "shop", "web"));
        world.settle();
        assert_eq!(take(&mut world), Err(refusal));
        remove(&mut world, &shop);
        take(&mut world).unwrap();
    }

    #[test]
    fn another_controller_may_have_the_name() {
        let (mut world, _) = with_shop();
        let mut other = ingress("d", "shop.test");
        other["spec"]["ingressClassName"] = "traefik".into();
        world.create(Kind::Ingress, other).unwrap();
    }

    #[test]
    fn a_transferred_name_moves_although_the_old_ingress_remains() {
        let (mut world, shop) = with_shop();
        world.settle();
        let transfer = json!({"shop.test": {"owner": "d"}}).to_string();
        world.change(&shop, |shop| {
            shop["metadata"]["annotations"][HOST_NAMES] = transfer.into();
        });
        world.settle();
        assert!(world.value(&shop)["metadata"]["annotations"][HOST_NAMES].is_null());
        assert!(!recorded(&world.state).allows("shop.test", "shop"));
        take(&mut world).unwrap();
    }

    #[test]
    fn a_clone_with_an_older_ingress_does_not_get_the_name() {
        let mut world = World::new(1);
        world.put(namespace("pr", json!({CLONE_OF: "shop"})));
        world.put(ingress("pr", "shop.test"));
        world.now = world.now.after(std::time::Duration::from_secs(60));
        world.put(namespace("shop", json!({})));
        world.put(ingress("shop", "shop.test"));
        world.settle();
        assert!(!recorded(&world.state).allows("shop.test", "pr"));
    }

    #[test]
    fn what_is_written_into_a_clone_gets_derived_names() {
        let cases = [
            ("shop.test", "d.clone.shop.test", false),
            ("*.shop.test", "*.d.clone.shop.test", false),
            ("d.clone.shop.test", "d.clone.shop.test", true),
            ("own.test", "own.test", true),
        ];
        for (given, expected, has_tls) in cases {
            let (mut world, _) = with_shop();
            let mut clone = namespace("d", json!({CLONE_OF: "shop"}));
            let own = json!({"own.test": {"owner": "d"}}).to_string();
            clone["metadata"]["annotations"] = json!({HOST_NAMES: own});
            world.put(clone);
            let key = world.create(Kind::Ingress, ingress("d", given)).unwrap();
            let spec = &world.value(&key)["spec"];
            assert_eq!(spec["rules"][0]["host"], expected);
            assert_eq!(spec["tls"].is_array(), has_tls, "{given}");
        }
    }
}
