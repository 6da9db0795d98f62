//! Handles objects that an older version of Skiff stored with a malformed quantity or another [`Defect`]: reports them,
//! interprets their malformed limits, and lets users repair them. The API rejects new defects.

use std::borrow::Cow;

use serde_json::Value;
use skiff_api::schema::Defect;
use skiff_api::{Kind, Object, Reason, Resource, Status, quantity};

use crate::object::edit::set_or_remove;
use crate::object::event::{self, Note, Severity};
use crate::{Stamper, State, Write};

/// Maximum number of fields listed in one report.
const FIELDS_MAX: usize = 5;

/// A report about a stored object that has malformed fields.
#[derive(Clone, Debug)]
pub struct Report {
    /// The affected object.
    pub object: Object,
    /// A message with the affected fields, the consequences and the fix.
    pub message: String,
}

impl Report {
    /// Builds the Warning Event about the object's malformed fields, unless its namespace is being deleted.
    #[must_use]
    pub fn event(&self, state: &State, stamper: &mut Stamper) -> Option<Write> {
        let note = Note {
            about: &self.object,
            severity: Severity::Warning,
            reason: "MalformedField",
            message: &self.message,
            source: "controller-manager",
        };
        crate::state::accepts_new_objects(state, &self.object.key().namespace)
            .then(|| event::record(state, &note, stamper))
    }
}

/// Finds all stored objects with malformed fields. Expensive: it parses nearly every object in the cluster.
#[must_use]
pub fn scan(state: &State) -> Vec<Report> {
    // Skip the largest and most numerous kinds. They have no fields that are checked for malformed values.
    let is_exempt = |kind: Kind| {
        kind.is_custom() || matches!(kind, Kind::ConfigMap | Kind::Event | Kind::Secret)
    };
    state.objects().filter(|object| !is_exempt(object.kind())).filter_map(report).collect()
}

fn report(object: &Object) -> Option<Report> {
    let key = object.key();
    let defects = key.kind.schema().defects(&object.to_value());
    let fields: Vec<&str> =
        defects.iter().take(FIELDS_MAX).map(|defect| defect.message.as_str()).collect();
    if fields.is_empty() {
        return None;
    }
    let enforced = if matches!(key.kind, Kind::ResourceQuota | Kind::LimitRange) {
        " Until then, a size such as 1GB is enforced as 1G, and an unparsable limit allows nothing."
    } else {
        ""
    };
    let mut target = format!("{} {}", key.kind.info().qualified(), key.name);
    if !key.namespace.is_empty() {
        target = format!("{target} -n {}", key.namespace);
    }
    let message = format!(
        "{}. kubectl and other Go clients cannot decode this object. Correct it with `skiff edit {target}`, \
         or delete it.{enforced}",
        fields.join("; ")
    );
    let object = object.clone();
    Some(Report { object, message })
}

/// The quantity to enforce for a stored quota or LimitRange value that may be misspelled: `1G` for `1GB`. `None` if it
/// cannot be parsed.
pub(crate) fn enforced(limit: &str) -> Option<String> {
    if quantity::is_well_formed(limit) {
        Some(limit.to_owned())
    } else {
        quantity::corrections(limit).pop()
    }
}

/// The stored object, with each malformed field replaced by its value in the `new` object. Immutability checks compare
/// an update with this result, so that a malformed value can be fixed or removed even in an immutable field.
pub(crate) fn as_repaired<'v>(kind: Kind, stored: &'v Value, new: &Value) -> Cow<'v, Value> {
    let mut repaired = Cow::Borrowed(stored);
    for Defect { pointer, .. } in kind.schema().defects(stored) {
        let (parent, name) = pointer.rsplit_once('/').unwrap_or_default();
        let name = name.replace("~1", "/").replace("~0", "~");
        if let Some(Value::Object(fields)) = repaired.to_mut().pointer_mut(parent) {
            set_or_remove(fields, &name, new.pointer(&pointer));
        }
    }
    if let Cow::Owned(value) = &mut repaired {
        // Remove maps that have become empty.
        drop(kind.schema().conform(value));
    }
    repaired
}

/// Rejects malformed values, such as invalid quantities, anywhere in an object. Those that the `stored` object already
/// has are tolerated, so that the object can still be updated and deleted. Returns a warning for each tolerated value
/// in the spec.
///
/// # Errors
/// 400 for the first new malformed value.
pub(crate) fn check(
    of: &Resource,
    stored: Option<&Object>,
    value: &Value,
) -> Result<Vec<String>, Status> {
    let schema = of.kind().schema();
    let defects = schema.defects(value);
    if defects.is_empty() {
        return Ok(Vec::new());
    }
    let old = stored.map(Object::to_value).unwrap_or_default();
    if let Some(defect) = schema.new_defect(&old, &defects) {
        return Err(cannot_be_handled(of, &defect.message));
    }
    let in_spec = defects.into_iter().filter(|defect| defect.pointer.starts_with("/spec/"));
    Ok(in_spec.map(|defect| defect.message).collect())
}

/// The 400 error for a request body that Kubernetes' Go types could not decode.
#[must_use]
pub fn cannot_be_handled(of: &Resource, why: &str) -> Status {
    let (kind, version) = (of.kind().info().name, of.version());
    let message = format!("{kind} in version {version:?} cannot be handled as a {kind}: {why}");
    Status::failure(Reason::BadRequest, message)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::controllers::world::with;

    #[test]
    fn a_workload_with_a_malformed_quantity_runs_and_is_reported() {
        let template = json!({"spec": {"overhead": {"memory": "1MB"}}});
        let (mut world, key) = with(Kind::Deployment, json!({"template": template}));
        assert_eq!(world.active().len(), 1);
        let (reports, mut stamper) = (scan(&world.state), world.stamper());
        let events = reports.iter().filter_map(|report| report.event(&world.state, &mut stamper));
        world.apply(events.collect());
        let said = world.event_messages("MalformedField");
        assert_eq!(said.len(), 3, "Deployment, ReplicaSet and pod: {said:?}");
        let is_named = |message: &String| {
            message.starts_with("spec.template.spec.overhead[memory]: \"1MB\"")
                && message.contains("`skiff edit deployments.apps w -n d`")
        };
        assert!(said.iter().any(is_named), "{said:?}");
        world.patch(&key, json!({"spec": {"template": {"spec": {"overhead": null}}}}));
        assert!(scan(&world.state).iter().all(|report| *report.object.key() != key));
    }

    #[test]
    fn a_stored_malformed_limit_still_limits() {
        let container =
            json!({"name": "c", "image": "i", "resources": {"limits": {"memory": "400M"}}});
        let workload = json!({"replicas": 3, "template": {"spec": {"containers": [container]}}});
        let quota = |limit| ("ResourceQuota", json!({"hard": {"requests.memory": limit}}));
        let range =
            |limit| ("LimitRange", json!({"limits": [{"type": "Pod", "max": {"memory": limit}}]}));
        let rows = [
            (quota("1GB"), 2),
            (quota("lots"), 0),
            (range("1GB"), 3),
            (range("100MB"), 0),
            (range("lots"), 0),
        ];
        for ((kind, spec), pods) in rows {
            let mut world = crate::controllers::world::World::new(1);
            world.put(json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "q", "namespace": "d"}, "spec": spec}));
            world.admit(Kind::ReplicationController, workload.clone()).unwrap();
            assert_eq!(world.active().len(), pods, "{spec}");
        }
    }
}
