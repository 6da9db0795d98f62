//! Finds values that Go clients cannot decode although [`Type::conform`] accepts them: malformed quantities, and
//! keywords of the wrong type in the schema of a CustomResourceDefinition.
//!
//! Older versions of Skiff stored such values, so this check is separate: a request is rejected only for a defect that
//! the stored object does not already have.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Node, Type, ValuePath, keywords};
use crate::quantity::{self, InvalidQuantity};

/// The maximum number of characters of a malformed value to quote in a message.
const QUOTED_MAX: usize = 40;

/// A value that Go clients cannot decode. One such value makes them reject the whole object, and every list that
/// contains the object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Defect {
    /// The location of the value, as a JSON pointer.
    pub pointer: String,
    /// A message with the field, the problem and a suggested fix.
    pub message: String,
}

impl Defect {
    pub(super) fn new(place: ValuePath<'_>, message: String) -> Self {
        let pointer = pointer(place);
        Self { pointer, message }
    }
}

fn pointer(place: ValuePath<'_>) -> String {
    match place {
        ValuePath::Root => String::new(),
        ValuePath::Field(above, name) | ValuePath::Key(above, name) => {
            let name = name.replace('~', "~0").replace('/', "~1");
            format!("{}/{name}", pointer(*above))
        }
        ValuePath::Item(above, index) => format!("{}/{index}", pointer(*above)),
    }
}

impl Type<'_> {
    /// All defects of a value of this type.
    #[must_use]
    pub fn defects(self, value: &Value) -> Vec<Defect> {
        let mut found = Vec::new();
        let mut check =
            |of: Self, value: &Value, place: ValuePath<'_>| match (of.node, value, place) {
                (Node::Quantity, Value::String(text), _) if !quantity::is_well_formed(text) => {
                    found.push(Defect::new(place, malformed(text, place)));
                }
                (Node::Any, _, ValuePath::Field(_, "openAPIV3Schema")) => {
                    keywords::check(value, place, &mut found);
                }
                _ => {}
            };
        self.leaves(value, ValuePath::Root, &mut check);
        found
    }

    /// The first entry of `defects` that is not already a defect of the previous object, `old`.
    #[must_use]
    pub fn new_defect<'d>(self, old: &Value, defects: &'d [Defect]) -> Option<&'d Defect> {
        let known: BTreeSet<Defect> = self.defects(old).into_iter().collect();
        defects.iter().find(|defect| !known.contains(defect))
    }

    /// Warnings about amounts in a spec that are valid but probably unintended, such as `memory: 512m` or `cpu: 500`.
    #[must_use]
    pub fn size_warnings(self, object: &Value) -> Vec<String> {
        let mut found = Vec::new();
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let (_, of) = self.below("spec");
        let place = ValuePath::Field(&ValuePath::Root, "spec");
        of.leaves(spec, place, &mut |of, value, place| {
            if let (Node::Quantity, Value::String(text)) = (of.node, value)
                && let ValuePath::Field(_, name) | ValuePath::Key(_, name) = place
                && let Some(warning) = size_warning(name, text).or_else(|| cpu_warning(place, text))
            {
                found.push(format!("{place}: {warning}"));
            }
        });
        found
    }

    /// Calls `visit` for every leaf: each value that the schema does not describe as an object, map or list.
    fn leaves(
        self,
        value: &Value,
        place: ValuePath<'_>,
        visit: &mut dyn FnMut(Self, &Value, ValuePath<'_>),
    ) {
        match (self.node, value) {
            (Node::Object(_), Value::Object(fields)) => {
                for (name, value) in fields {
                    if let Some((_, of)) = self.field(name) {
                        of.leaves(value, ValuePath::Field(&place, name), visit);
                    }
                }
            }
            (Node::Map { value: each, .. }, Value::Object(entries)) => {
                for (key, value) in entries {
                    self.at(*each).leaves(value, ValuePath::Key(&place, key), visit);
                }
            }
            (Node::List(each, _), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.at(*each).leaves(item, ValuePath::Item(&place, index), visit);
                }
            }
            _ => visit(self, value, place),
        }
    }
}

fn malformed(text: &str, place: ValuePath<'_>) -> String {
    let quoted: String = text.chars().take(QUOTED_MAX).collect();
    let corrections = quantity::corrections(&quoted).join(" or ");
    let advice = match corrections.as_str() {
        "" => "a number with an optional suffix, such as 2, 500m, 512Mi or 512M",
        some => some,
    };
    format!("{place}: {quoted:?} is not a quantity: write {advice} ({InvalidQuantity})")
}

