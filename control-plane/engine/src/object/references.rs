//! Finds the ConfigMaps and Secrets that a pod references. Only the spec fields defined as such references are
//! considered.

use serde_json::Value;
use skiff_api::identity::TOKEN_VOLUME;
use skiff_api::{Kind, json};
use skiff_objects::{Pod, Volume};

/// JSON pointers to all fields of a pod or template that reference a ConfigMap or a Secret, excluding
/// `imagePullSecrets` and the token volume, whose ConfigMap the cluster provides.
pub fn config_references(pod: &Value) -> Vec<(Kind, String)> {
    let each =
        |list: String| (0..json::len(pod, &list)).map(move |index| format!("{list}/{index}"));
    let mut found = Vec::new();
    for (kind, word, name) in
        [(Kind::ConfigMap, "configMap", "name"), (Kind::Secret, "secret", "secretName")]
    {
        let is_written = |volume: &String| Volume::of(json::at(pod, volume)).name() != TOKEN_VOLUME;
        for volume in each("/spec/volumes".into()).filter(is_written) {
            found.push((kind, format!("{volume}/{word}/{name}")));
            let sources = each(format!("{volume}/projected/sources"));
            found.extend(sources.map(|at| (kind, format!("{at}/{word}/name"))));
        }
        let lists = ["initContainers", "containers", "ephemeralContainers"];
        for container in lists.into_iter().flat_map(|list| each(format!("/spec/{list}"))) {
            let sources = each(format!("{container}/envFrom"));
            found.extend(sources.map(|at| (kind, format!("{at}/{word}Ref/name"))));
            let variables = each(format!("{container}/env"));
            found.extend(variables.map(|at| (kind, format!("{at}/valueFrom/{word}KeyRef/name"))));
        }
    }
    found.retain(|(_, pointer)| !json::text(pod, pointer).is_empty());
    found
}

/// Whether a pod's spec references this ConfigMap or Secret, including as an image pull secret.
#[must_use]
pub fn names_config(pod: &Pod, kind: Kind, name: &str) -> bool {
    let mut pull_secrets = pod.spec().image_pull_secrets().iter();
    config_references(pod).iter().any(|(of, at)| *of == kind && json::text(pod, at) == name)
        || (kind == Kind::Secret && pull_secrets.any(|secret| secret.name() == name))
}

/// A required ConfigMap or Secret, or a key in one, that does not exist.
pub struct MissingConfig {
    /// The ConfigMap or Secret.
    pub object: skiff_api::Key,
    /// The missing key, if the object exists.
    pub key: Option<String>,
    /// The JSON pointer of the pod's field that names what is missing.
    pub pointer: String,
}

impl std::fmt::Display for MissingConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (kind, name) = (self.object.kind.info().name, &self.object.name);
        match &self.key {
            Some(key) => write!(f, "{kind} {name} has no key {key}."),
            None => write!(f, "{kind} {name} does not exist."),
        }
    }
}

/// The references that keep a pod from starting.
pub fn missing_config(state: &crate::State, pod: &Value) -> Vec<MissingConfig> {
    let missing = |(kind, pointer): (Kind, String)| {
        let parent = pointer.rsplit_once('/')?.0.to_owned();
        let object = skiff_api::Key::new(kind, json::namespace(pod), json::text(pod, &pointer));
        if json::at(pod, &format!("{parent}/optional")) == true {
            return None;
        }
        let Some(found) = state.get(&object) else {
            return Some(MissingConfig { object, key: None, pointer });
        };
        let listed = (0..json::len(pod, &format!("{parent}/items")))
            .map(|index| format!("{parent}/items/{index}/key"));
        let content = std::cell::LazyCell::new(|| found.to_value());
        let lacks = |key: &str| {
            !key.is_empty()
                && ["/data", "/binaryData"]
                    .iter()
                    .all(|map| json::at(&content, map).get(key).is_none())
        };
        let pointer =
            listed.chain([format!("{parent}/key")]).find(|at| lacks(json::text(pod, at)))?;
        Some(MissingConfig { object, key: Some(json::text(pod, &pointer).to_owned()), pointer })
    };
    config_references(pod).into_iter().filter_map(missing).collect()
}
