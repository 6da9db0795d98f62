//! Prepares the status that an update brings.

use serde_json::Value;
use skiff_api::schema::{Node, Type};

use crate::object::edit::{entry, fill, map};
use crate::object::field::{At, Errors};

/// Replaces or removes an object's status. When replacing, the status fields named in `lasting` keep their old values.
pub(super) fn replace(lasting: &[&str], object: &mut Value, status: Option<Value>) {
    let old = map(object).remove("status");
    let Some(status) = status else { return };
    map(object).insert("status".into(), status);
    for name in lasting {
        if let Some(kept) = old.as_ref().and_then(|old| old.get(name)) {
            entry(object, "status").insert((*name).into(), kept.clone());
        }
    }
}

/// Rejects new values for the status fields named in `lasting`. They may be omitted.
pub(super) fn validate_lasting(lasting: &[&str], old: &Value, new: &Value, errors: &mut Errors) {
    let (old, new) = (At::root(old), At::root(new));
    let (old, new) = (old.field("status"), new.field("status"));
    for name in
        lasting.iter().filter(|name| old.field(name).exists() && !new.field(name).text().is_empty())
    {
        errors.immutable(&old, &new, &[name]);
    }
}

/// Sets missing required fields to their zero values, as Go does. Generated clients cannot read an object without them.
pub(super) fn fill_required(of: Type<'_>, value: &mut Value) {
    for item in value.as_array_mut().into_iter().flatten() {
        fill_required(of.item(), item);
    }
    let Value::Object(fields) = value else { return };
    for field in of.fields() {
        let inner = of.at(field.node);
        match (fields.get_mut(&*field.name), inner.node()) {
            (Some(value), _) => fill_required(inner, value),
            _ if !field.is_required || field.is_pointer => {}
            (None, Node::Text) => fill(fields, &field.name, ""),
            (None, Node::Boolean) => fill(fields, &field.name, false),
            (None, Node::Int32 | Node::Int64) => fill(fields, &field.name, 0),
            (None, _) => {}
        }
    }
}
