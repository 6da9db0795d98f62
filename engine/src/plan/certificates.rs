//! Certificates that Ingresses ask for by an annotation: which ones are lacking or have to be renewed, and the
//! Secrets that they go into. Who gets them from an authority is `control-plane/src/acme.rs`.

#![expect(
    clippy::indexing_slicing,
    reason = "of JSON: a field that is missing reads as null, and is made when it is written"
)]

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::gateway::{ACME, elsewhere};
use skiff_api::{Key, Kind, Millis, Object};

use crate::command::Write;
use crate::draft::Draft;
use crate::ingress_class;
use crate::stamp::Stamper;
use crate::state::State;

/// On a Secret: the hosts that its certificate was ordered for. A Secret without it is somebody else's.
const HOSTS: &str = "gateway.skiff.io/acme-hosts";

/// On a Secret: when its certificate has to be renewed.
const RENEW_AT: &str = "gateway.skiff.io/acme-renew-at";

/// A certificate that is to be ordered.
#[derive(Clone, Debug)]
pub struct Lacking {
    /// The Ingress that asks for it.
    pub ingress: Object,
    /// Where it goes.
    pub secret: Key,
    /// Whom it is for.
    pub hosts: BTreeSet<String>,
    /// Why no authority can be asked for it.
    pub refused: Option<String>,
    /// Whether there is one that stays in use meanwhile.
    pub is_renewal: bool,
}

/// A certificate with its key, as an authority has given it.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate and those above it, as PEM in base64.
    pub chain: String,
    /// Its key, as PEM in base64.
    pub key: String,
    /// When the next one has to be ordered.
    pub renew_at: Millis,
}

/// The certificates that Ingresses of Skiff's ask for and do not have.
#[must_use]
pub fn lacking_certificates(state: &State, now: Millis) -> Vec<Lacking> {
    let asking: Vec<&Object> = state
        .list(Kind::Ingress, None)
        .filter(|one| asks(one))
        .collect();
    if asking.is_empty() {
        return Vec::new();
    }
    let listed = ingress_class::list(state);
    let classes = ingress_class::read(&listed);
    // The first Ingress that names a Secret says what is in it, or two would order in turns.
    let (mut named, mut found) = (BTreeMap::new(), Vec::new());
    for ingress in asking {
        let value = ingress.to_value();
        if elsewhere(ingress_class::named(&value), &classes).is_some() {
            continue;
        }
        for section in value["spec"]["tls"].as_array().into_iter().flatten() {
            let name = section["secretName"].as_str().unwrap_or_default();
            let secret = Key::new(Kind::Secret, &ingress.key().namespace, name);
            let hosts = section["hosts"].as_array().into_iter().flatten();
            let hosts = hosts.filter_map(Value::as_str).map(str::to_ascii_lowercase);
            let hosts: BTreeSet<String> = hosts.collect();
            match named.get(&secret) {
                None if !name.is_empty() => {
                    named.insert(secret.clone(), hosts.clone());
                    found.extend(lacking(state, (ingress, hosts), secret, now));
                }
                Some(first) if !hosts.is_subset(first) => found.push(Lacking {
                    ingress: ingress.clone(),
                    secret,
                    hosts,
                    refused: Some(format!("it is for {}; name another Secret", words(first))),
                    is_renewal: false,
                }),
                Some(_) | None => {}
            }
        }
    }
    found
}

fn asks(ingress: &Object) -> bool {
    let is_going = ingress.meta().deletion.is_some();
    !is_going && ingress.to_value()["metadata"]["annotations"][ACME] == "true"
}

fn lacking(
    state: &State,
    (ingress, hosts): (&Object, BTreeSet<String>),
    secret: Key,
    now: Millis,
) -> Option<Lacking> {
    let known = state.get(&secret).map(Object::to_value);
    let annotations = known
        .as_ref()
        .map(|known| &known["metadata"]["annotations"]);
    let is_foreign = annotations.is_some_and(|all| all[HOSTS].is_null());
    let is_good = |all: &Value| {
        let renew_at = all[RENEW_AT].as_str().and_then(Millis::parse);
        all[HOSTS] == words(&hosts) && renew_at.is_some_and(|at| now < at)
    };
    if annotations.is_some_and(is_good) {
        return None;
    }
    let refused = if is_foreign {
        Some("the Secret is there already, and Skiff has not made it".to_owned())
    } else {
        refusal(state, ingress, &hosts)
    };
    Some(Lacking {
        ingress: ingress.clone(),
        secret,
        hosts,
        refused,
        is_renewal: known.is_some(),
    })
}

/// Why nobody can be asked for a certificate for these hosts.
fn refusal(state: &State, ingress: &Object, hosts: &BTreeSet<String>) -> Option<String> {
    if hosts.is_empty() {
        return Some("the tls entry names no hosts".to_owned());
    }
    if let Some(host) = hosts.iter().find(|host| host.starts_with("*.")) {
        return Some(format!("{host} would need DNS-01, which Skiff does not do"));
    }
    let age = |ingress: &Object| (ingress.meta().created, ingress.key().clone());
    let (namespace, own) = (&ingress.key().namespace, age(ingress));
    let mut others = state.list(Kind::Ingress, None);
    others.find_map(|other| {
        if other.key().namespace == *namespace || age(other) > own {
            return None;
        }
        let value = other.to_value();
        let rules = value["spec"]["rules"].as_array().into_iter().flatten();
        let mut theirs = rules.filter_map(|rule| rule["host"].as_str());
        let host = theirs.find(|host| hosts.contains(*host))?;
        let key = other.key();
        let whose = format!("{}/{}", key.namespace, key.name);
        Some(format!(
            "{host} belongs to the older Ingress {whose} of another namespace"
        ))
    })
}

