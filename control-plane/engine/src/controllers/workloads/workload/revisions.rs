//! The template history of a StatefulSet or DaemonSet, stored as ControllerRevisions. `kubectl rollout undo` sends a
//! revision's `data` as a strategic merge patch.

use serde_json::json;
use skiff_api::json::name;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{ControllerRevision, Parse as _, Pod};

use super::{Workload, template};
use crate::object::edit::map;
use crate::{Draft, Write, kinds};

/// The pod label that identifies the pod's revision.
pub(crate) const LABEL: &str = "controller-revision-hash";
const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";

/// One revision of a workload's pod template.
#[derive(Clone)]
pub(crate) struct TemplateRevision {
    /// The value of the `controller-revision-hash` label on this revision's pods: the revision's name for a
    /// StatefulSet, and its hash for a DaemonSet.
    pub(crate) label: String,
    pub(crate) template: Pod,
    number: i64,
    object: Object,
}

impl TemplateRevision {
    fn read(of: Kind, object: &Object) -> Self {
        let value = object.parse::<ControllerRevision>();
        let mut template = skiff_objects::Workload::of(value.data()).spec().template().0.clone();
        map(&mut template).remove("$patch");
        let label = object.meta().labels.get(LABEL);
        let hash = if of == Kind::DaemonSet { label } else { None };
        Self {
            label: hash.unwrap_or(name(&value)).to_owned(),
            template: Pod(template),
            number: value.revision(),
            object: object.clone(),
        }
    }

    /// Whether the pod was created from this revision.
    pub(crate) fn has(&self, pod: &Object) -> bool {
        pod.meta().labels.get(LABEL) == Some(&self.label)
    }
}

/// Records the workload's template as its latest revision, and deletes unused revisions beyond `revisionHistoryLimit`.
/// Returns the latest revision and the one that `status.currentRevision` names.
pub(crate) fn sync(
    set: &mut Workload<'_>,
    pods: &[&Object],
) -> (TemplateRevision, Option<TemplateRevision>) {
    let kind = set.owner.kind();
    let owned = crate::controllers::dependents(set.state, set.owner, Kind::ControllerRevision);
    let mut old: Vec<TemplateRevision> =
        owned.map(|object| TemplateRevision::read(kind, object)).collect();
    old.sort_by_key(|revision| revision.number);
    let known =
        old.iter().rposition(|revision| template::same(&revision.template, set.spec.template()));
    let known = known.map(|index| old.remove(index));
    let next = old.last().map_or(0, |last| last.number).saturating_add(1);
    let draft = match known {
        Some(known) => Draft::of(&known.object).with("revision", next.max(known.number).into()),
        None => new_revision(set).with("revision", next.into()),
    };
    let mut latest = TemplateRevision::read(kind, &draft.clone().object());
    latest.template = set.spec.template().clone();
    let current = old.iter().position(|revision| {
        set.draft.get::<skiff_objects::Workload>().status().current_revision() == revision.label
    });
    // Validate the revision's pod template before using it: a client may have written the ControllerRevision, and
    // admission does not check its `data`.
    let current = current.map(|index| old.remove(index)).filter(|revision| {
        let mut templates = [revision.template.clone(), latest.template.clone()];
        for template in &mut templates {
            kinds::mount_claims(set.spec, template, "0");
        }
        kinds::is_template(&templates[0], &templates[1])
    });
    if set.may_change_pods() {
        set.result.change(draft);
        let limit =
            set.spec.revision_history_limit_json().as_u64().and_then(|limit| limit.try_into().ok());
        let unused = old.iter().rev().filter(|revision| !pods.iter().any(|pod| revision.has(pod)));
        let surplus = unused.skip(limit.unwrap_or(usize::MAX));
        let removals = surplus.map(|revision| Write::remove(&revision.object));
        set.result.writes.extend(removals);
    }
    (latest, current)
}

fn new_revision(set: &mut Workload<'_>) -> Draft {
    let owner = set.owner.key();
    let mut template = set.spec.template().clone();
    let name = |hash: &str| format!("{:.242}-{hash}", owner.name);
    let kind = Kind::ControllerRevision;
    let is_free = |hash: &String| {
        let key = Key::new(kind, &owner.namespace, &name(hash));
        set.state.get(&key).is_none()
    };
    let hash = (0..)
        .map(|collisions| template::hash(&template, collisions))
        .find(is_free)
        .unwrap_or_default();
    template["$patch"] = "replace".into();
    let mut draft = Draft::new(kind, &owner.namespace, &name(&hash), set.stamper)
        .owned_by(set.owner)
        .with_meta("labels", template.metadata().labels().0.clone())
        .with_label(LABEL, &hash)
        .with("data", json!({"spec": {"template": template}}));
    if let Some(cause) =
        set.draft.get::<skiff_objects::Workload>().metadata().annotations().get(CHANGE_CAUSE)
    {
        draft.annotate(CHANGE_CAUSE, Some(cause));
    }
    draft
}