/// A warning if `name` is a size in bytes and its value looks like a mistake.
fn size_warning(name: &str, text: &str) -> Option<String> {
    let resource = name.rsplit('.').next()?;
    if !matches!(resource, "memory" | "storage" | "ephemeral-storage" | "sizeLimit") {
        return None;
    }
    let thousandths = quantity::millicores(text).ok()?;
    let hint = "the suffix m means thousandths of a byte; for megabytes write";
    // Kubernetes' own warning.
    let fractional = format!("fractional byte value {text:?} is invalid, must be an integer");
    match (thousandths % 1000 != 0, thousandths) {
        (true, 1..1_000_000) => {
            Some(format!("{fractional} ({hint} {thousandths}Mi or {thousandths}M)"))
        }
        (true, _) => Some(fractional),
        // `2000m` has already been normalized to `2`, so warn about very small values too.
        (false, 1..100_000) if resource == "memory" => {
            Some(format!("this is only {text} bytes ({hint} Mi or M)"))
        }
        (false, 1..100_000_000) => Some(format!(
            "this is only {bytes} bytes; add a unit, as in {bytes}Mi or {bytes}Gi",
            bytes = thousandths / 1000
        )),
        (false, _) => None,
    }
}

/// A warning if a container asks for so many CPUs that it probably means millicores.
fn cpu_warning(place: ValuePath<'_>, text: &str) -> Option<String> {
    let ValuePath::Key(ValuePath::Field(_, "requests" | "limits"), "cpu") = place else {
        return None;
    };
    let cores = quantity::millicores(text).ok()? / 1000;
    let meant = text.trim_end_matches(char::is_alphabetic);
    (cores >= 100).then(|| format!("this is {cores} whole CPUs; for millicores write {meant}m"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::Kind;

    #[test]
    fn a_malformed_quantity_is_named_with_its_correction() {
        let env = json!([{"valueFrom": {"resourceFieldRef": {"divisor": "1MB"}}}]);
        let cases = [
            (
                Kind::Pod,
                json!({"spec": {"containers": [{}, {"env": env}]}}),
                "spec.containers[1].env[0].valueFrom.resourceFieldRef.divisor: \"1MB\" is not a quantity: write 1Mi or 1M (",
            ),
            (
                Kind::Node,
                json!({"status": {"capacity": {"cpu": 2, "a.b/c": "lots"}}}),
                "status.capacity[a.b/c]: \"lots\" is not a quantity: write a number",
            ),
        ];
        for (kind, object, expected) in cases {
            let found = kind.schema().defects(&object);
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].message.starts_with(expected), "{found:?}");
            assert!(object.pointer(&found[0].pointer).is_some(), "{found:?}");
            assert_eq!(kind.schema().new_defect(&object, &found), None);
            assert_eq!(kind.schema().new_defect(&json!({}), &found), found.first());
        }
    }

    #[test]
    fn hundreds_of_cpus_for_a_container_get_a_warning() {
        let resources = json!({"limits": {"cpu": "500"}, "requests": {"cpu": "64"}});
        let pod = json!({"spec": {"containers": [{"resources": resources}]}});
        assert_eq!(
            Kind::Pod.schema().size_warnings(&pod),
            [
                "spec.containers[0].resources.limits[cpu]: this is 500 whole CPUs; for millicores write 500m"
            ]
        );
    }

    #[test]
    fn a_size_in_thousandths_gets_a_warning() {
        let cases = [
            ("requests.memory", "512m", Some("write 512Mi or 512M")),
            ("requests.storage", "1181116006400m", Some("must be an integer")),
            ("memory", "2", Some("only 2 bytes")),
            ("memory", "512", Some("add a unit, as in 512Mi")),
            ("requests.storage", "10", Some("or 10Gi")),
            ("memory", "512Mi", None),
            ("memory", "0", None),
            ("cpu", "512m", None),
        ];
        for (name, amount, expected) in cases {
            let quota =
                json!({"spec": {"hard": {name: amount}}, "status": {"hard": {name: amount}}});
            let found = Kind::ResourceQuota.schema().size_warnings(&quota);
            assert_eq!(found.len(), expected.iter().count(), "{found:?}");
            assert!(found.concat().contains(expected.unwrap_or("")), "{found:?}");
        }
    }
}
