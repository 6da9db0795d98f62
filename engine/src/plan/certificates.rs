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

/// On a Secret: the directory URL of the authority that issued its certificate.
const DIRECTORY: &str = "gateway.skiff.io/acme-directory";

/// The certificates that Skiff's Ingresses ask for.
#[derive(Clone, Debug, Default)]
pub struct Certificates {
    /// Those that are missing or due.
    pub lacking: Vec<Lacking>,
    /// All others.
    pub current: Vec<Stored>,
}

/// A Secret with a certificate that Skiff has ordered.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The Secret.
    pub secret: Object,
    /// Its `tls.crt`: PEM in base64.
    pub chain: String,
    /// The authority that issued it. Older versions did not record one.
    pub directory: Option<String>,
    hosts: String,
    renew_at: Option<Millis>,
}

impl Stored {
    /// `None` if the Secret is somebody else's.
    fn read(secret: &Object) -> Option<Self> {
        let value = secret.to_value();
        let annotation = |name: &str| value["metadata"]["annotations"][name].as_str();
        Some(Self {
            hosts: annotation(HOSTS)?.to_owned(),
            directory: annotation(DIRECTORY).map(str::to_owned),
            renew_at: annotation(RENEW_AT).and_then(Millis::parse),
            chain: value["data"]["tls.crt"].as_str().unwrap_or("").to_owned(),
            secret: secret.clone(),
        })
    }

    /// Whether it is known to come from another authority.
    fn is_not_from(&self, directory: &str) -> bool {
        self.directory.as_ref().is_some_and(|own| own != directory)
    }

    /// The write that records its authority; `None` if that changes nothing.
    #[must_use]
    pub fn with_directory(&self, directory: &str) -> Option<Write> {
        self.annotated(DIRECTORY, directory)
    }

    /// The write that moves its renewal; `None` if that changes nothing.
    #[must_use]
    pub fn with_renewal(&self, at: Millis) -> Option<Write> {
        self.annotated(RENEW_AT, &at.rfc3339())
    }

    fn annotated(&self, name: &str, text: &str) -> Option<Write> {
        let mut draft = Draft::of(&self.secret);
        draft.annotate(name, Some(text));
        draft.write()
    }
}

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
    /// The one that stays in use meanwhile.
    pub stored: Option<Stored>,
}

impl Lacking {
    /// The certificate that an order from this authority replaces: one of its own, for one of the same hosts.
    #[must_use]
    pub fn replaced(&self, directory: &str) -> Option<&Stored> {
        let stored = self.stored.as_ref()?;
        let mut hosts = stored.hosts.split(',');
        let shares_a_host = hosts.any(|host| self.hosts.contains(host));
        (shares_a_host && !stored.is_not_from(directory)).then_some(stored)
    }
}

/// A certificate with its key, as an authority has given it.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate and those above it, as PEM in base64.
    pub chain: String,
    /// Its key, as PEM in base64.
    pub key: String,
    /// The directory URL of the authority.
    pub directory: String,
    /// When the next one has to be ordered.
    pub renew_at: Millis,
}

/// Sorts the certificates into lacking and current ones. One from another authority than `directory` is lacking.
#[must_use]
pub fn certificates(state: &State, directory: Option<&str>, now: Millis) -> Certificates {
    let asking: Vec<&Object> = state
        .list(Kind::Ingress, None)
        .filter(|one| asks(one))
        .collect();
    if asking.is_empty() {
        return Certificates::default();
    }
    let listed = ingress_class::list(state);
    let classes = ingress_class::read(&listed);
    // The first Ingress that names a Secret says what is in it, or two would order in turns.
    let (mut named, mut found) = (BTreeMap::new(), Certificates::default());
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
                    let stored = state.get(&secret).and_then(Stored::read);
                    match stored {
                        Some(stored) if is_current(&stored, &hosts, directory, now) => {
                            found.current.push(stored)
                        }
                        stored => {
                            found
                                .lacking
                                .push(lacking(state, (ingress, hosts), secret, stored))
                        }
                    }
                }
                Some(first) if !hosts.is_subset(first) => found.lacking.push(Lacking {
                    ingress: ingress.clone(),
                    secret,
                    hosts,
                    refused: Some(format!("it is for {}; name another Secret", words(first))),
                    stored: None,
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

fn is_current(
    stored: &Stored,
    hosts: &BTreeSet<String>,
    directory: Option<&str>,
    now: Millis,
) -> bool {
    stored.hosts == words(hosts)
        && stored.renew_at.is_some_and(|at| now < at)
        && !directory.is_some_and(|directory| stored.is_not_from(directory))
}

fn lacking(
    state: &State,
    (ingress, hosts): (&Object, BTreeSet<String>),
    secret: Key,
    stored: Option<Stored>,
) -> Lacking {
    let refused = if stored.is_none() && state.get(&secret).is_some() {
        Some("the Secret is there already, and Skiff has not made it".to_owned())
    } else {
        refusal(state, ingress, &hosts)
    };
    Lacking {
        ingress: ingress.clone(),
        secret,
        hosts,
        refused,
        stored,
    }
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
    draft.annotate(DIRECTORY, Some(&issued.directory));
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
        let all = certificates(&world.state, Some("ca"), world.now).lacking;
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
            let lacking = certificates(&world.state, None, world.now)
                .lacking
                .remove(0);
            let issued = Issued {
                chain: "eA==".to_owned(),
                key: "eQ==".to_owned(),
                directory: "ca".to_owned(),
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
    fn only_a_certificate_known_to_be_of_another_authority_is_ordered_again() {
        let mut world = World::new(1);
        world.put(ingress(
            "a",
            json!([{"hosts": ["a.example"], "secretName": "web"}]),
        ));
        world.put(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "web", "namespace": "d",
            "annotations": {HOSTS: "a.example", RENEW_AT: "2999-01-01T00:00:00Z"}}}));
        let of_older_version = certificates(&world.state, Some("ca"), world.now)
            .current
            .remove(0);
        world.apply(
            of_older_version
                .with_directory("staging")
                .into_iter()
                .collect(),
        );
        for unchanged in [Some("staging"), None] {
            let current = certificates(&world.state, unchanged, world.now).current;
            assert!(current[0].with_directory("staging").is_none());
        }
        let lacking = certificates(&world.state, Some("ca"), world.now)
            .lacking
            .remove(0);
        assert!(lacking.replaced("ca").is_none() && lacking.replaced("staging").is_some());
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
