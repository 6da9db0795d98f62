//! API discovery: `/version`, `/api`, `/apis`, the resource lists and aggregated discovery. All are derived from the
//! table of built-in kinds, the CustomResourceDefinitions and the APIServices.

use std::cmp::Reverse;

use axum::response::Response;
use http::header::VARY;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::{Value, json};
use skiff_api::schema::VERSION;
use skiff_api::{Kind, Resource, Scope, Subresource, usage};
use skiff_engine::State;
use skiff_engine::policy::extension::{ExtensionApi, REVIEW_GROUPS};

use super::access::Review;
use super::aggregation::discovery::Discovered;
use super::derived::Derived;
use super::json::set;
use super::path::{FINALIZE, GroupVersion};
use super::{Api, metrics};
use crate::http::negotiate::{self, Discovery};
use crate::http::response;

/// The verbs that stored kinds support.
const VERBS: [&str; 8] =
    ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// The `versionPriority` that Kubernetes gives the versions of CustomResourceDefinitions.
const OWN_VERSION_PRIORITY: i64 = 100;

/// The Git commit of this build; empty for development builds or if unknown.
const COMMIT: &str = env!("SKIFF_COMMIT");

/// Serves `/`: the list of top-level paths.
pub(super) fn root(state: &State) -> Response {
    let fixed = "/.well-known/openid-configuration /api /api/v1 /apis /healthz /livez /metrics /openapi/v2 \
                 /openapi/v3 /openid/v1/jwks /readyz /version";
    let mut paths: Vec<String> = fixed.split(' ').map(str::to_owned).collect();
    for Group { name, versions } in Groups::named(state).0 {
        paths.push(format!("/apis/{name}"));
        for (version, _) in versions {
            paths.push(format!("/apis/{name}/{version}"));
        }
    }
    paths.sort();
    response::ok(&json!({"paths": paths}))
}

/// Serves `/version`.
pub(super) fn version() -> Response {
    // Use the commit time as the build date, so that builds are reproducible.
    let seconds: i64 = env!("SKIFF_COMMIT_TIME").parse().unwrap_or(0);
    let version = json!({
        "major": "1",
        "minor": VERSION.trim_start_matches("1."),
        "gitVersion": format!("v{VERSION}.0+skiff.{}", env!("CARGO_PKG_VERSION")),
        "gitCommit": COMMIT,
        "gitTreeState": if COMMIT.is_empty() { "" } else { "clean" },
        "buildDate": skiff_api::Millis(seconds * 1000).rfc3339(),
        "goVersion": "none",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, go_arch()),
    });
    response::ok(&version)
}

fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Serves `/api`, in plain or aggregated form.
pub(super) fn core_versions(headers: &HeaderMap, state: &State) -> Response {
    match negotiate::discovery(headers) {
        Discovery::Plain => {
            let versions = json!({
                "kind": "APIVersions",
                "versions": ["v1"],
                "serverAddressByClientCIDRs": [],
            });
            vary(response::ok(&versions))
        }
        Discovery::V2 => aggregated("v2", &Groups::core(state), &Discovered::new()),
        Discovery::V2Beta1 => aggregated("v2beta1", &Groups::core(state), &Discovered::new()),
    }
}

/// Serves `/apis`, in plain or aggregated form.
pub(super) async fn groups(api: &Api, headers: &HeaderMap, state: &State) -> Response {
    let (groups, client) = (Groups::named(state), api.extension_client());
    let extensions = api.extensions.discovery.get(&client, state);
    match negotiate::discovery(headers) {
        Discovery::Plain => {
            let groups: Vec<Value> = groups.0.iter().map(Group::value).collect();
            let list = json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups});
            vary(response::ok(&list))
        }
        Discovery::V2 => aggregated("v2", &groups, &extensions.await),
        Discovery::V2Beta1 => aggregated("v2beta1", &groups, &extensions.await),
    }
}

