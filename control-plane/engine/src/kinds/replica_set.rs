//! ReplicaSets and ReplicationControllers: defaults, validation and table columns.

use serde_json::json;
use skiff_objects::Workload;

use super::Rules;
use super::column::{AGE, Column, NAME};
use super::workload::{self, CONTAINERS, IMAGES, SELECTOR};
use crate::object::edit::{entry, fill};

pub(super) static RULES: Rules = Rules {
    first_status: |_| Some(json!({"replicas": 0})),
    columns: &[
        NAME,
        Column::number("Desired", |object, _| workload::desired(Workload::of(object)).into()),
        Column::number_at("Current", "/status/replicas"),
        Column::number_at("Ready", "/status/readyReplicas"),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    selectable: &["status.replicas"],
    ..workload::RULES
};

/// A ReplicationController's selector and labels default to its template's labels, and its selector is mutable.
pub(super) static CONTROLLER_RULES: Rules = Rules {
    default: |value| {
        workload::default(value);
        let labels = Workload::of(value).spec().template().metadata().labels().clone();
        if labels.is_object() {
            fill(entry(value, "spec"), "selector", labels.clone());
            fill(entry(value, "metadata"), "labels", labels);
        }
    },
    validate_update: |_, _, _| {},
    ..RULES
};
