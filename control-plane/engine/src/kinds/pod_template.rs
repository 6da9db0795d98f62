//! PodTemplates: stored pod templates, from which Skiff itself creates no pods.

use serde_json::{Value, json};
use skiff_api::json::{at, items, text};

use super::column::{Column, NAME, selector};
use super::{PLAIN, Rules, pod};
use crate::object::edit::{entry, map};

pub(super) static RULES: Rules = Rules {
    default: |object| {
        let template = map(object).entry("template").or_insert(Value::Null);
        pod::default_template(entry(template, "spec"));
    },
    validate: |object, errors| pod::validate_template(&object.field("template"), errors),
    warn: |object, found| pod::warn(&object.field("template"), found),
    pod: Some("/template"),
    counts_generations: true,
    columns: &[
        NAME,
        Column::text("Containers", |object, _| each(object, "/name")),
        Column::text("Images", |object, _| each(object, "/image")),
        Column::text("Pod Labels", |object, _| {
            selector(&json!({"matchLabels": at(object, "/template/metadata/labels")})).into()
        }),
    ],
    ..PLAIN
};

fn each(object: &Value, field: &str) -> Value {
    let texts: Vec<&str> = items(object, "/template/spec/containers")
        .iter()
        .map(|container| text(container, field))
        .collect();
    texts.join(",").into()
}