/// Serves the description of one API group, such as `/apis/apps`.
pub(super) fn group(name: &str, state: &State) -> Option<Response> {
    let groups = Groups::named(state);
    let mut group = groups.0.iter().find(|group| group.name == name)?.value();
    set(&mut group, "kind", "APIGroup");
    set(&mut group, "apiVersion", "v1");
    Some(response::ok(&group))
}

/// Serves the resource list of a group version, such as `/api/v1` or `/apis/apps/v1`.
pub(super) fn resources(version: &GroupVersion, state: &State) -> Option<Response> {
    let groups = if version.group.is_empty() { Groups::core(state) } else { Groups::named(state) };
    let group = groups.0.iter().find(|group| group.name == version.group)?;
    let (_, found) = group.versions.iter().find(|(name, _)| *name == version.version)?;
    let mut resources = Vec::new();
    for of in found {
        resources.push(resource(of));
        if of.kind() == Kind::Namespace {
            resources.push(json!({"name": format!("namespaces/{FINALIZE}"), "singularName": "", "namespaced": false,
                "kind": "Namespace", "verbs": ["update"]}));
        }
        let parts = subresources(of);
        resources.extend(parts.map(|part| subresource(of, *part)));
    }
    resources.extend(computed(&version.group).map(|computed| computed.plain()));
    let list = json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": version.text(),
        "resources": resources,
    });
    Some(response::ok(&list))
}

/// The served resources, by API group.
struct Groups(Vec<Group>);

/// An API group and its resources by version, preferred version first. An extension API has none here.
struct Group {
    name: String,
    versions: Vec<(String, Vec<Resource>)>,
}

impl Groups {
    fn core(state: &State) -> Self {
        Self::of(state, |group| group.is_empty())
    }

    fn named(state: &State) -> Self {
        let mut groups = Self::of(state, |group| !group.is_empty());
        for name in REVIEW_GROUPS {
            groups.version(name, "v1");
        }
        groups.version(usage::GROUP, usage::VERSION);
        let mut extensions: Vec<_> = ExtensionApi::all(state).collect();
        extensions.sort_by_key(|api| Reverse(api.priority.0));
        for api in &extensions {
            groups.version(&api.group, &api.version).clear();
        }
        for Group { name, versions } in &mut groups.0 {
            versions.sort_by_key(|(version, _)| {
                let api =
                    extensions.iter().find(|api| api.group == *name && api.version == *version);
                Reverse((
                    api.map_or(OWN_VERSION_PRIORITY, |api| api.priority.1),
                    version_priority(version),
                ))
            });
        }
        groups
    }

    fn of(state: &State, wanted: impl Fn(&str) -> bool) -> Self {
        let mut groups = Self(Vec::new());
        for of in state.resources() {
            let group = of.group();
            if wanted(group) {
                groups.version(group, of.version()).push(of.clone());
            }
        }
        groups
    }

    /// Returns the resource list of a group version, adding the group and version if they are new.
    fn version(&mut self, group: &str, version: &str) -> &mut Vec<Resource> {
        let new = || Group { name: group.to_owned(), versions: Vec::new() };
        let versions = &mut find_or_push(&mut self.0, |known| known.name == group, new).versions;
        let new = || (version.to_owned(), Vec::new());
        &mut find_or_push(versions, |(known, _)| known == version, new).1
    }
}

#[expect(clippy::indexing_slicing, reason = "the index was just found or pushed")]
fn find_or_push<T>(list: &mut Vec<T>, is_it: impl Fn(&T) -> bool, new: impl Fn() -> T) -> &mut T {
    let index = list.iter().position(is_it).unwrap_or_else(|| {
        list.push(new());
        list.len() - 1
    });
    &mut list[index]
}

/// Sort key for Kubernetes' version priority, highest first: `v2`, `v1`, `v2beta1`, `v1alpha2`, then malformed
/// versions.
fn version_priority(version: &str) -> (u8, u32, u32) {
    let parts = || {
        let rest = version.strip_prefix('v')?;
        let end = rest.find(|letter: char| !letter.is_ascii_digit());
        let (major, rest) = rest.split_at(end.unwrap_or(rest.len()));
        let major = major.parse().ok()?;
        if rest.is_empty() {
            return Some((3, major, 0));
        }
        let mut stages = [(2, "beta"), (1, "alpha")]
            .into_iter()
            .filter_map(|(stage, word)| Some((stage, rest.strip_prefix(word)?)));
        let (stage, minor) = stages.next()?;
        Some((stage, major, minor.parse().ok()?))
    };
    parts().unwrap_or_default()
}

