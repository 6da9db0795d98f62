//! Type-checks and normalizes an incoming value against its schema, in one pass. Checks only types; values are
//! validated during admission.
//!
//! Go clients decode objects into structs and send them back re-encoded. Objects are therefore stored as Go would
//! encode them. Otherwise an update by such a client would change fields that it did not touch.

use std::fmt;

use base64::alphabet::STANDARD as LETTERS;
use base64::engine::{Engine as _, GeneralPurpose, GeneralPurposeConfig};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use serde_json::{Map, Value};

use super::{Field, Node, Type};
use crate::{quantity, typed};

/// The nesting limit for untyped values. The JSON parser rejects more than 128 levels, and a stored object that
/// cannot be parsed would stop every server.
const DEPTH_MAX: usize = 64;

/// Decodes base64 as Go does, ignoring trailing bits after the last byte.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &LETTERS,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// A field has the wrong type. The message copies that of Go's decoder, because users search for it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct WrongType {
    /// The field path, such as `spec.replicas`.
    pub path: String,
    /// The type that was found and the type that was expected.
    pub message: String,
}

impl Type<'_> {
    /// Normalizes `value` and returns the paths of the unknown fields that it dropped. Also drops null fields, and
    /// empty, zero or false fields where that is equivalent to omitting them. A null in a list or map becomes the
    /// type's zero value. Quantities and base64 are converted to canonical form.
    ///
    /// # Errors
    /// [`WrongType`] for the first field with a wrong type.
    pub fn conform(self, value: &mut Value) -> Result<Vec<String>, WrongType> {
        ConformPass::default().within(self, value)
    }

    /// Like [`Type::conform`], but for a fragment of an object. The result must stay comparable with what the client
    /// sent, so empty, zero and false fields are kept, and quantities stay as written.
    ///
    /// # Errors
    /// Same as [`Type::conform`].
    pub fn conform_part(self, value: &mut Value) -> Result<Vec<String>, WrongType> {
        let found = ConformPass { is_part: true, ..ConformPass::default() };
        found.within(self, value)
    }

    /// The zero value that Kubernetes substitutes for a null in a list or map.
    fn empty(self) -> Value {
        match self.node {
            Node::Text | Node::Bytes => "".into(),
            Node::Boolean => false.into(),
            Node::Int32 | Node::Int64 | Node::Double | Node::IntOrString => 0.into(),
            Node::Quantity => "0".into(),
            Node::List(..) => Vec::<Value>::new().into(),
            Node::Map { .. } | Node::Object(_) => Map::new().into(),
            Node::Time | Node::MicroTime | Node::Any => Value::Null,
        }
    }

    /// The name of the type in Go.
    fn go_name(self) -> String {
        let name = match self.node {
            Node::Text => "string",
            Node::Bytes => "[]uint8",
            Node::Boolean => "bool",
            Node::Int32 | Node::IntOrString => "int32",
            Node::Int64 => "int64",
            Node::Double => "float64",
            Node::Quantity => "resource.Quantity",
            Node::Time => "v1.Time",
            Node::MicroTime => "v1.MicroTime",
            Node::Any => "interface {}",
            Node::List(item, _) => return format!("[]{}", self.at(*item).go_name()),
            Node::Map { value, .. } => return format!("map[string]{}", self.at(*value).go_name()),
            // Drop the group: the Go package name is the last path segment, which is the version.
            Node::Object(object) => object.name.split_once('.').map_or("", |(_, name)| name),
        };
        name.to_owned()
    }
}

/// The path of a value within an object, formatted as in Kubernetes: `spec.containers[0].image`.
#[derive(Clone, Copy)]
pub(crate) enum ValuePath<'p> {
    Root,
    Field(&'p ValuePath<'p>, &'p str),
    Key(&'p ValuePath<'p>, &'p str),
    Item(&'p ValuePath<'p>, usize),
}

impl fmt::Display for ValuePath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(Self::Root, name) => f.write_str(name),
            Self::Field(above, name) => write!(f, "{above}.{name}"),
            Self::Key(above, key) => write!(f, "{above}[{key}]"),
            Self::Item(above, index) => write!(f, "{above}[{index}]"),
        }
    }
}

/// The state of one pass: its mode, the unknown fields and the first type error.
#[derive(Default)]
struct ConformPass {
    is_part: bool,
    unknown: Vec<String>,
    wrong: Option<WrongType>,
}

impl ConformPass {
    fn within(mut self, of: Type<'_>, value: &mut Value) -> Result<Vec<String>, WrongType> {
        self.visit(of, value, ValuePath::Root);
        self.wrong.map_or(Ok(self.unknown), Err)
    }

