//! Sets of field paths, in memory and in the `fieldsV1` format of `managedFields`. Independent of schemas.

use std::fmt;

use serde_json::{Map, Value};

/// The `fieldsV1` key which says that the set contains a field itself, not only the field's children.
const SELF: &str = ".";

/// One path element in `fieldsV1` syntax: `f:spec`, `k:{"name":"web"}`, `v:"a"`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PathElement(String);

/// A set of field paths, stored as a tree with one node per path element.
///
/// Invariant: no child is an empty set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Fields {
    /// Whether this node's own path is in the set.
    pub(super) is_member: bool,
    /// The child nodes, sorted by path element and unique. A `Vec` rather than a map, because most nodes have few
    /// children and a field set is built for every write.
    steps: Vec<(PathElement, Fields)>,
}

/// The input is not valid `managedFields` syntax.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed;

impl PathElement {
    /// The step to an object's field or a map's key.
    pub(super) fn field(name: &str) -> Self {
        Self(["f:", name].concat())
    }

    /// The step to the list item with these key field values.
    pub(super) fn item(keys: Map<String, Value>) -> Self {
        Self(format!("k:{}", Value::Object(keys)))
    }

    /// The step to an item of a list with set semantics.
    pub(super) fn value(value: &Value) -> Self {
        Self(format!("v:{value}"))
    }

    /// The field name, if this is an `f:` step.
    pub(super) fn name(&self) -> Option<&str> {
        self.0.strip_prefix("f:")
    }

    /// Parses a step. Returns `None` for unknown step types, which a later Kubernetes version may add.
    fn parse(text: &str) -> Result<Option<Self>, Malformed> {
        let (kind, rest) = text.split_once(':').ok_or(Malformed)?;
        match kind {
            "f" => Ok(Some(Self(text.to_owned()))),
            "v" => {
                let value = serde_json::from_str(rest).map_err(|_| Malformed)?;
                Ok(Some(Self::value(&value)))
            }
            "k" => {
                let keys = serde_json::from_str(rest).map_err(|_| Malformed)?;
                Ok(Some(Self::item(keys)))
            }
            "i" => match rest.parse::<u32>() {
                Ok(index) => Ok(Some(Self(format!("i:{index}")))),
                Err(_) => Err(Malformed),
            },
            _ => Ok(None),
        }
    }
}

/// Formats the step for messages: `.spec`, `[name="web"]`, `[="a"]`, `[0]`.
impl fmt::Display for PathElement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.split_once(':') {
            Some(("f", name)) => write!(f, ".{name}"),
            Some(("v", value)) => write!(f, "[={value}]"),
            Some(("k", keys)) => {
                let keys: Map<String, Value> = serde_json::from_str(keys).unwrap_or_default();
                let keys: Vec<String> =
                    keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
                write!(f, "[{}]", keys.join(","))
            }
            Some((_, index)) => write!(f, "[{index}]"),
            None => Ok(()),
        }
    }
}

