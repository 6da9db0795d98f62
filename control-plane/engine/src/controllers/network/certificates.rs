//! Finds the TLS certificates that Ingresses request by annotation and that are missing or due for renewal, and builds
//! the Secrets that store them. Never contacts the ACME server: the control plane's ACME client does that.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::gateway::{ACME, elsewhere};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{AnyObject as _, Ingress, Parse as _, Secret, settings};

use crate::policy::{host_names, ingress_class};
use crate::state::State;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

/// Secret annotation: the hosts that the certificate was ordered for. A Secret without it is not managed by Skiff.
const HOSTS: &str = "gateway.skiff.io/acme-hosts";

/// Secret annotation: when the certificate is due for renewal.
const RENEW_AT: &str = settings::ACME_RENEW_AT.key;

/// Secret annotation: the directory URL of the ACME server that issued the certificate.
const DIRECTORY: &str = "gateway.skiff.io/acme-directory";

/// The certificates requested by the Ingresses that Skiff serves.
#[derive(Clone, Debug, Default)]
pub struct Certificates {
    /// Certificates that are missing or due for renewal.
    pub lacking: Vec<NeededCertificate>,
    /// Certificates that are up to date.
    pub current: Vec<StoredCertificate>,
}

/// A Secret with a certificate that Skiff has ordered.
#[derive(Clone, Debug)]
pub struct StoredCertificate {
    /// The Secret.
    pub secret: Object,
    /// The Secret's `tls.crt`: base64-encoded PEM.
    pub chain: String,
    /// The directory URL of the issuing ACME server. Older versions of Skiff did not record it.
    pub directory: Option<String>,
    hosts: String,
    renew_at: Option<Millis>,
}

impl StoredCertificate {
    /// Parses a Secret; `None` if it is not managed by Skiff.
    fn read(secret: &Object) -> Option<Self> {
        let value = secret.parse::<Secret>();
        let annotation = |name: &str| value.metadata().annotations().get(name);
        Some(Self {
            hosts: annotation(HOSTS)?.to_owned(),
            directory: annotation(DIRECTORY).map(str::to_owned),
            renew_at: annotation(RENEW_AT).and_then(Millis::parse),
            chain: value.data().get("tls.crt").unwrap_or("").to_owned(),
            secret: secret.clone(),
        })
    }

    /// Whether the certificate is known to come from a different ACME server than the one at the URL `directory`.
    fn is_not_from(&self, directory: &str) -> bool {
        self.directory.as_ref().is_some_and(|own| own != directory)
    }

    /// The write that records the issuing ACME server; `None` if it is already recorded.
    #[must_use]
    pub fn with_directory(&self, directory: &str) -> Option<Write> {
        self.annotated(DIRECTORY, directory)
    }

    /// The write that sets the renewal time; `None` if it is unchanged.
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

/// A certificate that needs to be ordered.
#[derive(Clone, Debug)]
pub struct NeededCertificate {
    /// The Ingress that requests the certificate.
    pub ingress: Object,
    /// The Secret that will store the certificate.
    pub secret: Key,
    /// The hosts that the certificate must cover.
    pub hosts: BTreeSet<String>,
    /// Why the certificate cannot be ordered, if that is the case.
    pub refused: Option<String>,
    /// The existing certificate, which stays in use until the new one is issued.
    pub stored: Option<StoredCertificate>,
}

impl NeededCertificate {
    /// Whether the existing certificate has all of its hosts.
    #[must_use]
    pub fn is_renewal(&self) -> bool {
        let has = |stored: &StoredCertificate, host: &String| {
            stored.hosts.split(',').any(|own| own == host)
        };
        self.stored.as_ref().is_some_and(|stored| self.hosts.iter().all(|host| has(stored, host)))
    }

