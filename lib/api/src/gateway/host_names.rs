//! Which namespace owns a host name, and which others may add paths to it. The record is an annotation of the owner's
//! Namespace, so it outlasts every Ingress and ends with the namespace. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressRule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

/// The Namespace annotation with a [`Record`] as JSON.
pub const HOST_NAMES: &str = "skiff.io/host-names";

/// The Ingress annotation with further names for its first host.
const ALIASES: &str = "nginx.ingress.kubernetes.io/server-alias";

/// Who may use a host name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Ownership {
    /// The namespace that owns the name. Naming another one than that of the record transfers the name.
    pub owner: String,
    /// The namespaces that may add paths.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub guests: BTreeSet<String>,
}

impl Ownership {
    /// A name without guests.
    #[must_use]
    pub fn of(owner: &str) -> Self {
        Self { owner: owner.to_owned(), guests: BTreeSet::new() }
    }
}

/// Host names with their owners.
pub type Record = BTreeMap<String, Ownership>;

/// The record of one Namespace. One that cannot be read is empty.
#[must_use]
pub fn record(namespace: &ObjectMeta) -> Record {
    let text = annotation(namespace, HOST_NAMES).unwrap_or_default();
    serde_json::from_str(text).unwrap_or_default()
}

/// The value of [`HOST_NAMES`]; `None` for an empty record.
#[must_use]
pub fn encode(record: &Record) -> Option<String> {
    if record.is_empty() { None } else { serde_json::to_string(record).ok() }
}

/// The host names of an Ingress's rules and aliases.
#[must_use]
pub fn names(ingress: &Ingress) -> BTreeSet<String> {
    rules(ingress).filter_map(host).chain(aliases(ingress)).collect()
}

/// The owners of all host names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owners(Record);

impl Owners {
    /// Reads the records of all Namespaces. If two have the same name, the older Namespace decides, so that neither a
    /// copy nor a restored namespace takes a name.
    #[must_use]
    pub fn read<'a>(namespaces: impl IntoIterator<Item = &'a ObjectMeta>) -> Self {
        let mut namespaces: Vec<_> = namespaces.into_iter().collect();
        namespaces.sort_by_key(|metadata| (&metadata.creation_timestamp, &metadata.name));
        let existing: BTreeSet<_> =
            namespaces.iter().filter_map(|metadata| metadata.name.as_ref()).collect();
        let mut all = Record::new();
        for (host, ownership) in namespaces.iter().flat_map(|metadata| record(metadata)) {
            if existing.contains(&ownership.owner) {
                all.entry(host).or_insert(ownership);
            }
        }
        Self(all)
    }

    /// All names that have an owner.
    #[must_use]
    pub const fn all(&self) -> &Record {
        &self.0
    }

    /// Whether a namespace owns a name.
    #[must_use]
    pub fn is_owner(&self, host: &str, namespace: &str) -> bool {
        self.0.get(host).is_some_and(|ownership| ownership.owner == namespace)
    }

    /// Whether a namespace may use a name. Any may use one without an owner.
    #[must_use]
    pub fn allows(&self, host: &str, namespace: &str) -> bool {
        let has_right = |ownership: &Ownership| {
            ownership.owner == namespace || ownership.guests.contains(namespace)
        };
        self.0.get(host).is_none_or(has_right)
    }

    /// Gives each name without an owner to the namespace of the first Ingress that has it. A later namespace becomes a
    /// guest only if it adds a path, because a mere duplicate would take over when the owner's Ingress is deleted.
    pub fn adopt<'a>(&mut self, ingresses: impl IntoIterator<Item = &'a Ingress>) {
        let mut adopted = Record::new();
        let mut taken = BTreeSet::new();
        let mut with_default = BTreeSet::new();
        for ingress in ingresses {
            let namespace = namespace(ingress);
            let mut added = BTreeSet::new();
            for route in routes(ingress) {
                if taken.insert(route.clone()) {
                    added.insert(route.host);
                }
            }
            for host in names(ingress) {
                if self.0.contains_key(&host) {
                    continue;
                }
                let serves_the_rest = has_default_backend(ingress)
                    && !taken.contains(&Route::root(&host))
                    && with_default.insert(host.clone());
                let adds_a_path = added.contains(&host) || serves_the_rest;
                let ownership = adopted.entry(host);
                let ownership = ownership.or_insert_with(|| Ownership::of(namespace));
                if adds_a_path && ownership.owner != namespace {
                    ownership.guests.insert(namespace.to_owned());
                }
            }
        }
        self.0.extend(adopted);
    }

    /// Removes from the Ingresses the names that their namespaces may not use, and the paths and certificates
    /// that the owner has. An Ingress that loses all its rules is left out, because it would otherwise serve all hosts.
    #[must_use]
    pub fn restrict(&self, mut ingresses: Vec<Ingress>) -> Vec<Ingress> {
        let mut owned = BTreeSet::new();
        let mut with_certificate = BTreeSet::new();
        for ingress in &ingresses {
            let is_own = |host: &str| self.is_owner(host, namespace(ingress));
            owned.extend(routes(ingress).filter(|route| is_own(&route.host)));
            with_certificate.extend(certified(ingress).filter(|host| is_own(host)).cloned());
        }
        ingresses.retain_mut(|ingress| {
            let had_rules = rules(ingress).next().is_some();
            self.remove_foreign_names(ingress);
            self.remove_owners_paths(ingress, &owned);
            let namespace = namespace(ingress).to_owned();
            remove_certificates(ingress, |host| {
                with_certificate.contains(host) && !self.is_owner(host, &namespace)
            });
            !had_rules || rules(ingress).next().is_some()
        });
        ingresses
    }

    fn remove_foreign_names(&self, ingress: &mut Ingress) {
        let mut foreign = names(ingress);
        foreign.retain(|host| !self.allows(host, namespace(ingress)));
        if foreign.is_empty() {
            return;
        }
        let kept: Vec<_> = aliases(ingress).filter(|name| !foreign.contains(name)).collect();
        let annotations = ingress.metadata.annotations.as_mut();
        if let Some(value) = annotations.and_then(|all| all.get_mut(ALIASES)) {
            *value = kept.join(",");
        }
        if let Some(rules) = ingress.spec.as_mut().and_then(|spec| spec.rules.as_mut()) {
            rules.retain(|rule| host(rule).is_none_or(|host| !foreign.contains(&host)));
        }
        remove_certificates(ingress, |host| foreign.contains(host));
    }

    fn remove_owners_paths(&self, ingress: &mut Ingress, owned: &BTreeSet<Route>) {
        let namespace = namespace(ingress).to_owned();
        let rules = ingress.spec.iter_mut().flat_map(|spec| &mut spec.rules);
        for rule in rules.flatten() {
            let shared = host(rule).filter(|host| !self.is_owner(host, &namespace));
            if let Some((host, http)) = shared.zip(rule.http.as_mut()) {
                http.paths.retain(|path| !owned.contains(&Route::of(&host, path)));
            }
        }
    }
}