/// A resource that is computed on request and never stored, such as a review.
struct Computed {
    plural: String,
    singular: String,
    kind: String,
    scope: Scope,
    verbs: &'static [&'static str],
}

fn computed(group: &str) -> impl Iterator<Item = Computed> {
    let reviews =
        Review::ALL.into_iter().filter(move |review| review.group() == group).map(|review| {
            Computed {
                plural: review.plural(),
                singular: review.singular(),
                kind: review.kind().to_owned(),
                scope: review.scope(),
                verbs: &["create"],
            }
        });
    let measured = metrics::KINDS.into_iter().filter(move |_| group == usage::GROUP);
    let legacy = [
        ("bindings", "Binding", Scope::Namespaced, &["create"][..]),
        ("componentstatuses", "ComponentStatus", Scope::Cluster, &["get", "list"]),
    ];
    let legacy =
        legacy.into_iter().filter(move |_| group.is_empty()).map(|(plural, kind, scope, verbs)| {
            Computed {
                plural: plural.to_owned(),
                singular: kind.to_lowercase(),
                kind: kind.to_owned(),
                scope,
                verbs,
            }
        });
    reviews.chain(legacy).chain(measured.map(|kind| Computed {
        plural: kind.info().plural.to_owned(),
        singular: String::new(),
        kind: format!("{kind}Metrics"),
        scope: kind.info().scope,
        verbs: &["get", "list"],
    }))
}

impl Computed {
    fn with_short_names(&self, mut value: Value) -> Value {
        if self.kind == "ComponentStatus" {
            set(&mut value, "shortNames", json!(["cs"]));
        }
        value
    }

    fn plain(&self) -> Value {
        self.with_short_names(json!({
            "name": self.plural,
            "singularName": self.singular,
            "namespaced": self.scope == Scope::Namespaced,
            "kind": self.kind,
            "verbs": self.verbs,
        } ))
    }

    fn aggregated(&self, group: &str, version: &str) -> Value {
        self.with_short_names(json!({
            "resource": self.plural,
            "responseKind": {"group": group, "version": version, "kind": self.kind},
            "scope": self.scope.word(),
            "singularResource": self.singular,
            "verbs": self.verbs,
        } ))
    }
}

impl Group {
    fn value(&self) -> Value {
        let name = &self.name;
        let versions: Vec<Value> = self.versions.iter().map(
            |(version, _)| json!({"groupVersion": format!("{name}/{version}"), "version": version}),
        ).collect();
        json!({"name": name, "versions": versions, "preferredVersion": versions.first()})
    }

    fn aggregated(&self, extensions: &Discovered) -> Value {
        let versions: Vec<Value> = self
            .versions
            .iter()
            .map(|(version, kinds)| {
                let mut resources: Vec<Value> = kinds.iter().map(aggregated_resource).collect();
                resources.extend(
                    computed(&self.name).map(|computed| computed.aggregated(&self.name, version)),
                );
                let own = (!resources.is_empty()).then(|| Value::from(resources));
                match own.as_ref().or_else(|| extensions.get(&(self.name.clone(), version.clone())))
                {
                    Some(resources) => {
                        json!({"version": version, "resources": resources, "freshness": "Current"})
                    }
                    None => json!({"version": version, "freshness": "Stale"}),
                }
            })
            .collect();
        let mut metadata = json!({"creationTimestamp": null});
        if !self.name.is_empty() {
            set(&mut metadata, "name", self.name.as_str());
        }
        json!({"metadata": metadata, "versions": versions})
    }
}

fn resource(of: &Resource) -> Value {
    let info = of.kind().info();
    let mut value = json!({
        "name": info.plural,
        "singularName": of.singular(),
        "namespaced": info.scope == Scope::Namespaced,
        "kind": info.name,
        "verbs": verbs(of.kind()),
    });
    add_names(of, &mut value);
    value
}

