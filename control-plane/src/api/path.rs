//! Parses request paths into routes: kind, namespace, name and subresource. Does no I/O. The caller supplies the known
//! kinds, so a new kind needs no change here.

use std::borrow::Cow;

use skiff_api::{Key, Kind, Resource, Scope, Subresource, usage};

use super::access::Review;
use super::legacy::Legacy;
use super::metrics;
use super::prometheus::{self, NodePath};
use crate::http::query::percent_decode;

/// The subresource that replaces a namespace's finalizers. [`Subresource`] is a stable enum, and cannot gain it.
pub(super) const FINALIZE: &str = "finalize";

/// The endpoint that a request path refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// `/`: the list of top-level paths.
    Root,
    /// `/livez`, `/readyz`, `/healthz`.
    Health,
    /// `/version`.
    Version,
    /// `/api`: the versions of the core group.
    CoreVersions,
    /// `/apis`: the list of API groups.
    Groups,
    /// One API group, such as `/apis/apps`.
    Group(String),
    /// `/api/v1`, `/apis/apps/v1`: the resources of a group version.
    Resources(GroupVersion),
    /// `/openapi/v2`: the OpenAPI v2 document.
    OpenApiV2,
    /// `/openapi/v3`: the index of OpenAPI v3 documents.
    OpenApiV3,
    /// One OpenAPI v3 document, such as `/openapi/v3/apis/apps/v1`.
    OpenApiV3Of(GroupVersion),
    /// `/.well-known/openid-configuration`: describes the issuer of ServiceAccount tokens.
    Issuer,
    /// `/openid/v1/jwks`: the keys that verify those tokens.
    IssuerKeys,
    /// An access or token review, with the path's namespace (empty if it has none).
    Review(Review, String),
    /// `bindings` or `componentstatuses`.
    Legacy(Legacy),
    /// `/metrics`: Prometheus metrics.
    Metrics,
    /// `/metrics/state`: the state of objects as Prometheus metrics.
    ObjectMetrics,
    /// `/api/v1/nodes/NAME/proxy/PATH`: the metrics of a node.
    NodeProxy(String, NodePath),
    /// Resource usage of pods or nodes, in `metrics.k8s.io`.
    Usage(ResourcePath),
    /// Stored objects of one kind.
    Objects(ResourcePath),
}

/// An API group and version from a path. The core group is the empty string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupVersion {
    pub(crate) group: String,
    pub(crate) version: String,
}

/// The collection, object or subresource that a path refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResourcePath {
    /// The resource, in the API version of the path.
    pub(crate) of: Resource,
    /// `None` for cluster-scoped kinds and for requests across all namespaces.
    pub(crate) namespace: Option<String>,
    /// `None` for a collection.
    pub(crate) name: Option<String>,
    pub(crate) subresource: Option<Subresource>,
    /// Whether the path names the subresource [`FINALIZE`].
    pub(crate) finalizes: bool,
    /// Whether the path has the deprecated form of a watch, such as `/api/v1/watch/pods`.
    pub(crate) is_watch: bool,
}

/// Finds a kind by group, version and plural.
pub(crate) type Find<'a> = &'a dyn Fn(&str, &str, &str) -> Option<Resource>;

impl ResourcePath {
    pub(crate) const fn kind(&self) -> Kind {
        self.of.kind()
    }

    /// The name of the subresource; empty if the path has none.
    pub(crate) fn subresource_name(&self) -> &'static str {
        if self.finalizes { FINALIZE } else { self.subresource.map_or("", Subresource::path) }
    }

    /// The object's key, unless the path names a collection.
    pub(crate) fn key(&self) -> Option<Key> {
        let name = self.name.as_deref()?;
        let namespace = self.namespace.as_deref().unwrap_or("");
        Some(Key::new(self.kind(), namespace, name))
    }
}

