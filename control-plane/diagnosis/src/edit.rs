//! Builds the candidates for a fix, as JSON patches. A patch fails if what it replaces has changed meanwhile.

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, Object};

use crate::problem::Repair;
use crate::text::{field_of, unescaped};
use skiff_records::request::Request;

/// The longest value that a fix's summary shows, in bytes.
const SHOWN_MAX: usize = 160;

/// Changes to one object.
pub(crate) struct Edit {
    key: Key,
    value: Value,
    operations: Vec<Value>,
    steps: Vec<String>,
}

/// The URL path of an object of a built-in kind.
pub(crate) fn path_of(key: &Key) -> String {
    let info = key.kind.info();
    let root = if info.group.is_empty() { "api" } else { "apis" };
    let scope = match &*key.namespace {
        "" => String::new(),
        namespace => format!("/namespaces/{namespace}"),
    };
    format!("/{root}/{}{scope}/{}/{}", info.api_version(), info.plural, key.name)
}

/// The request that creates an object.
pub(crate) fn creation(key: &Key, annotations: &Value, spec: &Value) -> Request {
    let info = key.kind.info();
    let metadata =
        json!({"name": &*key.name, "namespace": &*key.namespace, "annotations": annotations});
    let object = json!({"apiVersion": info.api_version(), "kind": info.name, "metadata": metadata, "spec": spec});
    let collection = path_of(&Key::new(key.kind, &key.namespace, ""));
    Request::new("POST", collection.trim_end_matches('/').to_owned(), &object)
}

/// The request that deletes an object which its controller creates again.
pub(crate) fn replacement(object: &Object) -> Request {
    let options = json!({"propagationPolicy": "Background", "preconditions": {"uid": object.meta().uid.as_str()}});
    Request::new("DELETE", path_of(object.key()), &options)
}

/// The edit that replaces a workload's pods; `None` if the kind has no rollouts.
pub(crate) fn restart(workload: &Object, now: Millis) -> Option<Edit> {
    const ANNOTATION: &str =
        "/spec/template/metadata/annotations/kubectl.kubernetes.io~1restartedAt";
    if !matches!(workload.kind(), Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet) {
        return None;
    }
    let mut edit = Edit::of(workload).set(ANNOTATION, now.rfc3339_micro());
    // A restart is right whatever has changed meanwhile.
    edit.operations.retain(|operation| operation["op"] != "test");
    Some(edit.described("restart the pods"))
}

impl Edit {
    pub(crate) fn of(object: &Object) -> Self {
        let generation = object.meta().generation;
        let guard = json!({"op": "test", "path": "/metadata/generation", "value": generation});
        Self {
            key: object.key().clone(),
            value: object.to_value(),
            operations: (generation > 0).then_some(guard).into_iter().collect(),
            steps: Vec::new(),
        }
    }

    /// Sets a field, and creates the maps above it. Null removes the field, and the last step `-` appends to a list.
    pub(crate) fn set(mut self, pointer: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        let old = self.value.pointer(pointer);
        if *old.unwrap_or(&Value::Null) == value {
            return self;
        }
        self.steps.push(describe(pointer, &value));
        match old {
            Some(old) => {
                let verb = if value.is_null() { "remove" } else { "replace" };
                self.operations.push(json!({"op": "test", "path": pointer, "value": old}));
                self.operations.push(json!({"op": verb, "path": pointer, "value": value}));
            }
            None => self.operations.push(addition(&self.value, pointer, value)),
        }
        self
    }

    /// Replaces the description of the changes so far.
    pub(crate) fn described(mut self, what: &str) -> Self {
        if !self.steps.is_empty() {
            self.steps = vec![what.to_owned()];
        }
        self
    }

    /// A fix whose effect a forecast shows. `None` if it changes nothing, or would show a Secret's values.
    pub(crate) fn testable(self) -> Option<Repair> {
        if self.steps.is_empty() || self.key.kind == Kind::Secret {
            return None;
        }
        let path = path_of(&self.key) + "?fieldManager=skiff";
        let mut request = Request::new("PATCH", path, &self.operations.into());
        request.content_type = Request::JSON_PATCH.to_owned();
        let kind = self.key.kind.info().name;
        Some(Repair {
            summary: format!("In {kind} {}, {}.", self.key.name, self.steps.join(", and ")),
            tested: true,
            requests: vec![request],
        })
    }

    /// A fix whose effect depends on how a program behaves.
    pub(crate) fn untestable(self) -> Option<Repair> {
        self.testable().map(|repair| Repair { tested: false, ..repair })
    }
}

fn describe(pointer: &str, value: &Value) -> String {
    let field = field_of(pointer.trim_end_matches("/-"));
    let shown = value.to_string();
    match value {
        Value::Null => format!("remove {field}"),
        _ if shown.len() > SHOWN_MAX => format!("change {field}"),
        _ if pointer.ends_with("/-") => format!("add {shown} to {field}"),
        Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)
        | Value::Object(_) => format!("set {field} to {shown}"),
    }
}

/// The operation that adds a value below the deepest field that exists.
fn addition(object: &Value, pointer: &str, value: Value) -> Value {
    match pointer.rsplit_once('/') {
        Some((parent, step)) if object.pointer(parent).is_none_or(Value::is_null) => {
            let wrapped = match step {
                "-" => json!([value]),
                _ => json!({unescaped(step): value}),
            };
            addition(object, parent, wrapped)
        }
        Some(_) | None => json!({"op": "add", "path": pointer, "value": value}),
    }
}
