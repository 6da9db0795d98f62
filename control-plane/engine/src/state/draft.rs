//! A mutable copy of an object, which a controller edits and then turns into a write.

#![expect(
    clippy::indexing_slicing,
    reason = "JSON indexing: a missing field reads as null and is created on write"
)]

use serde_json::{Map, Value, json};
use skiff_api::{Kind, Object, Uid};
use skiff_objects::{AnyObject as _, OwnerReference, Pod, Typed};

use crate::state::command::Write;
use crate::state::stamp::Stamper;

/// An editable copy of an object, or a new object.
#[derive(Clone, Debug)]
pub struct Draft {
    kind: Kind,
    old: Option<Object>,
    /// The original `spec`, to detect changes that need a new generation.
    spec: Option<Value>,
    /// The object's JSON, for the caller to edit.
    pub value: Value,
}

impl Draft {
    /// Starts a draft from an existing object.
    #[must_use]
    pub fn of(object: &Object) -> Self {
        let value = object.to_value();
        Self {
            kind: object.kind(),
            old: Some(object.clone()),
            spec: Some(value["spec"].clone()),
            value,
        }
    }

    /// Starts a new object with its type, name, namespace, UID and creation timestamp.
    #[must_use]
    pub fn new(kind: Kind, namespace: &str, name: &str, stamper: &mut Stamper) -> Self {
        let info = kind.info();
        let mut value = json!({
            "apiVersion": info.api_version(),
            "kind": info.name,
            "metadata": {
                "name": name,
                "uid": stamper.uid().as_str(),
                "creationTimestamp": stamper.at().rfc3339(),
            },
        });
        if !namespace.is_empty() {
            value.metadata_mut().set_namespace(namespace);
        }
        Self { kind, old: None, spec: None, value }
    }

    /// The object, as its type.
    #[must_use]
    pub fn get<T: Typed>(&self) -> &T {
        T::view(&self.value)
    }

    /// The object, as its type, to change it.
    pub fn edit<T: Typed>(&mut self) -> &mut T {
        T::view_mut(&mut self.value)
    }

    /// The `status` of an object of any kind, which is created if it is missing.
    pub fn status_mut(&mut self) -> &mut Value {
        self.edit::<Pod>().status_mut()
    }

    /// Sets a top-level field.
    #[must_use]
    pub fn with(mut self, field: &str, value: Value) -> Self {
        self.value[field] = value;
        self
    }

    /// Sets a field of the metadata.
    #[must_use]
    pub fn with_meta(mut self, field: &str, value: Value) -> Self {
        self.value.metadata_mut()[field] = value;
        self
    }

    /// Copies the spec, labels, annotations and finalizers from a template.
    #[must_use]
    pub fn with_template(mut self, template: &Value) -> Self {
        for field in ["labels", "annotations", "finalizers"] {
            let value = &template.metadata()[field];
            if !value.is_null() {
                self.value.metadata_mut()[field] = value.clone();
            }
        }
        self.with("spec", Pod::of(template).spec().0.clone())
    }

    /// Sets a label.
    #[must_use]
    pub fn with_label(mut self, key: &str, text: &str) -> Self {
        self.value.metadata_mut().labels_mut().insert(key, text);
        self
    }

    /// Makes `owner` the controller, with exactly one reference. The references to other owners stay.
    #[must_use]
    pub fn owned_by(mut self, owner: &Object) -> Self {
        self = self.released_by(&owner.meta().uid);
        let info = owner.kind().info();
        let reference = json!({
            "apiVersion": info.api_version(),
            "kind": info.name,
            "name": owner.key().name.as_ref(),
            "uid": owner.meta().uid.as_str(),
            "controller": true,
            "blockOwnerDeletion": true,
        });
        self.value.metadata_mut().push_owner_references(OwnerReference(reference));
        self
    }

    /// Removes all owner references with this UID.
    #[must_use]
    pub fn released_by(mut self, owner: &Uid) -> Self {
        self.retain("ownerReferences", |entry| OwnerReference::of(entry).uid() != owner.as_str());
        self
    }

    /// Filters a list in `metadata` with `keep`, and removes the list if it ends up empty.
    pub fn retain(&mut self, field: &str, keep: impl FnMut(&Value) -> bool) {
        let meta = self.value.metadata_mut();
        if let Some(list) = meta[field].as_array_mut() {
            list.retain(keep);
        }
        if meta[field].as_array().is_none_or(Vec::is_empty)
            && let Some(meta) = meta.as_object_mut()
        {
            meta.remove(field);
        }
    }

    /// Sets or removes an annotation.
    pub fn annotate(&mut self, key: &str, text: Option<&str>) {
        let annotations = entry(self.value.metadata_mut(), "annotations");
        match text {
            Some(text) => annotations.insert(key.to_owned(), text.into()),
            None => annotations.remove(key),
        };
    }

    /// Builds the write, or returns `None` if nothing changed. A change to `spec` increments the generation.
    #[must_use]
    pub fn write(mut self) -> Option<Write> {
        let Some(old) = self.old.take() else {
            return Some(self.create());
        };
        if self.spec.as_ref() != Some(&self.value["spec"]) && old.meta().generation > 0 {
            self.value.metadata_mut().set_generation(old.meta().generation + 1);
        }
        let new = self.object();
        (!new.same_content(&old)).then(|| Write::replace(&old, new))
    }

    /// Builds a write that creates the object. It conflicts if the name is taken.
    #[must_use]
    pub fn create(self) -> Write {
        Write::create(self.object())
    }

    /// Builds the drafted object.
    ///
    /// # Panics
    /// If `metadata.name` was removed from the draft, which no controller does.
    #[must_use]
    pub fn object(self) -> Object {
        whole(self.kind, self.value)
    }
}

/// Builds an object from a value that is known to have a name.
#[expect(
    clippy::expect_used,
    reason = "controllers edit an object's content, never its kind or name"
)]
pub(crate) fn whole(kind: Kind, value: Value) -> Object {
    Object::new(kind, value, None).expect("a changed object keeps its name")
}

/// Returns the map under a field, creating it if it is missing.
fn entry<'a>(value: &'a mut Value, field: &str) -> &'a mut Map<String, Value> {
    let slot = &mut value[field];
    if !slot.is_object() {
        *slot = Value::Object(Map::new());
    }
    #[expect(clippy::expect_used, reason = "the value was just turned into a map")]
    slot.as_object_mut().expect("a map")
}