impl Route {
    /// Parses a path; `None` if it matches no route.
    pub(crate) fn parse(path: &str, find: Find<'_>) -> Option<Self> {
        let path = path.strip_prefix('/')?;
        let path = path.strip_suffix('/').unwrap_or(path);
        let parts: Option<Vec<Cow<'_, str>>> = path.split('/').map(percent_decode).collect();
        let parts = parts?;
        let parts: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
        match parts.as_slice() {
            [""] => Some(Self::Root),
            ["livez" | "readyz" | "healthz"] => Some(Self::Health),
            ["version"] => Some(Self::Version),
            [".well-known", "openid-configuration"] => Some(Self::Issuer),
            ["openid", "v1", "jwks"] => Some(Self::IssuerKeys),
            ["metrics"] => Some(Self::Metrics),
            ["metrics", "state"] => Some(Self::ObjectMetrics),
            ["api", "v1", "nodes", node, "proxy", rest @ ..] => {
                let name = prometheus::node_name(node).to_owned();
                Some(Self::NodeProxy(name, NodePath::parse(rest)))
            }
            ["api", "v1", "namespaces", name, FINALIZE] => Some(Self::Objects(ResourcePath {
                finalizes: true,
                ..ResourcePath::of(Kind::Namespace.into(), None, &[name])?
            })),
            ["api", "v1", "namespaces", namespace, "bindings"] => {
                Some(Self::Legacy(Legacy::Bindings((*namespace).into())))
            }
            ["api", "v1", "componentstatuses", name @ ..] if name.len() < 2 => {
                Some(Self::Legacy(Legacy::Components(name.first().map(|&name| name.into()))))
            }
            ["api"] => Some(Self::CoreVersions),
            ["apis"] => Some(Self::Groups),
            ["apis", group] => Some(Self::Group((*group).to_owned())),
            ["openapi", "v2"] => Some(Self::OpenApiV2),
            ["openapi", "v3"] => Some(Self::OpenApiV3),
            ["openapi", "v3", "api", version] => {
                Some(Self::OpenApiV3Of(GroupVersion::new("", version)))
            }
            ["openapi", "v3", "apis", group, version] => {
                Some(Self::OpenApiV3Of(GroupVersion::new(group, version)))
            }
            ["api", version, rest @ ..] => Self::resource("", version, rest, find),
            ["apis", usage::GROUP, usage::VERSION, rest @ ..] if !rest.is_empty() => {
                Self::usage(rest)
            }
            ["apis", group, version, rest @ ..] => {
                let (plural, namespace) = match rest {
                    [plural] => (*plural, ""),
                    ["namespaces", namespace, plural] => (*plural, *namespace),
                    _ => ("", ""),
                };
                match Review::by_path(group, version, plural) {
                    Some(of) if namespace.is_empty() == (of.scope() == Scope::Cluster) => {
                        Some(Self::Review(of, namespace.to_owned()))
                    }
                    Some(_) | None => Self::resource(group, version, rest, find),
                }
            }
            _ => None,
        }
    }

    /// Parses a `metrics.k8s.io` path, which has the same form as a path to pods or nodes in the core group.
    fn usage(rest: &[&str]) -> Option<Self> {
        let Self::Objects(target) = Self::resource("", "v1", rest, &Resource::by_path)? else {
            return None;
        };
        let is_measured = metrics::KINDS.contains(&target.kind()) && target.subresource.is_none();
        (is_measured && !target.is_watch).then_some(Self::Usage(target))
    }

    fn resource(group: &str, version: &str, rest: &[&str], find: Find<'_>) -> Option<Self> {
        match rest {
            [] => Some(Self::Resources(GroupVersion::new(group, version))),
            ["watch", rest @ ..]
                if rest.first() != Some(&"watch") && find(group, version, "watch").is_none() =>
            {
                let Self::Objects(mut target) = Self::resource(group, version, rest, find)? else {
                    return None;
                };
                target.is_watch = true;
                target.subresource.is_none().then_some(Self::Objects(target))
            }
            // `namespaces/shop/status` is a subresource of the Namespace, not a kind named `status` inside it.
            ["namespaces", namespace, plural, rest @ ..]
                if !(rest.is_empty() && subresource(&Kind::Namespace.into(), plural).is_some()) =>
            {
                let of = find(group, version, plural)?;
                let is_inside = of.kind().info().scope == Scope::Namespaced;
                if !is_inside || namespace.is_empty() {
                    return None;
                }
                ResourcePath::of(of, Some(namespace), rest).map(Self::Objects)
            }
            [plural, rest @ ..] => {
                let of = find(group, version, plural)?;
                if !(of.kind().info().scope == Scope::Cluster || rest.is_empty()) {
                    return None;
                }
                ResourcePath::of(of, None, rest).map(Self::Objects)
            }
        }
    }
}

impl GroupVersion {
    fn new(group: &str, version: &str) -> Self {
        Self { group: group.to_owned(), version: version.to_owned() }
    }

