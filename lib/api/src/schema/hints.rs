//! Says how to correct the usual slips in a manifest that a server has refused: a missing or needless pair of quotes, a
//! list in place of a map, and a field name in the wrong case.

use serde_json::Value;

use super::{Node, Type, ValuePath};

/// More would hide the server's message.
const HINTS_MAX: usize = 8;

impl Type<'_> {
    /// A correction for each value of the wrong type, and for each unknown field that resembles a known one.
    #[must_use]
    pub fn hints(self, value: &Value) -> Vec<String> {
        let mut found = Vec::new();
        self.collect_hints(value, ValuePath::Root, &mut found);
        found
    }

    fn collect_hints(self, value: &Value, place: ValuePath<'_>, found: &mut Vec<String>) {
        match (self.node, value) {
            _ if found.len() >= HINTS_MAX => {}
            (Node::Object(_) | Node::Map { .. }, Value::Object(fields)) => {
                for (name, value) in fields {
                    let place = ValuePath::Field(&place, name);
                    match self.respelt(name) {
                        Some(known) if found.len() < HINTS_MAX => {
                            found.push(format!("{place}: write {known}"));
                        }
                        _ => self.below(name).1.collect_hints(value, place, found),
                    }
                }
            }
            (Node::List(..), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    let place = ValuePath::Item(&place, index);
                    self.item().collect_hints(item, place, found);
                }
            }
            (Node::Object(_), Value::String(_))
                if self.field("name").is_some() && self.field("value").is_some() =>
            {
                found
                    .push(format!("{place} must be a map: write {{name: NAME, value: \"VALUE\"}}"));
            }
            (node, value) => {
                found.extend(remedy(node, value).map(|hint| format!("{place} {hint}")))
            }
        }
    }

    /// The field whose name differs from `name` only in case, dashes or underscores.
    fn respelt(self, name: &str) -> Option<String> {
        if self.field(name).is_some() {
            return None;
        }
        let letters = name.replace(['-', '_'], "");
        let field = self.fields().iter().find(|field| field.name.eq_ignore_ascii_case(&letters))?;
        Some(field.name.to_string())
    }
}

fn remedy(node: &Node, value: &Value) -> Option<&'static str> {
    Some(match (node, value) {
        (Node::Text, Value::Number(_) | Value::Bool(_)) => "must be a string: put it in quotes",
        (Node::Int32 | Node::Int64, Value::String(text)) if text.parse::<i64>().is_ok() => {
            "must be a number: remove the quotes"
        }
        (Node::Boolean, Value::String(_)) => "must be true or false, without quotes",
        (Node::Text, Value::Object(_)) => {
            "must be a string: put it in quotes if it has \": \" or begins with a brace"
        }
        (Node::List(..), Value::Object(_) | Value::String(_)) => {
            "must be a list: begin each item with \"- \""
        }
        (Node::Object(_) | Node::Map { .. }, Value::Array(_)) => "must be a map: remove the dashes",
        (Node::Object(_) | Node::Map { .. }, Value::String(_)) => {
            "must be a map: write KEY: VALUE, with a space after the colon"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::Kind;

    #[test]
    fn the_usual_slips_get_a_correction() {
        let container = json!({"name": "a", "command": "ls", "env": [{"name": "A", "value": 80}, "B=1"],
            "image_pull_policy": "Never", "ports": [{"containerPort": "80"}], "unknown": 1});
        let pod =
            json!({"metadata": {"labels": [{"a": "b"}]}, "spec": {"containers": [container]}});
        assert_eq!(
            Kind::Pod.schema().hints(&pod),
            [
                "metadata.labels must be a map: remove the dashes",
                "spec.containers[0].command must be a list: begin each item with \"- \"",
                "spec.containers[0].env[0].value must be a string: put it in quotes",
                "spec.containers[0].env[1] must be a map: write {name: NAME, value: \"VALUE\"}",
                "spec.containers[0].image_pull_policy: write imagePullPolicy",
                "spec.containers[0].ports[0].containerPort must be a number: remove the quotes",
            ]
        );
    }
}
