//! Generates `docs/causes.md` from the comments of [`Cause`].

use std::collections::BTreeMap;

use super::Cause;

const INTRODUCTION: &str = "# Causes

[`skiff status`](monitoring.md), alerts, [`skiff why`](why.md) and [`skiff plan`](plan.md) name what is wrong with one of these causes. In JSON it is
`cause` or `rootCause`, and in text the heading that follows the name here. `skiff why` adds the evidence and the fix for your case. Later versions
only add causes.

This page is generated from `lib/api/src/finding/cause.rs`.
";

/// The comment of each cause, by its name.
fn definitions() -> BTreeMap<&'static str, String> {
    let (_, rest) = include_str!("../cause.rs").split_once("pub enum Cause {\n").unwrap();
    let (body, _) = rest.split_once("\n}").unwrap();
    let mut definitions = BTreeMap::new();
    let mut comment = Vec::new();
    for line in body.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
        } else if !line.starts_with('#') {
            let name = line.split([',', ' ']).next().unwrap();
            definitions.insert(name, comment.join(" "));
            comment.clear();
        }
    }
    definitions
}

#[test]
fn the_reference_page_has_every_cause() {
    let entries = definitions().into_iter().map(|(name, definition)| {
        let cause: Cause = serde_json::from_value(name.into()).unwrap();
        assert_eq!(format!("{cause:?}"), name);
        format!("\n### {name}\n\n*{}.* {definition}\n", cause.title())
    });
    let page = INTRODUCTION.to_owned() + &entries.into_iter().collect::<String>();
    snapbox::assert_data_eq!(page, snapbox::file!["../../../../../docs/causes.md"].raw());
}
