//! Gives each redefinition of a YAML anchor its own name. After a redefinition, `serde_yaml` resolves aliases to the
//! wrong anchor. Never changes a scalar, a comment or a line number.

use std::collections::BTreeMap;

/// Precedes the number that is appended to a name.
const MARK: &str = "__redefined_";

/// The text with unique anchors; `None` if they are unique already. Call [`super::check_cost`] first.
#[must_use]
pub fn with_unique_anchors(text: &str) -> Option<String> {
    if !text.contains('&') || !text.contains('*') {
        return None;
    }
    let mut redefinitions: BTreeMap<&[u8], usize> = BTreeMap::new();
    let (mut unique, mut copied) = (String::new(), 0);
    for token in super::nesting::tokens(text.as_bytes()) {
        let count = match token.text {
            [b'&', name @ ..] => {
                *redefinitions.entry(name).and_modify(|count| *count += 1).or_default()
            }
            [b'*', name @ ..] => redefinitions.get(name).copied().unwrap_or(0),
            _ => 0,
        };
        if count > 0 {
            let end = token.start + token.text.len();
            unique.extend([text.get(copied..end)?, MARK, &count.to_string()]);
            copied = end;
        }
    }
    let rest = text.get(copied..)?;
    (copied > 0).then(|| unique + rest)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::manifest::{RequestBody, parse};

    #[test]
    fn an_alias_refers_to_the_latest_anchor_of_its_name() {
        let rows = [
            ("[&x one, *x, &x two, &z three, *x]", json!(["one", "one", "two", "three", "two"])),
            (
                "\n- &x {a: 1}\n- &x\n  a: 2\n- &z é\n- <<: *x",
                json!([{"a": 1}, {"a": 2}, "é", {"a": 2}]),
            ),
            (
                "\n- &x a &x\n- &x '*x' # &x\n- &z |\n  &x *x\n- *x",
                json!(["a &x", "*x", "&x *x\n", "*x"]),
            ),
        ];
        for (spec, expected) in rows {
            let text = format!("apiVersion: v1\nkind: A\nspec: {spec}");
            assert_eq!(parse("a.yaml", &text).unwrap()[0].value["spec"], expected);
            assert_eq!(RequestBody::from_yaml(text.as_bytes()).unwrap().value["spec"], expected);
        }
    }
}
