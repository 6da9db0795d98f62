//! Validation of ports and protocols, shared by several kinds.

use serde_json::{Map, Value};

use crate::object::field::{At, Errors};
use crate::object::names;

/// Supported protocols, in the order of Kubernetes' error message.
pub(super) const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];

/// Validates a port number.
pub(super) fn port_number(at: &At<'_, '_>, errors: &mut Errors) {
    let number = at.int().unwrap_or(0);
    if !(1..=65535).contains(&number) {
        errors.invalid_as(at, number, "must be between 1 and 65535, inclusive");
    }
}

/// Validates a port number or port name.
pub(super) fn port(at: &At<'_, '_>, errors: &mut Errors) {
    if at.int().is_some() {
        port_number(at, errors);
    } else {
        errors.check(at, names::port_name);
    }
}

pub(super) fn protocol(at: &At<'_, '_>, errors: &mut Errors) {
    if !at.exists() {
        errors.required(at, "");
    } else {
        errors.one_of(at, &PROTOCOLS);
    }
}

/// Iterates mutably over the maps in the list field named `list`.
pub(super) fn each<'a>(
    fields: &'a mut Map<String, Value>,
    list: &str,
) -> impl Iterator<Item = &'a mut Map<String, Value>> + use<'a> {
    let items = fields.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
    items.filter_map(Value::as_object_mut)
}
