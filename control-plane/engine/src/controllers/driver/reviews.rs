//! Finds the controller-created pods that admission webhooks must review, just as they review pods that clients create.

use serde_json::Value;
use skiff_api::{Kind, Object};

use crate::admit::webhook::{Attempt, Operation};
use crate::{Expect, State, Write};

/// Whether a write creates a pod that the rules and selectors of a webhook or an admission policy match.
pub(crate) fn is_reviewed(state: &State, write: &Write) -> bool {
    let Some(pod) = new_pod(write) else {
        return false;
    };
    let attempt = Attempt {
        operation: Operation::Create,
        of: &Kind::Pod.into(),
        part: None,
        namespace: &pod.key().namespace,
        name: "",
        user: user(pod),
        groups: &[],
        dry_run: false,
    };
    let selects = |hook| attempt.is_selected(state, hook, &Value::Null, &pod.to_value());
    attempt.matches(state).iter().any(|found| selects(found.hook))
        || attempt.has_policies_for(state, pod)
}

/// The user name that webhooks see as the creator of this pod: the name of the corresponding Kubernetes controller,
/// because admission policies identify controllers by these names.
#[must_use]
pub fn user(pod: &Object) -> &'static str {
    let owner = pod.meta().controller();
    match owner.and_then(|owner| owner.served_kind()) {
        Some(Kind::StatefulSet) => "system:serviceaccount:kube-system:statefulset-controller",
        Some(Kind::DaemonSet) => "system:serviceaccount:kube-system:daemon-set-controller",
        Some(Kind::Job) => "system:serviceaccount:kube-system:job-controller",
        Some(Kind::ReplicationController) => {
            "system:serviceaccount:kube-system:replication-controller"
        }
        _ => "system:serviceaccount:kube-system:replicaset-controller",
    }
}

/// The pod that a write creates, if any.
#[must_use]
pub fn new_pod(write: &Write) -> Option<&Object> {
    let Write::Put { expect: Expect::Absent, object } = write else {
        return None;
    };
    (object.kind() == Kind::Pod).then_some(object)
}
