//! Extension APIs: the group versions that APIServices assign to other servers, and what those servers need to
//! authenticate Skiff. A group that Skiff serves itself is never assigned.

use serde_json::json;
use skiff_api::webhook::ClientConfig;
use skiff_api::{Key, Kind, Object, Resource, usage};
use skiff_objects::{APIService, AnyObject as _, ConfigMap, Parse as _};

use crate::{Draft, Stamper, State, Write};

/// The ConfigMap in `kube-system` from which extension API servers learn whom to trust.
pub const AUTHENTICATION: &str = "extension-apiserver-authentication";
/// The common name of the client certificate that Skiff presents to extension API servers.
pub const FRONT_PROXY: &str = "front-proxy-client";
/// Built-in API groups that have no stored kinds and serve only reviews.
pub const REVIEW_GROUPS: [&str; 2] = ["authentication.k8s.io", "authorization.k8s.io"];

/// The condition that says whether an APIService's requests are served.
pub const AVAILABLE: &str = "Available";
/// A condition of Skiff's own: the API had namespaced, deletable resources when it was last available.
pub(crate) const STORES_OBJECTS: &str = "StoresNamespacedObjects";

/// Whether Skiff serves an API group itself.
#[must_use]
pub fn is_built_in(group: &str) -> bool {
    Resource::built_in().any(|of| of.group() == group)
        || REVIEW_GROUPS.contains(&group)
        || group == usage::GROUP
}

/// An APIService whose requests are forwarded.
#[derive(Clone, Debug)]
pub struct ExtensionApi {
    /// The APIService.
    pub object: Object,
    /// The API group.
    pub group: String,
    /// The API version.
    pub version: String,
    /// `groupPriorityMinimum` and `versionPriority`. Higher comes first.
    pub priority: (i64, i64),
    /// The Service of the extension API server.
    pub service: Key,
    /// The Service's port.
    pub port: u16,
    /// The CAs of the server's certificate in PEM; `None` for `insecureSkipTLSVerify`.
    pub ca_bundle: Option<std::sync::Arc<[u8]>>,
    /// Why the API is not available, according to the leader's latest check.
    pub failure: Option<String>,
    /// Whether the deletion of a namespace must wait for this API.
    pub stores_objects: bool,
}

impl ExtensionApi {
    /// Parses an APIService; `None` if Skiff serves its requests itself.
    #[must_use]
    pub fn read(object: &Object) -> Option<Self> {
        let value = object.parse::<APIService>();
        let spec = value.spec();
        let group = spec.group();
        let client = ClientConfig::read(spec);
        Some(Self {
            object: object.clone(),
            service: client.service.filter(|_| !is_built_in(group))?,
            port: spec.service().port().try_into().ok()?,
            group: group.to_owned(),
            version: spec.version().to_owned(),
            priority: (spec.group_priority_minimum(), spec.version_priority()),
            ca_bundle: (!spec.insecure_skip_tls_verify()).then_some(client.ca_bundle),
            failure: match value.condition(AVAILABLE) {
                Some(available) if available.status() == "True" => None,
                Some(available) => Some(available.message().to_owned()),
                None => Some("it has not been checked yet".to_owned()),
            },
            stores_objects: value.condition(STORES_OBJECTS).is_some(),
        })
    }

    /// All extension APIs.
    pub fn all(state: &State) -> impl Iterator<Item = Self> {
        state.list(Kind::APIService, None).filter_map(Self::read)
    }

    /// The extension API of a group version.
    #[must_use]
    pub fn find(state: &State, group: &str, version: &str) -> Option<Self> {
        let key = Key::cluster(Kind::APIService, &format!("{version}.{group}"));
        Self::read(state.get(&key)?).filter(|api| api.version == version)
    }

    /// The extension API that serves a URL path. `state` is not called for the paths of built-in groups.
    pub fn serving(path: &str, state: impl FnOnce() -> State) -> Option<Self> {
        let mut parts = path.strip_prefix("/apis/")?.split('/');
        let group = parts.next().filter(|group| !is_built_in(group))?;
        Self::find(&state(), group, parts.next()?)
    }

    /// The path of the API's list of resources, with which all its other paths begin.
    #[must_use]
    pub fn path(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }

    /// Checks that the API is available.
    ///
    /// # Errors
    /// A message that names the APIService and the cause.
    pub fn check(&self) -> Result<(), String> {
        self.failure.as_ref().map_or(Ok(()), |why| Err(self.unavailable(why)))
    }

    /// The message for a request that cannot reach the API.
    #[must_use]
    pub fn unavailable(&self, why: &str) -> String {
        format!("APIService {} is not available: {why}", self.object.key().name)
    }
}

/// The CAs that extension API servers trust, in PEM.
#[derive(Clone, Debug)]
pub struct Trust {
    /// The CAs of users' certificates.
    pub clients: String,
    /// The CAs of the front-proxy certificate.
    pub front_proxy: String,
    /// Whether published front-proxy CAs stay trusted, because other servers may still use them during a CA rotation.
    pub keeps_published: bool,
}

impl Trust {
    /// The write that updates the ConfigMap [`AUTHENTICATION`]; `None` if it is up to date.
    pub fn publish(&self, state: &State, stamper: &mut Stamper) -> Option<Write> {
        let draft = match state.get(&Key::new(Kind::ConfigMap, "kube-system", AUTHENTICATION)) {
            Some(old) => Draft::of(old),
            None => Draft::new(Kind::ConfigMap, "kube-system", AUTHENTICATION, stamper),
        };
        let published = draft.get::<ConfigMap>().data().text("requestheader-client-ca-file");
        let is_kept = self.keeps_published && published.contains(&self.front_proxy);
        let list = |name: &str| json!([name]).to_string();
        let data = json!({
            "client-ca-file": self.clients,
            "requestheader-client-ca-file": if is_kept { published } else { &self.front_proxy },
            "requestheader-allowed-names": list(FRONT_PROXY),
            "requestheader-username-headers": list("X-Remote-User"),
            "requestheader-uid-headers": list("X-Remote-Uid"),
            "requestheader-group-headers": list("X-Remote-Group"),
            "requestheader-extra-headers-prefix": list("X-Remote-Extra-"),
        });
        if draft.get::<ConfigMap>().data().0 == data {
            return None;
        }
        draft.with("data", data).write()
    }
}
