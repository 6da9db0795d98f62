//! The ephemeral volume controller: creates the claim `POD-VOLUME`, owned by the pod, for each generic ephemeral
//! volume. Its keys are pods.

use serde_json::json;
use skiff_api::volume::claim_name;
use skiff_api::{Key, Kind, Object, Phase, Status};
use skiff_objects::{AnyObject as _, Parse as _, PersistentVolumeClaim, Pod, may_contain};

use crate::admit::ownership::Writer;
use crate::admit::{self, Request};
use crate::controllers::{Controller, Reconciliation, controllers_of, keys_of, warning};
use crate::state::stamp::Stamp;
use crate::{Stamper, State, Write};

const SOURCE: &str = "ephemeral-volume-controller";

pub(crate) const CONTROLLER: Controller = Controller {
    name: "ephemeral_volume",
    wakes: |_, change| match (change.key().kind, &change.was, &change.now) {
        (Kind::Pod, None, Some(pod)) if needs_claims(pod) => vec![pod.key().clone()],
        (Kind::PersistentVolumeClaim, _, None) => controllers_of(change, Kind::Pod).collect(),
        _ => Vec::new(),
    },
    resync: |state| keys_of(state.list(Kind::Pod, None).filter(|pod| needs_claims(pod))),
    reconcile,
};

fn needs_claims(pod: &Object) -> bool {
    pod.meta().deletion.is_none()
        && pod.pod().is_some_and(|pod| pod.phase == Phase::Pending)
        && may_contain(pod, "volumeClaimTemplate")
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(pod) = state.get(key).filter(|pod| needs_claims(pod)) else {
        return result;
    };
    let value = pod.parse::<Pod>();
    for volume in value.spec().volumes() {
        let template = volume.ephemeral().volume_claim_template();
        let Some(name) = claim_name(&value, volume).filter(|_| template.is_object()) else {
            continue;
        };
        let existing = state.get(&Key::new(Kind::PersistentVolumeClaim, &key.namespace, &name));
        let owner = existing.and_then(|claim| claim.meta().controller());
        let message = match existing {
            Some(_) if owner.is_some_and(|owner| owner.uid == pod.meta().uid) => continue,
            Some(_) => format!("claim {name} already exists and is not owned by this pod"),
            None => match claim(state, pod, &name, template, stamper) {
                Ok(claim) => {
                    result.writes.push(Write::create(claim));
                    continue;
                }
                Err(refusal) => refusal.message,
            },
        };
        let note = warning(pod, SOURCE, "FailedBinding", &message);
        result.note_once(state, &note, stamper);
    }
    result
}

fn claim(
    state: &State,
    pod: &Object,
    name: &str,
    template: &PersistentVolumeClaim,
    stamper: &mut Stamper,
) -> Result<Object, Status> {
    // Omit blockOwnerDeletion: the claim's deletion waits for the pod, so the pod's deletion must not wait for the
    // claim.
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": pod.key().name,
        "uid": pod.meta().uid.as_str(), "controller": true});
    let mut claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "ownerReferences": [owner]}, "spec": template.spec()});
    for field in ["labels", "annotations"] {
        if let Some(given) = template.metadata().get(field) {
            claim.metadata_mut()[field] = given.clone();
        }
    }
    let request = Request {
        state,
        stamp: Stamp::draw(stamper),
        user: SOURCE,
        writer: Writer::Skiff,
        custom: None,
    };
    let namespace = &pod.key().namespace;
    admit::create_from(
        Some(&claim),
        Kind::PersistentVolumeClaim,
        namespace,
        claim.clone(),
        &request,
    )
}