    /// Formats as an `apiVersion`, such as `v1` or `apps/v1`.
    pub(crate) fn text(&self) -> String {
        if self.group.is_empty() {
            self.version.clone()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }
}

impl ResourcePath {
    fn of(of: Resource, namespace: Option<&str>, rest: &[&str]) -> Option<Self> {
        let (name, subresource) = match rest {
            [] => (None, None),
            [name] => (Some(*name), None),
            [name, part] | [name, part @ "proxy", ..] => {
                (Some(*name), Some(subresource(&of, part)?))
            }
            _ => return None,
        };
        (name != Some("")).then(|| Self {
            of,
            namespace: namespace.map(str::to_owned),
            name: name.map(str::to_owned),
            finalizes: false,
            subresource,
            is_watch: false,
        })
    }
}

pub(super) fn subresource(of: &Resource, part: &str) -> Option<Subresource> {
    let parts = of.subresources();
    parts.iter().copied().find(|sub| sub.path() == part)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats a route as `Kind namespace name subresource`, with `-` for absent parts.
    fn spell(route: Option<Route>) -> String {
        match route {
            Some(Route::Objects(target)) => format!(
                "{} {} {} {}",
                target.kind(),
                target.namespace.as_deref().unwrap_or("-"),
                target.name.as_deref().unwrap_or("-"),
                target.subresource.map_or("-", Subresource::path),
            ),
            Some(Route::Resources(version)) => format!("resources of {}", version.text()),
            Some(other) => format!("{other:?}"),
            None => "nowhere".to_owned(),
        }
    }

    #[test]
    fn paths_are_parsed() {
        let cases = [
            ("/api/v1/pods", "Pod - - -"),
            ("/api/v1/namespaces/shop/pods", "Pod shop - -"),
            ("/api/v1/namespaces/shop/pods/front-1", "Pod shop front-1 -"),
            ("/api/v1/namespaces/shop/pods/front-1/log", "Pod shop front-1 log"),
            ("/api/v1/namespaces/shop/pods/a%2Db/", "Pod shop a-b -"),
            ("/api/v1/namespaces", "Namespace - - -"),
            ("/api/v1/namespaces/shop", "Namespace - shop -"),
            ("/api/v1/namespaces/shop/status", "Namespace - shop status"),
            ("/api/v1/nodes/n1/status", "Node - n1 status"),
            ("/apis/apps/v1/namespaces/d/deployments/w/scale", "Deployment d w scale"),
            ("/apis/apps/v1", "resources of apps/v1"),
            ("/api/v1", "resources of v1"),
            ("/apis/apps", "Group(\"apps\")"),
            ("/apis/authentication.k8s.io/v1/selfsubjectreviews", r#"Review(Subject, "")"#),
            ("/apis/authentication.k8s.io/v1beta1/tokenreviews", "nowhere"),
            ("/api", "CoreVersions"),
            ("/readyz", "Health"),
            ("/api/v1/pods/front", "nowhere"),
            ("/api/v1/namespaces/shop/nodes", "nowhere"),
            ("/api/v1/namespaces/shop/widgets", "nowhere"),
            ("/api/v1/namespaces/shop/configmaps/a/status", "nowhere"),
            ("/api/v1/namespaces//pods", "nowhere"),
            ("/api/v1/namespaces/shop/pods/a/log/b", "nowhere"),
            ("/apis/apps/v1/pods", "nowhere"),
            ("/api/v1/namespaces/%ff/pods", "nowhere"),
            ("/", "Root"),
            ("", "nowhere"),
        ];
        for (path, expected) in cases {
            let find = |group: &str, version: &str, plural: &str| {
                Kind::by_path(group, version, plural).map(Resource::from)
            };
            assert_eq!(spell(Route::parse(path, &find)), expected, "{path}");
        }
    }

    #[test]
    fn node_proxy_paths_are_parsed() {
        for (rest, expected) in [
            ("n1/proxy/metrics", NodePath::Metrics),
            ("n1:10250/proxy/stats/summary", NodePath::Summary),
            ("https:n1:/proxy/metrics/cadvisor", NodePath::Cadvisor),
            ("n1/proxy/metrics/../exec", NodePath::Unsupported),
            ("n1/proxy", NodePath::Unsupported),
        ] {
            let route = Route::parse(&format!("/api/v1/nodes/{rest}"), &Resource::by_path);
            assert_eq!(route, Some(Route::NodeProxy("n1".into(), expected)), "{rest}");
        }
    }
}