    fn visit(&mut self, of: Type<'_>, value: &mut Value, place: ValuePath<'_>) {
        if matches!(of.node, Node::Any) && !is_within(DEPTH_MAX, value) {
            return self
                .refuse(place, || format!("{place}: nested deeper than {DEPTH_MAX} levels"));
        }
        if of.accepts_as_is(value) {
            return;
        }
        match (of.node, value) {
            (Node::Object(_), Value::Object(fields)) => fields.retain(|name, value| {
                let place = ValuePath::Field(&place, name);
                let Some((field, of)) = of.field(name) else {
                    self.unknown.push(place.to_string());
                    return false;
                };
                if value.is_null() {
                    return false;
                }
                self.visit(of, value, place);
                self.is_part || !is_omitted_by_go(field, of, value)
            }),
            (Node::Map { value: each, .. }, Value::Object(entries)) => {
                for (name, value) in entries {
                    self.visit_element(of.at(*each), value, ValuePath::Field(&place, name));
                }
            }
            (Node::List(each, _), Value::Array(items)) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.visit_element(of.at(*each), item, ValuePath::Item(&place, index));
                }
            }
            (Node::Quantity, value @ Value::Number(_)) => {
                *value = value.to_string().into();
                self.visit(of, value, place);
            }
            (Node::Quantity, Value::String(text)) => {
                // A malformed quantity is left for `Type::defects` to report, because stored objects may already
                // contain one.
                if let (false, Ok(shortest)) = (self.is_part, quantity::canonical(text)) {
                    *text = shortest;
                }
            }
            (Node::Bytes, Value::String(text)) => match bytes(text) {
                Ok(normal) => *text = normal,
                Err(why) => self.refuse(place, || format!("{place}: {why}")),
            },
            (Node::Time, value @ Value::String(_)) => self.parse::<Time>(value, place),
            (Node::MicroTime, value @ Value::String(_)) => self.parse::<MicroTime>(value, place),
            (_, value) => self.refuse(place, || mismatch(of, value, place)),
        }
    }

    fn visit_element(&mut self, of: Type<'_>, value: &mut Value, place: ValuePath<'_>) {
        if value.is_null() {
            *value = of.empty();
        } else {
            self.visit(of, value, place);
        }
    }

    fn parse<T: crate::WireType>(&mut self, value: &Value, place: ValuePath<'_>) {
        if let Err(why) = typed::<T>(value) {
            self.refuse(place, || format!("{place}: {why}"));
        }
    }

    fn refuse(&mut self, place: ValuePath<'_>, message: impl Fn() -> String) {
        self.wrong.get_or_insert_with(|| WrongType { path: place.to_string(), message: message() });
    }
}

/// Whether `value` is nested at most `levels` deep.
fn is_within(levels: usize, value: &Value) -> bool {
    let Some(inner) = levels.checked_sub(1) else {
        return !matches!(value, Value::Array(_) | Value::Object(_));
    };
    match value {
        Value::Array(items) => items.iter().all(|item| is_within(inner, item)),
        Value::Object(fields) => fields.values().all(|value| is_within(inner, value)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => true,
    }
}

/// Whether Go omits a field with this value (`omitempty`).
fn is_omitted_by_go(field: &Field, of: Type<'_>, value: &Value) -> bool {
    if field.is_pointer || field.is_required {
        return false;
    }
    match (of.node, value) {
        (Node::Text | Node::Bytes, Value::String(text)) => text.is_empty(),
        (Node::Boolean, Value::Bool(flag)) => !flag,
        (Node::Int32 | Node::Int64 | Node::Double, number) => number.as_f64() == Some(0.0),
        (Node::List(..), Value::Array(items)) => items.is_empty(),
        (Node::Map { .. }, Value::Object(entries)) => entries.is_empty(),
        _ => false,
    }
}

/// Normalizes base64 to a single line. The `base64` command wraps its output at 76 characters.
fn bytes(text: &str) -> Result<String, base64::DecodeError> {
    let joined = text.replace(['\r', '\n'], "");
    Ok(BASE64.encode(BASE64.decode(joined)?))
}

impl Type<'_> {
    /// Whether `value` has this type and needs no normalization.
    fn accepts_as_is(self, value: &Value) -> bool {
        let is_int32 = || value.as_i64().is_some_and(|n| i32::try_from(n).is_ok());
        match self.node {
            Node::Any => true,
            Node::Text => value.is_string(),
            Node::Boolean => value.is_boolean(),
            Node::Int32 => is_int32(),
            Node::Int64 => value.is_i64(),
            Node::Double => value.is_number(),
            Node::IntOrString => value.is_string() || is_int32(),
            Node::Bytes
            | Node::Quantity
            | Node::Time
            | Node::MicroTime
            | Node::List(..)
            | Node::Map { .. }
            | Node::Object(_) => false,
        }
    }
}