    /// The existing certificate that a new order at the ACME server `directory` would replace. `None` if the existing
    /// one shares no host with the order or comes from another ACME server.
    #[must_use]
    pub fn replaced(&self, directory: &str) -> Option<&StoredCertificate> {
        let stored = self.stored.as_ref()?;
        let shares_a_host = stored.hosts.split(',').any(|host| self.hosts.contains(host));
        (shares_a_host && !stored.is_not_from(directory)).then_some(stored)
    }
}

/// A certificate issued by an ACME server, with its private key.
#[derive(Clone, Debug)]
pub struct IssuedCertificate {
    /// The certificate chain, as base64-encoded PEM.
    pub chain: String,
    /// The private key, as base64-encoded PEM.
    pub key: String,
    /// The directory URL of the ACME server.
    pub directory: String,
    /// When the certificate is due for renewal.
    pub renew_at: Millis,
}

/// Divides the requested certificates into those to order and those that are up to date. `directory` is the URL of the
/// current ACME server; a certificate from a different server is ordered again.
#[must_use]
pub fn certificates(state: &State, directory: Option<&str>, now: Millis) -> Certificates {
    let asking: Vec<&Object> =
        state.list(Kind::Ingress, None).filter(|ingress| requests_certificate(ingress)).collect();
    if asking.is_empty() {
        return Certificates::default();
    }
    let listed = ingress_class::list(state);
    let classes = ingress_class::read(&listed);
    // The first Ingress that names a Secret determines its hosts. Otherwise two Ingresses would keep replacing each
    // other's certificate.
    let (mut named, mut found) = (BTreeMap::new(), Certificates::default());
    for ingress in asking {
        let value = ingress.parse::<Ingress>();
        if elsewhere(ingress_class::named(&value), &classes).is_some() {
            continue;
        }
        for section in value.spec().tls().iter() {
            let name = section.secret_name();
            let secret = Key::new(Kind::Secret, &ingress.key().namespace, name);
            let hosts: BTreeSet<String> = section
                .hosts()
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
                .map(str::to_ascii_lowercase)
                .collect();
            match named.get(&secret) {
                None if !name.is_empty() => {
                    named.insert(secret.clone(), hosts.clone());
                    match state.get(&secret).and_then(StoredCertificate::read) {
                        Some(stored) if is_current(&stored, &hosts, directory, now) => {
                            found.current.push(stored)
                        }
                        stored => {
                            found.lacking.push(lacking(state, ingress, hosts, secret, stored))
                        }
                    }
                }
                Some(first) if !hosts.is_subset(first) => found.lacking.push(NeededCertificate {
                    ingress: ingress.clone(),
                    secret,
                    hosts,
                    refused: Some(format!(
                        "the Secret is already used for {}; choose another secretName",
                        host_list(first)
                    )),
                    stored: None,
                }),
                Some(_) | None => {}
            }
        }
    }
    found
}

/// Whether an object is a Secret with a certificate that Skiff has ordered, and can order again.
pub(crate) fn is_ordered(object: &Object) -> bool {
    object.kind() == Kind::Secret && StoredCertificate::read(object).is_some()
}

fn requests_certificate(ingress: &Object) -> bool {
    let is_deleted = ingress.meta().deletion.is_some();
    !is_deleted && ingress.to_value().metadata().annotations().text(ACME) == "true"
}

fn is_current(
    stored: &StoredCertificate,
    hosts: &BTreeSet<String>,
    directory: Option<&str>,
    now: Millis,
) -> bool {
    stored.hosts == host_list(hosts)
        && stored.renew_at.is_some_and(|at| now < at)
        && !directory.is_some_and(|directory| stored.is_not_from(directory))
}

fn lacking(
    state: &State,
    ingress: &Object,
    hosts: BTreeSet<String>,
    secret: Key,
    stored: Option<StoredCertificate>,
) -> NeededCertificate {
    let refused = if stored.is_none() && state.get(&secret).is_some() {
        Some("the Secret already exists and was not created by Skiff".to_owned())
    } else {
        refusal(state, ingress, &hosts)
    };
    NeededCertificate { ingress: ingress.clone(), secret, hosts, refused, stored }
}

/// The reason why no certificate can be ordered for these hosts; `None` if one can.
fn refusal(state: &State, ingress: &Object, hosts: &BTreeSet<String>) -> Option<String> {
    if hosts.is_empty() {
        return Some("the Ingress's `spec.tls` entry lists no hosts".to_owned());
    }
    if let Some(host) = hosts.iter().find(|host| host.starts_with("*.")) {
        return Some(format!("{host} needs a DNS-01 challenge, which Skiff does not support"));
    }
    let ingresses = host_names::served(state, state.list(Kind::Ingress, None));
    let mut owners = host_names::recorded(state);
    owners.adopt(&ingresses);
    let namespace = &ingress.key().namespace;
    let foreign = hosts.iter().find(|host| !owners.allows(host, namespace))?;
    Some(format!("{foreign} belongs to another namespace"))
}

fn host_list(hosts: &BTreeSet<String>) -> String {
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    hosts.join(",")
}

/// The write that stores an issued certificate in its Secret; `None` if the Secret exists and is no longer managed by
/// Skiff.
#[must_use]
pub fn certificate(
    state: &State,
    lacking: &NeededCertificate,
    issued: &IssuedCertificate,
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
    if known.is_some() && !draft.value.metadata().annotations().has(HOSTS) {
        return None;
    }
    draft.annotate(HOSTS, Some(&host_list(&lacking.hosts)));
    draft.annotate(DIRECTORY, Some(&issued.directory));
    draft.annotate(RENEW_AT, Some(&issued.renew_at.rfc3339()));
    draft.edit::<Secret>().set_data(json!({"tls.crt": issued.chain, "tls.key": issued.key}));
    draft.write()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::controllers::world::World;

    fn ingress(name: &str, tls: Value) -> Value {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": name, "namespace": "d", "annotations": {ACME: "true"}},
            "spec": {"tls": tls}})
    }

    /// Lists each missing certificate as `SECRET=HOST,HOST`, followed by the reason if it cannot be issued.
    fn said(world: &World) -> Vec<String> {
        let spell = |certificate: NeededCertificate| {
            let refused = certificate.refused.map_or(String::new(), |why| format!(": {why}"));
            format!("{}={}{refused}", certificate.secret.name, host_list(&certificate.hosts))
        };
        let all = certificates(&world.state, Some("ca"), world.now).lacking;
        all.into_iter().map(spell).collect()
    }

    #[test]
    fn a_certificate_is_ordered_until_it_is_there_and_again_when_it_is_due() {
        let mut world = World::new(1);
        let tls = json!([{"hosts": ["b.example", "A.example"], "secretName": "web"}]);
        world.put(ingress("a", tls.clone()));
        // A second Ingress may share the same TLS Secret.
        world.put(ingress("b", tls));
        let day = Duration::from_secs(24 * 3600);
        for _ in 0..2 {
            assert_eq!(said(&world), ["web=a.example,b.example"]);
            let lacking = certificates(&world.state, None, world.now).lacking.remove(0);
            let issued = IssuedCertificate {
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
        assert_eq!(said(&world)[0], "web=c.example", "other hosts, another certificate");
        assert!(
            said(&world)[1]
                .ends_with("the Secret is already used for c.example; choose another secretName")
        );
    }

    #[test]
    fn only_a_certificate_known_to_be_of_another_authority_is_ordered_again() {
        let mut world = World::new(1);
        world.put(ingress("a", json!([{"hosts": ["a.example"], "secretName": "web"}])));
        world.put(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "web", "namespace": "d",
            "annotations": {HOSTS: "a.example", RENEW_AT: "2999-01-01T00:00:00Z"}}}));
        let of_older_version = certificates(&world.state, Some("ca"), world.now).current.remove(0);
        world.apply(of_older_version.with_directory("staging").into_iter().collect());
        for unchanged in [Some("staging"), None] {
            let current = certificates(&world.state, unchanged, world.now).current;
            assert!(current[0].with_directory("staging").is_none());
        }
        let lacking = certificates(&world.state, Some("ca"), world.now).lacking.remove(0);
        assert!(lacking.replaced("ca").is_none() && lacking.replaced("staging").is_some());
    }

    #[test]
    fn impossible_certificate_requests_are_reported() {
        let mut world = World::new(1);
        world.put(json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": {"name": "own", "namespace": "d"}, "data": {}}));
        let cases = [
            (
                json!([{"hosts": ["a.example"], "secretName": "own"}]),
                "own=a.example: the Secret already exists",
            ),
            (
                json!([{"hosts": ["*.a.example"], "secretName": "s"}]),
                "s=*.a.example: *.a.example needs a DNS-01 challenge",
            ),
            (json!([{"secretName": "s"}]), "s=: the Ingress's `spec.tls` entry lists no hosts"),
            (json!([{"hosts": ["a.example"]}]), ""),
            (
                json!([{"hosts": ["taken.example"], "secretName": "s"}]),
                "s=taken.example: taken.example belongs to another namespace",
            ),
        ];
        world.put(json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "web", "namespace": "shop", "uid": "u",
                "creationTimestamp": "2020-01-01T00:00:00Z"},
            "spec": {"rules": [{"host": "taken.example"}]}}));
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
