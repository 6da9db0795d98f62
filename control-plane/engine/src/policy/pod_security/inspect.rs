//! Helpers for the checks: find the containers with a forbidden setting, and format them for messages.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_objects::{Container, PodSpec, SecurityContext};

/// A pod or pod template, with the version of the Pod Security Standards to check it against.
pub(super) struct Pod<'a> {
    pub(super) annotations: &'a Value,
    pub(super) spec: &'a PodSpec,
    /// Init, regular and ephemeral containers.
    pub(super) containers: Vec<&'a Container>,
    /// The Kubernetes minor version whose checks apply.
    pub(super) minor: u16,
}

/// The forbidden settings that a check found, and where.
#[derive(Default)]
pub(super) struct Found<'a> {
    /// Whether the pod-level security context has a forbidden setting.
    by_pod: bool,
    /// The names of the containers with a forbidden setting.
    by: Vec<&'a str>,
    /// The forbidden values.
    pub(super) what: BTreeSet<String>,
}

impl<'a> Pod<'a> {
    pub(super) fn new(pod: &'a skiff_objects::Pod, minor: u16) -> Self {
        let spec = pod.spec();
        let containers = spec.all_containers().collect();
        Self { annotations: pod.metadata().annotations(), spec, containers, minor }
    }

    /// Collects the forbidden values that `bad` returns for each container.
    pub(super) fn containers(&self, bad: impl Fn(&'a Container) -> Vec<String>) -> Found<'a> {
        let mut found = Found::default();
        for container in &self.containers {
            let settings = bad(container);
            if !settings.is_empty() {
                found.by.push(container.name());
                found.what.extend(settings);
            }
        }
        found
    }

    /// Collects the forbidden values that `bad` returns for the pod's and each container's security context.
    pub(super) fn contexts(&self, bad: impl Fn(&'a SecurityContext) -> Vec<String>) -> Found<'a> {
        let of_pod = bad(self.spec.security_context());
        let mut found = self.containers(|container| bad(container.security_context()));
        found.by_pod = !of_pod.is_empty();
        found.what.extend(of_pod);
        found
    }
}

impl Found<'_> {
    pub(super) fn is_empty(&self) -> bool {
        !self.by_pod && self.by.is_empty()
    }

    /// "uses" or "use", to agree with the number of containers.
    pub(super) fn use_(&self) -> &'static str {
        if self.by.len() == 1 { "uses" } else { "use" }
    }

    /// Formats the offenders: `pod and containers "a", "b"`.
    pub(super) fn by(&self) -> String {
        let pod = self.by_pod.then(|| "pod".to_owned());
        let containers = (!self.by.is_empty()).then(|| named("container", &self.by));
        let all: Vec<String> = pod.into_iter().chain(containers).collect();
        all.join(" and ")
    }

    /// Formats the forbidden values: `"a", "b"`.
    pub(super) fn quoted(&self) -> String {
        quote(&self.what)
    }
}

/// Formats a noun with names: `container "a"`, `containers "a", "b"`.
pub(super) fn named(what: &str, names: &[&str]) -> String {
    format!("{} {}", plural(what, names.len()), quote(names))
}

/// Appends `s` to the word unless `count` is 1.
pub(super) fn plural(word: &str, count: usize) -> String {
    format!("{word}{}", if count == 1 { "" } else { "s" })
}

pub(super) fn quote(words: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let quoted: Vec<String> =
        words.into_iter().map(|word| format!("\"{}\"", word.as_ref())).collect();
    quoted.join(", ")
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The strings in a JSON array.
pub(super) fn strings(list: &Value) -> impl Iterator<Item = &str> {
    items(list).filter_map(Value::as_str)
}

/// The forbidden values that a check found: `value` if it is a string outside `allowed`, otherwise none.
pub(super) fn other_than(value: &Value, allowed: &[&str]) -> Vec<String> {
    value.as_str().filter(|word| !allowed.contains(word)).map(str::to_owned).into_iter().collect()
}