fn mismatch(of: Type<'_>, value: &Value, place: ValuePath<'_>) -> String {
    let is_whole = matches!(of.node, Node::Int32 | Node::Int64 | Node::IntOrString);
    cannot_unmarshal(value, is_whole, place, &of.go_name())
}

/// Go's error message for a value that does not have the type named by `expected`. `is_whole` is true if the expected
/// type is an integer.
pub(super) fn cannot_unmarshal(
    value: &Value,
    is_whole: bool,
    place: ValuePath<'_>,
    expected: &str,
) -> String {
    let found = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(number) if is_whole => &format!("number {number}"),
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let target = match place {
        ValuePath::Root => "value".to_owned(),
        ValuePath::Field(..) | ValuePath::Key(..) | ValuePath::Item(..) => {
            format!("struct field .{place}")
        }
    };
    format!("json: cannot unmarshal {found} into Go {target} of type {expected}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Kind;
    use crate::schema::{Field, Id, List, Merge, Number, Object, Schema};

    fn wrong(kind: Kind, mut value: Value) -> WrongType {
        kind.schema().conform(&mut value).unwrap_err()
    }

    #[test]
    fn a_wrong_type_is_named_with_its_path_at_any_depth() {
        let good = json!({"name": "a", "env": [{"name": "A", "value": "1"}]});
        let cases = [
            (
                json!({"containers": [good, good, {"env": [{"name": "A", "value": 1}]}]}),
                "number into Go struct field .spec.containers[2].env[0].value of type string",
            ),
            (
                json!({"containers": [{"ports": [{"containerPort": "http"}]}, good]}),
                "string into Go struct field .spec.containers[0].ports[0].containerPort of type int32",
            ),
            (
                json!({"containers": good}),
                "object into Go struct field .spec.containers of type []v1.Container",
            ),
            (
                json!({"containers": [good, ["a"]]}),
                "array into Go struct field .spec.containers[1] of type v1.Container",
            ),
            (
                json!({"nodeSelector": {"a": true}}),
                "bool into Go struct field .spec.nodeSelector.a of type string",
            ),
            (
                json!({"nodeSelector": "a"}),
                "string into Go struct field .spec.nodeSelector of type map[string]string",
            ),
            (
                json!({"priority": 3_000_000_000_u64}),
                "number 3000000000 into Go struct field .spec.priority of type int32",
            ),
            (
                json!({"terminationGracePeriodSeconds": 1.5}),
                "number 1.5 into Go struct field .spec.terminationGracePeriodSeconds of type int64",
            ),
        ];
        for (spec, expected) in cases {
            let found = wrong(Kind::Pod, json!({"metadata": {"name": "p"}, "spec": spec}));
            assert_eq!(found.message, format!("json: cannot unmarshal {expected}"), "{spec}");
            assert!(expected.contains(&format!(".{} of", found.path)), "{spec}");
        }
        assert_eq!(
            wrong(Kind::Pod, json!([])).message,
            "json: cannot unmarshal array into Go value of type v1.Pod"
        );
    }

    #[test]
    fn string_formats_are_validated() {
        let secret = wrong(Kind::Secret, json!({"data": {"a": "no base64!"}}));
        assert_eq!(secret.path, "data.a");
        for (time, is_one) in [("2026-11-23T01:46:02Z", true), ("yesterday", false)] {
            let mut pod = json!({"status": {"startTime": time}});
            assert_eq!(Kind::Pod.schema().conform(&mut pod).is_ok(), is_one);
        }
    }

    #[test]
    fn values_that_cannot_round_trip_are_refused() {
        let fields = |levels: usize| {
            let deep = (1..levels).fold(json!({}), |inner, _| json!({"f:a": inner}));
            json!({"metadata": {"managedFields": [{"fieldsV1": deep}]}})
        };
        let schema = Kind::ConfigMap.schema();
        assert!(schema.conform(&mut fields(DEPTH_MAX)).is_ok());
        let path = wrong(Kind::ConfigMap, fields(DEPTH_MAX + 1)).path;
        assert_eq!(path, "metadata.managedFields[0].fieldsV1");
    }

    #[test]
    fn an_unknown_field_is_dropped_whatever_its_name() {
        let good = json!({"metadata": {"name": "p", "labels": {"0": "a", "a.b/c": "d"}},
            "spec": {"containers": [{"name": "a"}, {"name": "b"}]}, "status": {}});
        let places =
            [("", ""), ("/metadata", "metadata."), ("/spec/containers/1", "spec.containers[1].")];
        for name in ["x", "0", "", "a.b", "[0]", "containers[0]"] {
            for (pointer, path) in places {
                for odd in [json!({"secret": 1}), Value::Null] {
                    let mut value = good.clone();
                    value.pointer_mut(pointer).unwrap()[name] = odd;
                    let unknown = Kind::Pod.schema().conform(&mut value);
                    assert_eq!(unknown, Ok(vec![format!("{path}{name}")]));
                    assert_eq!(value, good, "{name:?} in {path:?}");
                }
            }
        }
    }

    #[test]
    fn nulls_are_absent_fields_and_empty_elements() {
        let cases = [
            (
                Kind::ConfigMap,
                json!({"metadata": {"labels": {"a": null}, "annotations": null}, "data": {"k": null}}),
                json!({"metadata": {"labels": {"a": ""}}, "data": {"k": ""}}),
            ),
            (
                Kind::Service,
                json!({"spec": {"selector": {"app": null}, "type": null}}),
                json!({"spec": {"selector": {"app": ""}}}),
            ),
            (
                Kind::Pod,
                json!({"spec": {"containers": [{"args": ["a", null], "env": null}, null]}}),
                json!({"spec": {"containers": [{"args": ["a", ""]}, {}]}}),
            ),
        ];
        for (kind, mut object, expected) in cases {
            assert_eq!(kind.schema().conform(&mut object), Ok(vec![]), "{kind}");
            assert_eq!(object, expected, "{kind}");
        }
    }

    #[test]
    fn objects_are_kept_as_go_prints_them() {
        let cases = [
            (
                Kind::Node,
                json!({"status": {"capacity": {"cpu": 2, "memory": "1024Mi"}}}),
                json!({"status": {"capacity": {"cpu": "2", "memory": "1Gi"}}}),
            ),
            (
                Kind::Secret,
                json!({"type": "", "immutable": false, "data": {"a": "YWJj\r\nZGU=\n", "b": "YQ==", "c": "YR=="}}),
                json!({"immutable": false, "data": {"a": "YWJjZGU=", "b": "YQ==", "c": "YQ=="}}),
            ),
            (
                Kind::Deployment,
                json!({"metadata": {"labels": {}, "finalizers": []},
                    "spec": {"replicas": 0, "minReadySeconds": 0, "selector": {}, "paused": false,
                        "template": {"spec": {"volumes": [{"name": "v", "emptyDir": {}}],
                            "containers": [{"name": "", "command": [], "args": [""], "resources": {},
                                "env": [{"name": "A", "value": ""}]}]}}}}),
                json!({"metadata": {},
                    "spec": {"replicas": 0, "selector": {},
                        "template": {"spec": {"volumes": [{"name": "v", "emptyDir": {}}],
                            "containers": [{"name": "", "args": [""], "resources": {}, "env": [{"name": "A"}]}]}}}}),
            ),
        ];
        for (kind, object, expected) in cases {
            let mut whole = object.clone();
            assert_eq!(kind.schema().conform(&mut whole), Ok(vec![]), "{kind}");
            assert_eq!(whole, expected, "{kind}");
            assert_eq!(kind.schema().conform(&mut whole), Ok(vec![]), "{kind}");
            assert_eq!(whole, expected, "{kind}, again");
        }
        let node = json!({"status": {"phase": "", "capacity": {"memory": "1024Mi"}}});
        let mut part = node.clone();
        assert_eq!(Kind::Node.schema().conform_part(&mut part), Ok(vec![]));
        assert_eq!(part, node);
    }

    #[test]
    fn a_type_made_at_run_time_is_checked_like_any_other() {
        let field = |name: &'static str, node| Field {
            name: name.into(),
            node: Id(node),
            number: Number::default(),
            merge: Merge::Replace,
            default: None,
            is_required: false,
            is_pointer: false,
            retains_keys: false,
        };
        let tree = Object {
            name: "example.v1.Tree".into(),
            fields: List::Owned(vec![field("left", 0), field("size", 1)]),
            is_atomic: false,
        };
        let schema = Schema::new(vec![Node::Object(tree), Node::Int32]);
        let mut value = json!({"left": {"left": {"size": 1, "colour": "red"}}});
        let unknown = schema.at(Id(0)).conform(&mut value);
        assert_eq!(unknown, Ok(vec!["left.left.colour".to_owned()]));
        let mut value = json!({"left": {"size": "large"}});
        let wrong = schema.at(Id(0)).conform(&mut value).unwrap_err();
        assert_eq!(wrong.path, "left.size");
    }
}