impl Fields {
    /// The set that contains only the root path.
    pub(super) fn whole() -> Self {
        Self { is_member: true, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_member && self.steps.is_empty()
    }

    /// The subtree under `step`.
    pub(super) fn get(&self, step: &PathElement) -> Option<&Self> {
        let position = self.steps.binary_search_by(|(own, _)| own.cmp(step));
        let (_, fields) = self.steps.get(position.ok()?)?;
        Some(fields)
    }

    /// The subtree under the field `name`.
    pub(super) fn field_mut(&mut self, name: &str) -> Option<&mut Self> {
        let (_, fields) = self.steps.iter_mut().find(|(step, _)| step.name() == Some(name))?;
        Some(fields)
    }

    /// Removes the named fields with their subtrees.
    pub(super) fn leave_out(&mut self, names: &[&str]) {
        let is_one = |step: &PathElement| step.name().is_some_and(|name| names.contains(&name));
        self.steps.retain(|(step, _)| !is_one(step));
    }

    /// Adds the fields of another set.
    pub(super) fn unite(&mut self, other: Self) {
        self.is_member |= other.is_member;
        let own = std::mem::take(&mut self.steps);
        self.steps = own.into_iter().chain(other.steps).collect::<Self>().steps;
    }

    /// Removes the paths in `other`. Their children remain, unless they are in `other` too.
    pub(super) fn subtract(&mut self, other: &Self) {
        self.is_member &= !other.is_member;
        self.steps.retain_mut(|(step, own)| {
            if let Some(theirs) = other.get(step) {
                own.subtract(theirs);
            }
            !own.is_empty()
        });
    }

    /// The intersection of two sets.
    pub(super) fn shared(&self, other: &Self) -> Self {
        let both = self.steps.iter().filter_map(|(step, fields)| {
            let theirs = other.get(step)?;
            Some((step.clone(), fields.shared(theirs)))
        });
        Self { is_member: self.is_member && other.is_member, ..both.collect() }
    }

    /// All paths in the set, formatted for messages: `.spec.containers[name="web"].image`.
    pub(super) fn paths(&self) -> Vec<String> {
        let mut paths = Vec::new();
        self.collect("", &mut paths);
        paths
    }

    fn collect(&self, path: &str, paths: &mut Vec<String>) {
        if self.is_member {
            paths.push(path.to_owned());
        }
        for (step, fields) in &self.steps {
            fields.collect(&format!("{path}{step}"), paths);
        }
    }

    /// Parses `fieldsV1`.
    ///
    /// # Errors
    /// The value is not valid `fieldsV1`.
    pub(super) fn read(value: &Value) -> Result<Self, Malformed> {
        let Value::Object(steps) = value else {
            return Err(Malformed);
        };
        let is_member = steps.contains_key(SELF);
        let parts = steps.iter().filter(|(text, _)| *text != SELF).filter_map(|(text, value)| {
            let step = PathElement::parse(text).transpose()?;
            Some(step.and_then(|step| {
                let mut inner = Self::read(value)?;
                inner.is_member |= inner.steps.is_empty();
                Ok((step, inner))
            }))
        });
        Ok(Self { is_member, ..parts.collect::<Result<_, _>>()? })
    }

    /// Appends the set as `fieldsV1` JSON.
    pub(super) fn write(&self, out: &mut String) {
        self.write_after("{", out);
    }

    fn write_after(&self, begin: &str, out: &mut String) {
        out.push_str(begin);
        for (position, (PathElement(text), fields)) in self.steps.iter().enumerate() {
            if position > 0 || begin.ends_with('}') {
                out.push(',');
            }
            quote(text, out);
            let marks_itself = fields.is_member && !fields.steps.is_empty();
            // The `"."` marker sorts before all steps, so it is written first.
            fields.write_after(if marks_itself { ":{\".\":{}" } else { ":{" }, out);
        }
        out.push('}');
    }
}

/// Appends a JSON string literal.
pub(super) fn quote(text: &str, out: &mut String) {
    let is_plain = |byte: u8| byte >= b' ' && byte != b'"' && byte != b'\\';
    if text.bytes().all(is_plain) {
        out.extend(["\"", text, "\""]);
    } else {
        out.push_str(&Value::from(text).to_string());
    }
}

/// Builds a set from child subtrees, merging duplicates and dropping empty ones.
impl FromIterator<(PathElement, Fields)> for Fields {
    fn from_iter<T: IntoIterator<Item = (PathElement, Fields)>>(parts: T) -> Self {
        let parts = parts.into_iter().filter(|(_, fields)| !fields.is_empty());
        let mut steps: Vec<(PathElement, Self)> = parts.collect();
        // The steps are almost always sorted already, which makes this sort linear.
        steps.sort_by(|(element, _), (other, _)| element.cmp(other));
        steps.dedup_by(|(later, more), (step, fields)| {
            let is_same = later == step;
            if is_same {
                fields.unite(std::mem::take(more));
            }
            is_same
        });
        Self { is_member: false, steps }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn set(value: Value) -> Fields {
        Fields::read(&value).unwrap()
    }

    fn written(fields: &Fields) -> Value {
        let mut text = String::new();
        fields.write(&mut text);
        let value: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value.to_string(), text, "as any other JSON");
        value
    }

    /// The managed fields (`fieldsV1`) of a Pod, captured from a real Kubernetes cluster.
    fn pod() -> Value {
        json!({"f:metadata": {"f:labels": {".": {}, "f:app": {}}, "f:finalizers": {"v:\"a/b\"": {}}},
            "f:spec": {"f:containers": {"k:{\"name\":\"web\"}": {".": {}, "f:image": {}, "f:ports": {
                "k:{\"containerPort\":80,\"protocol\":\"TCP\"}": {".": {}, "f:containerPort": {}}}}}}})
    }

    #[test]
    fn field_sets_round_trip() {
        assert_eq!(written(&set(pod())), pod());
        let odd = json!({"k:{ \"b\": 1, \"a\": 2 }": {}, "x:later": {"f:a": {}}, "i:07": {}});
        assert_eq!(written(&set(odd)), json!({"k:{\"a\":2,\"b\":1}": {}, "i:7": {}}));
        for wrong in
            [json!([]), json!({"a": {}}), json!({"k:1": {}}), json!({"v:": {}}), json!({"f:a": 1})]
        {
            assert_eq!(Fields::read(&wrong), Err(Malformed), "{wrong}");
        }
    }

    #[test]
    fn paths_read_as_kubernetes_writes_them() {
        let expected = [
            ".metadata.finalizers[=\"a/b\"]",
            ".metadata.labels",
            ".metadata.labels.app",
            ".spec.containers[name=\"web\"]",
            ".spec.containers[name=\"web\"].image",
            ".spec.containers[name=\"web\"].ports[containerPort=80,protocol=\"TCP\"]",
            ".spec.containers[name=\"web\"].ports[containerPort=80,protocol=\"TCP\"].containerPort",
        ];
        assert_eq!(set(pod()).paths(), expected);
    }

    #[test]
    fn sets_are_added_and_taken_apart_field_by_field() {
        let (parent, child) = (json!({"f:a": {}}), json!({"f:a": {"f:b": {}}}));
        let both = json!({"f:a": {".": {}, "f:b": {}}});
        let mut all = set(parent.clone());
        all.unite(set(child.clone()));
        assert_eq!(written(&all), both);
        let cases = [
            ("a parent without its child", &both, &child, &parent),
            ("a child without its parent", &both, &parent, &child),
            ("a parent is not its child", &parent, &child, &parent),
            ("nothing is left", &both, &both, &json!({})),
        ];
        for (name, from, other, left) in cases {
            let mut rest = set(from.clone());
            rest.subtract(&set(other.clone()));
            assert_eq!(&written(&rest), left, "{name}");
            let mut sum = rest.clone();
            sum.unite(set(from.clone()).shared(&set(other.clone())));
            assert_eq!(&written(&sum), from, "{name}: what stays and what goes are all");
        }
    }
}
