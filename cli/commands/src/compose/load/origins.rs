//! Notes which of a service's values come from variables, so that the conversion can keep them out of its workload.
//! The notes are a field of the service, and therefore follow it through overrides, `extends` and `include`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::variables::{self, Variables};
use crate::compose::diagnostic::{Diagnostics, KeyPath};

/// The field of a service that has its [`Origins`].
pub(crate) const ORIGINS: &str = "x-skiff-origins";

/// The fields of a service that have commands.
const COMMANDS: [&str; 5] = ["command", "entrypoint", "healthcheck", "pre_start", "pre_stop"];

/// Where the values of a service come from.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Origins {
    /// Whether each entry of `environment` has anything that is not written in the file.
    pub environment: BTreeMap<String, bool>,
    /// For each entry of `environment`, a variable that it needs and that is not set, or else the empty string.
    pub unset: BTreeMap<String, String>,
    /// The variables that its commands contain.
    pub in_commands: Variables,
}

/// Adds the notes to an interpolated service. `written` is the same service as its file has it.
pub(super) fn note(service: &mut Value, written: &Value, variables: &Variables) {
    let mut origins = Origins::default();
    for (name, _) in crate::json::entries(service, "/environment") {
        let own = written.get("environment").and_then(|all| all.get(name));
        let is_literal = own.is_some_and(|own| !own.is_null() && used(own, variables).is_empty());
        origins.environment.insert(name.to_owned(), !is_literal);
        let lookup = |name: &str| variables.get(name).cloned();
        let filled =
            variables::interpolate(own.and_then(Value::as_str).unwrap_or_default(), &lookup);
        origins
            .unset
            .insert(name.to_owned(), filled.unwrap_or_default().unset.pop().unwrap_or_default());
    }
    for field in COMMANDS.iter().filter_map(|name| written.get(name)) {
        origins.in_commands.append(&mut used(field, variables));
    }
    if let Some(fields) = service.as_object_mut() {
        fields.insert(ORIGINS.to_owned(), json!(origins));
    }
}

/// The variables that a value refers to, unless they are empty.
fn used(value: &Value, variables: &Variables) -> Variables {
    let used = RefCell::new(Variables::new());
    let lookup = |name: &str| {
        let found = variables.get(name)?;
        if !found.is_empty() {
            used.borrow_mut().insert(name.to_owned(), found.clone());
        }
        Some(found.clone())
    };
    let unheard = Diagnostics::default();
    variables::interpolate_all(&mut value.clone(), &KeyPath::default(), &lookup, &unheard);
    used.into_inner()
}
