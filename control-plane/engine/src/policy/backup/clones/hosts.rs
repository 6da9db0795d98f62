//! The host names of a clone. Whatever is written into it gets names that are derived from the given ones.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::gateway::host_names;
use skiff_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use skiff_api::{Key, Kind, Status, json};
use skiff_objects::{AnyObject as _, Ingress, IngressRule};

use super::CLONE_OF;
use crate::State;
use crate::policy::host_names::metadata;

/// Parts of the annotations that claim the original's host names, redirect to them, or need a certificate.
const HOST_ANNOTATIONS: [&str; 5] =
    ["acme", "cert-manager", "external-dns", "redirect", "server-alias"];

/// Namespace annotation: the first label of a clone's host names. A clone with it has its own password.
pub const HOST_LABEL: &str = "skiff.io/clone-host-label";
/// The Secret with that password.
pub const LOGIN: &str = "skiff-clone-auth";

/// Derives the host names of one clone.
#[derive(Clone, Debug)]
pub struct CloneHosts {
    /// The first label of its names.
    label: String,
    /// Whether that is more than the namespace's name, and must stay unknown.
    is_private: bool,
    has_own_password: bool,
    /// The names that the clone owns. It keeps them as they are.
    own: BTreeSet<String>,
}

impl CloneHosts {
    /// For a clone that is yet to be created.
    #[must_use]
    pub fn new(namespace: &str, label: &str) -> Self {
        Self {
            label: label.to_owned(),
            is_private: label != namespace,
            has_own_password: true,
            own: BTreeSet::new(),
        }
    }

    /// `None` unless the Namespace is a clone.
    #[must_use]
    pub fn of(namespace: &ObjectMeta) -> Option<Self> {
        namespace.labels.as_ref()?.get(CLONE_OF)?;
        let name = namespace.name.clone()?;
        let mut record = host_names::record(namespace);
        record.retain(|_, ownership| ownership.owner == name);
        let label = namespace.annotations.as_ref().and_then(|all| all.get(HOST_LABEL));
        Some(Self {
            has_own_password: label.is_some(),
            own: record.into_keys().collect(),
            ..Self::new(&name, label.unwrap_or(&name))
        })
    }

    /// The Secret that takes the place of the original's passwords, which must not travel without TLS.
    #[must_use]
    pub fn login_secret(&self) -> Option<&'static str> {
        self.has_own_password.then_some(LOGIN)
    }

    fn prefix(&self) -> String {
        format!("{}.clone.", self.label)
    }

    /// Whether a name has the form of those that [`Self::derive`] makes.
    #[must_use]
    pub fn is_derived(&self, host: &str) -> bool {
        host.trim_start_matches("*.").starts_with(&self.prefix())
    }

    /// The clone's name for `host`. It has two more labels, so that no wildcard of the original matches it.
    #[must_use]
    pub fn derive(&self, host: &str) -> String {
        if self.own.contains(host) || self.is_derived(host) {
            return host.to_owned();
        }
        let prefix = self.prefix();
        match host.strip_prefix("*.") {
            Some(domain) => format!("*.{prefix}{domain}"),
            None if host.is_empty() => format!("{prefix}localhost"),
            None => format!("{prefix}{host}"),
        }
    }

    /// Replaces the hosts of an Ingress's rules, and returns the new ones. If there are any, it also removes what
    /// depends on the former names.
    pub fn confine(&self, ingress: &mut Value) -> Vec<String> {
        let mut derived = Vec::new();
        let rules = ingress.pointer_mut("/spec/rules");
        for rule in rules.and_then(Value::as_array_mut).into_iter().flatten() {
            let given = IngressRule::of(rule).host();
            let host = self.derive(given);
            if host != given
                && let Value::Object(rule) = rule
            {
                rule.insert("host".into(), host.as_str().into());
                derived.push(host);
            }
        }
        if !derived.is_empty() {
            Self::remove_annotations(ingress);
            if let Some(Value::Object(spec)) = ingress.get_mut("spec") {
                spec.remove("tls");
                spec.remove("defaultBackend");
            }
        }
        if Ingress::of(ingress).spec().rules().iter().any(|rule| self.is_derived(rule.host())) {
            self.guard(ingress);
        }
        derived
    }

    /// Gives an Ingress with derived names the clone's password, and no certificate that would publish them.
    fn guard(&self, ingress: &mut Value) {
        let annotations = ingress.metadata().annotations().iter();
        for key in annotations.map(|(key, _)| key.to_owned()).collect::<Vec<_>>() {
            let annotations = ingress.metadata_mut().annotations_mut();
            let certifies = key.contains("acme") || key.contains("cert-manager");
            if self.has_own_password && key.ends_with("/auth-secret") {
                annotations.insert(&key, LOGIN);
            } else if self.is_private && certifies
                || self.has_own_password && key.ends_with("/auth-secret-type")
            {
                annotations.remove(&key);
            }
        }
    }

    /// Removes the annotations of an Ingress or a Service that refer to the original's host names.
    pub fn remove_annotations(object: &mut Value) {
        if let Some(Value::Object(all)) = object.pointer_mut("/metadata/annotations") {
            all.retain(|key, _| !HOST_ANNOTATIONS.iter().any(|part| key.contains(part)));
        }
    }
}

/// Confines an Ingress that is written into a clone. Returns a warning if that has changed it.
pub(crate) fn confine_ingress(
    state: &State,
    namespace: &str,
    ingress: &mut Ingress,
) -> Result<Option<String>, Status> {
    let stored = state.get(&Key::cluster(Kind::Namespace, namespace));
    let Some(hosts) = stored.and_then(|namespace| CloneHosts::of(&metadata(namespace))) else {
        return Ok(None);
    };
    if ingress.spec().rules().is_empty() {
        let why =
            format!("{namespace} is a clone, and an Ingress without rules would serve all hosts");
        return Err(Status::forbidden(Kind::Ingress, json::name(ingress), &why));
    }
    let derived = hosts.confine(ingress).join(", ");
    let warning = format!("{namespace} is a clone, so the Ingress serves {derived}, without TLS");
    Ok((!derived.is_empty()).then_some(warning))
}