fn remove_certificates(ingress: &mut Ingress, is_removed: impl Fn(&str) -> bool) {
    let Some(sections) = ingress.spec.as_mut().and_then(|spec| spec.tls.as_mut()) else {
        return;
    };
    // A section without hosts would apply to every name.
    sections.retain_mut(|section| match &mut section.hosts {
        Some(hosts) if !hosts.is_empty() => {
            hosts.retain(|host| !is_removed(host));
            !hosts.is_empty()
        }
        Some(_) | None => true,
    });
}

/// What two rules must have in common to compete for the same requests.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    host: String,
    path: String,
    is_exact: bool,
}

impl Route {
    /// The route that takes all requests.
    fn root(host: &str) -> Self {
        Self { host: host.to_owned(), path: String::new(), is_exact: false }
    }

    fn of(host: &str, rule: &HTTPIngressPath) -> Self {
        let is_exact = rule.path_type == "Exact";
        let mut path = rule.path.as_deref().unwrap_or_default();
        if !is_exact {
            path = path.trim_end_matches('/');
        }
        Self { host: host.to_owned(), path: path.to_owned(), is_exact }
    }
}

fn routes(ingress: &Ingress) -> impl Iterator<Item = Route> {
    let named = rules(ingress).filter_map(|rule| Some((host(rule)?, rule.http.as_ref()?)));
    named.flat_map(|(host, http)| http.paths.iter().map(move |path| Route::of(&host, path)))
}

fn rules(ingress: &Ingress) -> impl Iterator<Item = &IngressRule> {
    ingress.spec.iter().flat_map(|spec| &spec.rules).flatten()
}

fn has_default_backend(ingress: &Ingress) -> bool {
    let spec = ingress.spec.as_ref();
    spec.is_some_and(|spec| spec.default_backend.is_some())
}

/// The host names that an Ingress has a certificate for.
fn certified(ingress: &Ingress) -> impl Iterator<Item = &String> {
    let sections = ingress.spec.iter().flat_map(|spec| &spec.tls).flatten();
    sections.flat_map(|section| &section.hosts).flatten()
}

fn host(rule: &IngressRule) -> Option<String> {
    let host = rule.host.as_deref().filter(|host| !host.is_empty())?;
    Some(host.to_ascii_lowercase())
}

fn aliases(ingress: &Ingress) -> impl Iterator<Item = String> {
    let text = annotation(&ingress.metadata, ALIASES).unwrap_or_default();
    text.split([',', ' ', '\n']).filter(|name| !name.is_empty()).map(str::to_ascii_lowercase)
}

fn namespace(ingress: &Ingress) -> &str {
    ingress.metadata.namespace.as_deref().unwrap_or_default()
}

fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(name).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// An Ingress from `namespace host/path…`.
    fn ingress(text: &str) -> Ingress {
        let (namespace, urls) = text.split_once(' ').unwrap();
        let urls: Vec<_> = urls.split(' ').map(|url| url.split_once('/').unwrap()).collect();
        let rules = urls.iter().map(|(host, path)| {
            json!({"host": host, "http": {"paths": [{"path": format!("/{path}"), "pathType": "Prefix", "backend": {}}]}})
        });
        let tls = urls.iter().map(|(host, _)| json!({"hosts": [host]}));
        let spec = json!({"rules": rules.into_iter().collect::<Vec<_>>(), "tls": tls.into_iter().collect::<Vec<_>>()});
        crate::typed(&json!({"metadata": {"namespace": namespace}, "spec": spec})).unwrap()
    }

    fn shown(ingress: &Ingress) -> String {
        let urls = routes(ingress).map(|route| format!(" {}{}", route.host, route.path));
        format!("{}{}", namespace(ingress), urls.into_iter().collect::<String>())
    }

    fn holder(name: &str, year: u16, record: &Value) -> ObjectMeta {
        let created = format!("{year}-01-01T00:00:00Z");
        let annotations = json!({HOST_NAMES: record.to_string()});
        let meta = json!({"name": name, "creationTimestamp": created, "annotations": annotations});
        crate::typed(&meta).unwrap()
    }

    fn shared_with_blog() -> Owners {
        let record = json!({"a": {"owner": "shop", "guests": ["blog"]}});
        Owners::read(&[holder("shop", 2020, &record)])
    }

    #[test]
    fn the_older_namespace_decides_and_an_owner_must_exist() {
        let owner = |name| json!({"a": {"owner": name}});
        let cases = [
            ("a restored namespace", owner("old"), owner("new"), Some("old")),
            ("a transfer", owner("new"), json!({}), Some("new")),
            ("a copy of a deleted one", json!({}), owner("gone"), None),
            ("a damaged record", json!([1]), owner("new"), Some("new")),
        ];
        for (name, old, new, expected) in cases {
            let owners = Owners::read(&[holder("new", 2021, &new), holder("old", 2020, &old)]);
            let found = owners.all().get("a").map(|ownership| ownership.owner.as_str());
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn an_existing_share_stays_but_a_duplicate_gets_no_right() {
        let mut owners = shared_with_blog();
        let all = ["one a/ b/", "two b/docs", "three b/ c/"].map(ingress);
        owners.adopt(&all);
        let expected = json!({"a": {"owner": "shop", "guests": ["blog"]},
            "b": {"owner": "one", "guests": ["two"]}, "c": {"owner": "three"}});
        assert_eq!(json!(owners.all()), expected);
    }

    #[test]
    fn a_default_backend_is_a_share_only_if_requests_reach_it() {
        for (owner, is_guest) in [("one a/api", true), ("one a/", false)] {
            let spec = json!({"rules": [{"host": "a"}], "defaultBackend": {}});
            let other = json!({"metadata": {"namespace": "two"}, "spec": spec});
            let mut owners = Owners::default();
            owners.adopt(&[ingress(owner), crate::typed(&other).unwrap()]);
            assert_eq!(owners.allows("a", "two"), is_guest, "{owner}");
        }
    }

    #[test]
    fn the_owners_certificate_comes_first() {
        let mut stranger = json!(ingress("other b/"));
        stranger["spec"]["tls"] = json!([{"hosts": ["a", "b"]}]);
        let stranger: Ingress = crate::typed(&stranger).unwrap();
        let hosts =
            |all| json!(shared_with_blog().restrict(all))[0]["spec"]["tls"][0]["hosts"].take();
        assert_eq!(hosts(vec![stranger.clone()]), json!(["a", "b"]));
        assert_eq!(hosts(vec![stranger, ingress("shop a/")]), json!(["b"]));
    }

    #[test]
    fn only_the_owner_and_its_guests_are_served() {
        let cases: [(&str, &[&str], &[&str]); 4] = [
            ("a stranger alone", &["other a/"], &[]),
            ("its other name", &["other a/ b/"], &["other b"]),
            ("a guest", &["blog a/blog", "shop a/"], &["blog a/blog", "shop a"]),
            ("an older guest", &["blog a/ a/blog", "shop a/"], &["blog a/blog", "shop a"]),
        ];
        for (name, all, expected) in cases {
            let all = all.iter().map(|text| ingress(text)).collect();
            let served = shared_with_blog().restrict(all);
            assert_eq!(served.iter().map(shown).collect::<Vec<_>>(), expected, "{name}");
        }
    }

    #[test]
    fn a_stranger_has_neither_an_alias_nor_a_certificate_for_the_name() {
        let mut stranger = ingress("other a/ b/");
        stranger.metadata.annotations = Some([(ALIASES.into(), "A, c".into())].into());
        let served = json!(shared_with_blog().restrict(vec![stranger]));
        assert_eq!(served[0]["metadata"]["annotations"][ALIASES], "c");
        assert_eq!(served[0]["spec"]["tls"], json!([{"hosts": ["b"]}]));
    }
}
