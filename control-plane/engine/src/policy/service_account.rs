//! ServiceAccounts: their user names, the CA bundle for pods, and the settings that a new pod inherits. Pull secrets
//! and a disabled token automount are copied into the pod's spec, because a node can only read what its pods' specs
//! reference.

use serde_json::{Value, json};
use skiff_api::identity::ROOT_CA;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{ConfigMap, Parse as _, Pod, ServiceAccount, may_contain};

use crate::object::edit::{entry, fill};
use crate::{Draft, Stamper, State, Write};

/// The ServiceAccount of pods that do not specify one. A controller creates it in every namespace, so it can be assumed
/// to exist.
pub(crate) const DEFAULT: &str = "default";

const AUTOMOUNT: &str = "automountServiceAccountToken";
/// The ConfigMap in `kube-system` from which the cluster's CA bundle is copied to each namespace. Only administrators
/// can change it.
pub(crate) const TRUST: &str = "skiff-trust";

/// The write that publishes this PEM bundle as the CAs that pods trust; `None` if it is unchanged.
pub fn publish_trust(state: &State, bundle: &str, stamper: &mut Stamper) -> Option<Write> {
    keep_bundle(state, "kube-system", TRUST, bundle, stamper)
}

/// The write that copies the published CA bundle into a namespace; `None` if there is nothing to change.
pub(crate) fn copy_trust(state: &State, namespace: &str, stamper: &mut Stamper) -> Option<Write> {
    let source = state.get(&Key::new(Kind::ConfigMap, "kube-system", TRUST))?.parse::<ConfigMap>();
    let bundle = source.data().text("ca.crt");
    keep_bundle(state, namespace, ROOT_CA, bundle, stamper)
}

fn keep_bundle(
    state: &State,
    namespace: &str,
    name: &str,
    bundle: &str,
    stamper: &mut Stamper,
) -> Option<Write> {
    let draft = match state.get(&Key::new(Kind::ConfigMap, namespace, name)) {
        Some(old) => Draft::of(old),
        None => Draft::new(Kind::ConfigMap, namespace, name, stamper),
    };
    if draft.get::<ConfigMap>().data().text("ca.crt") == bundle {
        return None;
    }
    draft.with("data", json!({"ca.crt": bundle})).write()
}

/// Why a pod or template is rejected: its ServiceAccount does not exist.
pub(crate) fn refusal(state: &State, namespace: &str, pod: &Pod) -> Option<String> {
    let name = name(pod);
    (name != DEFAULT && find(state, namespace, name).is_none()).then(|| {
        format!(
            "error looking up service account {namespace}/{name}: serviceaccount {name:?} not found"
        )
    })
}

/// Copies the ServiceAccount's settings into a new pod, unless the pod sets its own, and adds the token volume.
pub(crate) fn complete(state: &State, namespace: &str, pod: &mut Pod) {
    let account = find(state, namespace, name(pod));
    // Few accounts have these fields, and a substring search is cheaper than parsing.
    let account = account
        .filter(|object| may_contain(object, AUTOMOUNT) || may_contain(object, "imagePullSecrets"))
        .map(Object::parse::<ServiceAccount>)
        .unwrap_or_default();
    if account.get(AUTOMOUNT) == Some(&Value::Bool(false)) {
        fill(entry(pod, "spec"), AUTOMOUNT, false);
    }
    let secrets = account.image_pull_secrets();
    if !secrets.is_empty()
        && pod.spec().image_pull_secrets().is_empty()
        && let Some(Value::Object(spec)) = pod.get_mut("spec")
    {
        spec.insert("imagePullSecrets".into(), secrets.into());
    }
    super::token_volume::add(pod);
}

/// The name of the ServiceAccount that a pod runs as.
#[must_use]
pub fn name(pod: &Pod) -> &str {
    let name = pod.spec().service_account_name_opt();
    name.filter(|name| !name.is_empty()).unwrap_or(DEFAULT)
}

fn find<'a>(state: &'a State, namespace: &str, name: &str) -> Option<&'a Object> {
    state.get(&Key::new(Kind::ServiceAccount, namespace, name))
}
