//! Extra permissions of a node that an administrator has labeled as an approved gateway: reading the TLS and basic-auth
//! Secrets that Ingresses reference, and writing Events about Ingresses.

use serde_json::Value;
use skiff_api::gateway::{APPROVED, PASSWORDS, login_secret, password_map};
use skiff_api::{Key, Kind, Object};
use skiff_engine::State;
use skiff_objects::{Ingress, Parse as _};

/// Secret type for TLS certificates.
const TLS: &str = "kubernetes.io/tls";

/// Secret type for arbitrary data.
const OPAQUE: &str = "Opaque";

/// Whether the node has the gateway approval label. Nodes cannot set that label themselves.
pub(super) fn is_approved(node: &str, state: &State) -> bool {
    let node = state.get(&Key::cluster(Kind::Node, node));
    node.is_some_and(|node| node.meta().labels.get(APPROVED) == Some("true"))
}

/// Whether an Ingress references the Secret as its TLS certificate or for its basic-auth passwords.
pub(super) fn is_served(namespace: &str, name: &str, state: &State) -> bool {
    let Some(secret) = state.get(&Key::new(Kind::Secret, namespace, name)) else {
        return false;
    };
    let secret = secret.to_value();
    let has_type = |wanted| secret.get("type").is_some_and(|of| of == wanted);
    // An Opaque Secret counts only if it has the `PASSWORDS` key, or nothing but password hashes. Otherwise an Ingress
    // could expose any Secret to gateways by referencing it.
    let has_file = secret.get("data").is_some_and(|data| data.get(PASSWORDS).is_some());
    let has_passwords = has_type(OPAQUE) && (has_file || password_map(&secret).is_some());
    let is_needed = |ingress: &Object| {
        let ingress = ingress.parse::<Ingress>();
        (has_type(TLS) && uses_certificate(&ingress, name))
            || (has_passwords && basic_auth_secret(&ingress, namespace) == Some(name))
    };
    let mut ingresses = state.list(Kind::Ingress, Some(namespace));
    ingresses.any(is_needed)
}

/// Whether the Ingress lists this Secret under `spec.tls`.
fn uses_certificate(ingress: &Ingress, certificate: &str) -> bool {
    ingress.spec().tls().iter().any(|entry| entry.secret_name() == certificate)
}

/// Name of the Ingress's basic-auth Secret.
fn basic_auth_secret<'a>(ingress: &'a Value, namespace: &str) -> Option<&'a str> {
    let annotations = ingress.pointer("/metadata/annotations")?;
    login_secret(namespace, |name| annotations.get(name)?.as_str())
}