fn add_names(of: &Resource, value: &mut Value) {
    for (field, names) in [("shortNames", of.short_names()), ("categories", of.categories())] {
        if !names.is_empty() {
            set(value, field, json!(names));
        }
    }
}

fn verbs(kind: Kind) -> Vec<&'static str> {
    if Derived::of(kind).is_some() {
        return Derived::VERBS.into();
    }
    // Namespaces have no `deletecollection`: deleting all of them is never intended.
    let left_out = (kind == Kind::Namespace).then_some("deletecollection");
    VERBS.into_iter().filter(|verb| Some(*verb) != left_out).collect()
}

/// The subresources of a kind. The node proxy has its own route, and is therefore not in the table of kinds.
fn subresources(of: &Resource) -> impl Iterator<Item = &Subresource> {
    let proxy = (of.kind() == Kind::Node).then_some(&Subresource::Proxy);
    of.subresources().iter().chain(proxy)
}

fn subresource(of: &Resource, part: Subresource) -> Value {
    let info = of.kind().info();
    let (group, version, kind) = of.body_kind(Some(part));
    let mut value = json!({
        "name": format!("{}/{}", info.plural, part.path()),
        "singularName": "",
        "namespaced": info.scope == Scope::Namespaced,
        "kind": kind,
        "verbs": subresource_verbs(of, part),
    });
    if (group, version) != (of.group(), of.version()) {
        set(&mut value, "group", group);
        set(&mut value, "version", version);
    }
    value
}

fn subresource_verbs(of: &Resource, part: Subresource) -> &'static [&'static str] {
    match part {
        Subresource::Status if Derived::of(of.kind()).is_some() => &["get"],
        Subresource::Status
        | Subresource::Approval
        | Subresource::Scale
        | Subresource::Resize
        | Subresource::EphemeralContainers => &["get", "patch", "update"],
        Subresource::Log => &["get"],
        Subresource::Eviction | Subresource::Token | Subresource::Binding => &["create"],
        Subresource::Exec | Subresource::Attach | Subresource::PortForward => &["create", "get"],
        Subresource::Proxy if of.kind() == Kind::Node => &["get"],
        Subresource::Proxy => &["create", "delete", "get", "patch", "update"],
    }
}

fn aggregated(version: &str, groups: &Groups, extensions: &Discovered) -> Response {
    let items: Vec<Value> = groups.0.iter().map(|group| group.aggregated(extensions)).collect();
    let list = json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": format!("apidiscovery.k8s.io/{version}"),
        "metadata": {},
        "items": items,
    });
    let media = if version == "v2" {
        "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
    } else {
        "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"
    };
    let body = serde_json::to_vec(&list).unwrap_or_default();
    let media = HeaderValue::from_static(media);
    vary(response::full(StatusCode::OK, media, body))
}

fn aggregated_resource(of: &Resource) -> Value {
    let info = of.kind().info();
    let mut value = json!({
        "resource": info.plural,
        "responseKind": {"group": of.group(), "version": of.version(), "kind": info.name},
        "scope": info.scope.word(),
        "singularResource": of.singular(),
        "verbs": verbs(of.kind()),
    });
    add_names(of, &mut value);
    let parts = subresources(of).map(|part| {
        let (group, version, kind) = of.body_kind(Some(*part));
        json!({
            "subresource": part.path(),
            "responseKind": {"group": group, "version": version, "kind": kind},
            "verbs": subresource_verbs(of, *part),
        })
    });
    let finalize = (of.kind() == Kind::Namespace).then(|| {
        json!({"subresource": FINALIZE, "responseKind": value.get("responseKind"), "verbs": ["update"]})
    });
    let parts: Vec<Value> = finalize.into_iter().chain(parts).collect();
    if !parts.is_empty() {
        set(&mut value, "subresources", parts);
    }
    value
}

/// Adds `Vary: Accept`, so that caches know that the response depends on that header.
fn vary(mut response: Response) -> Response {
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    response
}
