//! Pod Security admission. Rejects pods that violate their namespace's level, and invalid Pod Security labels on
//! namespaces. Pod templates only get a warning, because their pods will be rejected later.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::{Kind, Labels, Object, Status};

use crate::State;
use crate::kinds::rules;
use crate::object::field::{At, Errors};
use crate::policy::pod_security::{Detail, Level, Policy, Standard, refusal};

/// Maximum number of existing pods checked against a new level. Same limit as in Kubernetes.
const PODS_MAX: usize = 3000;

/// Non-blocking Pod Security findings for an admitted object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityFindings {
    /// Warnings returned to the client.
    pub warnings: Vec<String>,
    /// The message to log on the server if the object violates its namespace's Pod Security `audit` level.
    pub audit: Option<String>,
}

/// Validates a namespace's Pod Security labels. Passes if the stored object has exactly the same errors.
pub(super) fn validate_labels(
    kind: Kind,
    before: Option<&Value>,
    now: &At<'_, '_>,
    errors: &mut Errors,
) {
    if kind != Kind::Namespace {
        return;
    }
    let mistakes = |object: Option<&Value>| {
        let labels = object.and_then(|object| object.pointer("/metadata/labels"));
        Policy::by_labels(Policy::NONE, &Labels::from_json(labels)).1
    };
    let found = mistakes(now.value());
    if found == mistakes(before) {
        return;
    }
    let meta = now.field("metadata");
    let labels = meta.field("labels");
    for mistake in found {
        errors.invalid(&labels.key(&mistake.label), &mistake.why);
    }
}

/// Rejects a pod that violates its namespace's `enforce` level. Updates are only checked if they change an image.
///
/// # Errors
/// 403 listing all violations.
pub(super) fn admit_pod(
    state: &State,
    before: Option<&Object>,
    now: &Object,
) -> Result<(), Status> {
    if now.kind() != Kind::Pod {
        return Ok(());
    }
    let pod = now.to_value();
    if before.is_some_and(|before| has_images_of(&pod, before)) {
        return Ok(());
    }
    let key = now.key();
    match refusal(state, &key.namespace, &pod) {
        Some(why) => Err(Status::forbidden(Kind::Pod, &key.name, &why)),
        None => Ok(()),
    }
}

fn has_images_of(pod: &Value, before: &Object) -> bool {
    images(pod) == images(&before.to_value())
}

fn images(pod: &Value) -> Vec<Option<&Value>> {
    let containers = ["/spec/initContainers", "/spec/containers", "/spec/ephemeralContainers"]
        .into_iter()
        .filter_map(|list| pod.pointer(list)?.as_array());
    containers.flatten().map(|container| container.get("image")).collect()
}

/// The Pod Security warnings and audit message for an admitted create or update.
#[must_use]
pub fn security_findings(state: &State, before: Option<&Object>, now: &Object) -> SecurityFindings {
    if let (Kind::Namespace, Some(before)) = (now.kind(), before) {
        return SecurityFindings { warnings: existing_pods(state, before, now), audit: None };
    }
    let Some(pod_path) = rules(now.kind()).pod else {
        return SecurityFindings::default();
    };
    let policy = Policy::of(state, &now.key().namespace);
    let is_privileged = |standard: Standard| standard.level == Level::Privileged;
    if is_privileged(policy.warn) && is_privileged(policy.audit) {
        return SecurityFindings::default();
    }
    let value = now.to_value();
    let pod = value.pointer(pod_path).unwrap_or(&Value::Null);
    if now.kind() == Kind::Pod && before.is_some_and(|before| has_images_of(pod, before)) {
        return SecurityFindings::default();
    }
    let message = |standard: Standard| {
        let found = standard.violations(pod, Detail::Full)?;
        Some(format!("would violate PodSecurity \"{standard}\": {found}"))
    };
    SecurityFindings {
        warnings: message(policy.warn).into_iter().collect(),
        audit: message(policy.audit),
    }
}

/// Warnings that list the existing pods which violate a namespace's new, stricter `enforce` level.
fn existing_pods(state: &State, before: &Object, now: &Object) -> Vec<String> {
    let defaults = Policy::defaults(state);
    let enforced =
        |namespace: &Object| Policy::by_labels(defaults, &namespace.meta().labels).0.enforce;
    let (old, new) = (enforced(before), enforced(now));
    if new == old || (new.has_version_of(old) && new.level <= old.level) {
        return Vec::new();
    }
    let name = &now.key().name;
    // Maps each set of violations to the first pod that has it and the number of such pods.
    let mut found: BTreeMap<String, (&str, usize)> = BTreeMap::new();
    for pod in state.list(Kind::Pod, Some(name)).take(PODS_MAX) {
        if let Some(violations) = new.violations(&pod.to_value(), Detail::Short) {
            found.entry(violations).or_insert((&pod.key().name, 0)).1 += 1;
        }
    }
    let mut warnings = Vec::new();
    let total = state.list(Kind::Pod, Some(name)).count();
    if total > PODS_MAX {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {PODS_MAX} of {total} \
             existing pods"
        ));
    }
    if !found.is_empty() {
        warnings.push(format!(
            "existing pods in namespace {name:?} violate the new PodSecurity enforce level \"{new}\""
        ));
    }
    let mut pods: Vec<String> = found
        .into_iter()
        .map(|(violations, (first, count))| match count {
            1 => format!("{first}: {violations}"),
            2 => format!("{first} (and 1 other pod): {violations}"),
            _ => format!("{first} (and {} other pods): {violations}", count - 1),
        })
        .collect();
    pods.sort();
    warnings.extend(pods);
    warnings
}