fn words(hosts: &BTreeSet<String>) -> String {
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    hosts.join(",")
}

/// The Secret with a certificate that was lacking; nothing if somebody has changed it meanwhile into one of
/// his own.
#[must_use]
pub fn certificate(
    state: &State,
    lacking: &Lacking,
    issued: &Issued,
    stamper: &mut Stamper,
) -> Option<Write> {
    let known = state.get(&lacking.secret);
    let mut draft = match known {
        Some(known) => Draft::of(known),
        None => {
            let (namespace, name) = (&lacking.secret.namespace, &lacking.secret.name);
            let draft = Draft::new(Kind::Secret, namespace, name, stamper);
            draft.with("type", "kubernetes.io/tls".into())
        }
    };
    if known.is_some() && draft.value["metadata"]["annotations"][HOSTS].is_null() {
        return None;
    }
    draft.annotate(HOSTS, Some(&words(&lacking.hosts)));
    draft.annotate(RENEW_AT, Some(&issued.renew_at.rfc3339()));
    draft.value["data"] = json!({"tls.crt": issued.chain, "tls.key": issued.key});
    if known.is_some() {
        draft.write()
    } else {
        Some(draft.create())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::plan::world::World;

    fn ingress(name: &str, tls: Value) -> Value {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": name, "namespace": "d", "annotations": {ACME: "true"}},
            "spec": {"tls": tls}})
    }

    /// `SECRET=HOST,HOST`, and what is wrong.
    fn said(world: &World) -> Vec<String> {
        let spell = |one: Lacking| {
            let refused = one.refused.map_or(String::new(), |why| format!(": {why}"));
            format!("{}={}{refused}", one.secret.name, words(&one.hosts))
        };
        let all = lacking_certificates(&world.state, world.now);
        all.into_iter().map(spell).collect()
    }

    #[test]
    fn a_certificate_is_ordered_until_it_is_there_and_again_when_it_is_due() {
        let mut world = World::new(1);
        let tls = json!([{"hosts": ["b.example", "A.example"], "secretName": "web"}]);
        world.put(ingress("a", tls.clone()));
        // Another Ingress may use it too.
        world.put(ingress("b", tls));
        let day = Duration::from_secs(24 * 3600);
        for _ in 0..2 {
            assert_eq!(said(&world), ["web=a.example,b.example"]);
            let lacking = lacking_certificates(&world.state, world.now).remove(0);
            let issued = Issued {
                chain: "eA==".to_owned(),
                key: "eQ==".to_owned(),
                renew_at: world.now.after(60 * day),
            };
            let mut stamper = world.stamper();
            let write = certificate(&world.state, &lacking, &issued, &mut stamper);
            world.apply(write.into_iter().collect());
            assert!(said(&world).is_empty());
            world.now = world.now.after(59 * day);
            assert!(said(&world).is_empty());
            world.now = world.now.after(day);
        }
        let more = json!([{"hosts": ["c.example"], "secretName": "web"}]);
        world.put(ingress("a", more));
        assert_eq!(
            said(&world)[0],
            "web=c.example",
            "other hosts, another certificate"
        );
        assert!(said(&world)[1].ends_with("it is for c.example; name another Secret"));
    }

    #[test]
    fn what_no_authority_can_do_is_said() {
        let mut world = World::new(1);
        world.put(
            json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": {"name": "own", "namespace": "d"}, "data": {}}),
        );
        let cases = [
            (
                json!([{"hosts": ["a.example"], "secretName": "own"}]),
                "own=a.example: the Secret is there",
            ),
            (
                json!([{"hosts": ["*.a.example"], "secretName": "s"}]),
                "s=*.a.example: *.a.example would need DNS-01",
            ),
            (
                json!([{"secretName": "s"}]),
                "s=: the tls entry names no hosts",
            ),
            (json!([{"hosts": ["a.example"]}]), ""),
            (
                json!([{"hosts": ["taken.example"], "secretName": "s"}]),
                "s=taken.example: taken.example belongs to the older Ingress shop/web",
            ),
        ];
        world.put(
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "web", "namespace": "shop", "uid": "u",
                "creationTimestamp": "2020-01-01T00:00:00Z"},
            "spec": {"rules": [{"host": "taken.example"}]}}),
        );
        for (tls, expected) in cases {
            let warned = crate::kinds::warnings(Kind::Ingress, &ingress("a", tls.clone()));
            assert_eq!(warned.is_empty(), !expected.is_empty(), "never silence");
            world.put(ingress("a", tls));
            let said = said(&world).join("\n");
            assert_eq!(said.is_empty(), expected.is_empty(), "{said}");
            assert!(said.starts_with(expected), "{said}");
        }
    }
}
