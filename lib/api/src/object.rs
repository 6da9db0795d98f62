//! An object of any kind, held as serialized JSON.
//!
//! The JSON has sorted keys and no `metadata.resourceVersion`. The revision is known only once the write is applied, so
//! it is spliced in on output. Serving a read therefore copies bytes and encodes nothing.
//!
//! For a custom resource, a line with the kind's stored name precedes the JSON. This allows decoding the object without
//! its CustomResourceDefinition.

mod bind;
mod cache;
mod encode;
mod model;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

pub use self::bind::BindingEdit;
pub use self::model::Model;
use crate::definition::Definition;
use crate::json;
use crate::key::{Key, Revision};
use crate::kind::Kind;
use crate::time::Millis;
use crate::view::{Extra, Meta, NodeView, PodView, ServiceView, View};

/// Why a value cannot be converted to an [`Object`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The text is not JSON.
    #[error("not a JSON object: {0}")]
    Json(String),
    /// Skiff does not serve this `apiVersion` and `kind`.
    #[error("no matches for kind {kind:?} in version {api_version:?}")]
    UnknownKind {
        /// The `apiVersion` that was given.
        api_version: String,
        /// The `kind` that was given.
        kind: String,
    },
    /// There is no `metadata.name`.
    #[error("metadata.name: Required value: name or generateName is required")]
    NoName,
}

/// An object at a revision. Cheap to clone.
#[derive(Clone)]
pub struct Object {
    revision: Revision,
    data: Arc<Data>,
}

struct Data {
    key: Key,
    meta: Meta,
    view: View,
    extra: Extra,
    cache: cache::Slot,
    body: Box<[u8]>,
    /// The offset in `body` at which the JSON begins.
    json: usize,
    /// The offset in `body` at which to insert the resourceVersion: directly after `"metadata":{`.
    splice: usize,
}

/// The prefix of nearly every object's JSON, because few field names sort before `apiVersion`.
const API_VERSION_PREFIX: &[u8] = b"{\"apiVersion\":\"";

/// The fields of a stored object that are always parsed on load.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Parts<'a> {
    #[serde(borrow)]
    api_version: Cow<'a, str>,
    #[serde(borrow)]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    metadata: &'a RawValue,
}

impl Object {
    /// Creates an object from a JSON value, dropping its `metadata.resourceVersion`.
    ///
    /// # Errors
    /// [`Malformed`] if the name is missing or the kind is not served.
    pub fn from_value(value: Value) -> Result<Self, Malformed> {
        let kind = find_kind(json::text(&value, "/apiVersion"), json::text(&value, "/kind"))?;
        Self::new(kind, value, None)
    }

    /// Creates an object of the given kind. `owners`, if given, is the serialized JSON to store as
    /// `metadata.managedFields`.
    ///
    /// # Errors
    /// [`Malformed`] if the name is missing.
    pub fn new(kind: Kind, mut value: Value, owners: Option<&str>) -> Result<Self, Malformed> {
        let key = read_key(kind, &value)?;
        if let Some(Value::Object(meta)) = value.get_mut("metadata") {
            meta.remove("resourceVersion");
        }
        let Value::Object(fields) = &value else {
            return Err(Malformed::Json("the top-level value is not a map".into()));
        };
        let mut body = Vec::with_capacity(1024);
        if kind.is_custom() {
            body.extend_from_slice(kind.stored_name().as_bytes());
            body.push(b'\n');
        }
        let json = body.len();
        let splice = encode::write_sorted(fields, owners, &mut body)
            .map_err(|err| Malformed::Json(err.to_string()))?;
        let data = Data {
            key,
            meta: Meta::read(&value),
            view: View::read(kind, &value),
            extra: Extra::read(kind, &value),
            cache: cache::Slot::default(),
            // Copy to get an allocation of the exact size. Shrinking the buffer may not release the spare memory.
            body: body.as_slice().into(),
            json,
            splice,
        };
        Ok(Self { revision: Revision(0), data: Arc::new(data) })
    }

    /// The inverse of [`Object::body`]. The bytes are kept unchanged, so that all servers hold identical bytes even if
    /// a number would serialize differently.
    ///
    /// # Errors
    /// [`Malformed`] if the bytes are not a stored object.
    pub fn from_body(body: &[u8]) -> Result<Self, Malformed> {
        let malformed = |err: serde_json::Error| Malformed::Json(err.to_string());
        let (name, json) = split_name(body);
        let parts: Parts<'_> = serde_json::from_slice(json).map_err(malformed)?;
        let kind = match name {
            Some(name) => Kind::by_stored_name(name).ok_or_else(|| Malformed::UnknownKind {
                api_version: parts.api_version.to_string(),
                kind: name.to_owned(),
            })?,
            None => find_kind(&parts.api_version, &parts.kind)?,
        };
        let metadata = parts.metadata.get();
        let value =
            json!({"metadata": serde_json::from_str::<Value>(metadata).map_err(malformed)?});
        let key = read_key(kind, &value)?;
        if value.pointer("/metadata/resourceVersion").is_some() {
            return Self::new(kind, serde_json::from_slice(json).map_err(malformed)?, None);
        }
        let (view, extra) = if View::exists_for(kind) {
            let whole = serde_json::from_slice(json).map_err(malformed)?;
            (View::read(kind, &whole), Extra::read(kind, &whole))
        } else {
            (View::Other, Extra::default())
        };
        let data = Data {
            key,
            json: body.len() - json.len(),
            meta: Meta::read(&value),
            view,
            extra,
            cache: cache::Slot::default(),
            // The offset just after the opening brace of `metadata`.
            splice: offset_in(body, metadata) + 1,
            body: body.into(),
        };
        Ok(Self { revision: Revision(0), data: Arc::new(data) })
    }

    /// Returns the object with its revision set to `revision`.
    #[must_use]
    pub fn with_revision(mut self, revision: Revision) -> Self {
        self.revision = revision;
        self
    }

    /// The object's key.
    #[must_use]
    pub fn key(&self) -> &Key {
        &self.data.key
    }

    /// The object's kind.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.data.key.kind
    }

    /// The revision of the write that produced this version of the object; 0 until that write is applied.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The parsed metadata fields.
    #[must_use]
    pub fn meta(&self) -> &Meta {
        &self.data.meta
    }

    /// The parsed, kind-specific summary of the object.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.data.view
    }

    /// The parsed summary, if the object is a Pod.
    #[must_use]
    pub fn pod(&self) -> Option<&PodView> {
        let View::Pod(pod) = &self.data.view else {
            return None;
        };
        Some(pod)
    }

    /// For a Pod, the latest time at which one of its containers exited, not counting init containers that completed.
    #[must_use]
    pub fn last_exit(&self) -> Option<Millis> {
        self.data.extra.last_exit
    }

    /// Whether the object is a Service of type LoadBalancer, or one that still has a load balancer's addresses in its
    /// status.
    #[must_use]
    pub fn has_balancer(&self) -> bool {
        self.data.extra.has_balancer
    }

    /// Whether the object is a Node with any of the annotations about a stopping or stopped agent.
    #[doc(hidden)]
    #[must_use]
    pub fn has_stop_notice(&self) -> bool {
        self.data.extra.has_stop_notice
    }

    /// Whether the object is a Node whose `Ready` condition says that its heartbeats are missing.
    #[doc(hidden)]
    #[must_use]
    pub fn is_reported_unreachable(&self) -> bool {
        self.data.extra.is_reported_unreachable
    }

    /// The parsed summary, if the object is a Node.
    #[must_use]
    pub fn node(&self) -> Option<&NodeView> {
        let View::Node(node) = &self.data.view else {
            return None;
        };
        Some(node)
    }

    /// The parsed summary, if the object is a Service.
    #[must_use]
    pub fn service(&self) -> Option<&ServiceView> {
        let View::Service(service) = &self.data.view else {
            return None;
        };
        Some(service)
    }

    /// The parsed definition, if the object is a CustomResourceDefinition.
    #[must_use]
    pub fn definition(&self) -> Option<&Definition> {
        let View::Definition(definition) = &self.data.view else {
            return None;
        };
        Some(definition)
    }

    /// The stored form: the JSON without resourceVersion. For a custom resource, a line with the kind's name comes
    /// first.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.data.body
    }

    /// The object's `apiVersion`.
    #[must_use]
    pub fn api_version(&self) -> String {
        match self.stored_version() {
            Some(version) => version.to_owned(),
            None => json::text(&self.to_value(), "/apiVersion").to_owned(),
        }
    }

    fn stored_version(&self) -> Option<&str> {
        let json = self.body().get(self.data.json..)?;
        let rest = json.strip_prefix(API_VERSION_PREFIX)?;
        let end = rest.iter().position(|byte| *byte == b'"')?;
        std::str::from_utf8(rest.get(..end)?).ok()
    }

    /// Appends the object's JSON, including resourceVersion, to `out`.
    pub fn write_json(&self, out: &mut Vec<u8>) {
        let (head, tail) = self.data.body.split_at(self.data.splice);
        out.reserve(self.data.body.len() + 48);
        out.extend_from_slice(head.get(self.data.json..).unwrap_or_default());
        if self.revision != Revision(0) {
            out.extend_from_slice(b"\"resourceVersion\":\"");
            // Writing to a `Vec` cannot fail.
            drop(serde_json::to_writer(&mut *out, &self.revision.0));
            out.extend_from_slice(b"\",");
        }
        out.extend_from_slice(tail);
    }

    /// The object's JSON, including resourceVersion.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write_json(&mut out);
        out
    }

    /// The object as a JSON value, including resourceVersion.
    #[must_use]
    #[expect(clippy::expect_used, reason = "the bytes were written by this module")]
    pub fn to_value(&self) -> Value {
        serde_json::from_slice(&self.to_json()).expect("an object's bytes are JSON")
    }

    /// The object's `status`, or null. It is usually the last field, and then nothing else is parsed.
    #[doc(hidden)]
    #[must_use]
    pub fn status(&self) -> Value {
        self.trailing_status().unwrap_or_else(|| json::at(&self.to_value(), "/status").clone())
    }

    /// After a nested key of this name, more than one closing brace remains, so that the text does not parse.
    fn trailing_status(&self) -> Option<Value> {
        const KEY: &[u8] = b",\"status\":{";
        let body = self.body().strip_suffix(b"}")?;
        let start = body.windows(KEY.len()).rposition(|bytes| bytes == KEY)?;
        serde_json::from_slice(body.get(start + KEY.len() - 1..)?).ok()
    }

    /// Whether both objects have the same content, ignoring their revisions.
    #[must_use]
    pub fn same_content(&self, other: &Self) -> bool {
        self.data.body == other.data.body
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{}", self.data.key, self.revision)
    }
}

/// Objects are equal if both content and revision are equal.
impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.revision == other.revision && self.same_content(other)
    }
}

impl Eq for Object {}

fn find_kind(api_version: &str, kind: &str) -> Result<Kind, Malformed> {
    Kind::find(api_version, kind).ok_or_else(|| Malformed::UnknownKind {
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
    })
}

/// Where `part`, which is a slice of `body`, begins.
fn offset_in(body: &[u8], part: &str) -> usize {
    part.as_ptr().addr() - body.as_ptr().addr()
}

/// Splits a stored body into the custom kind's name, if present, and the JSON.
fn split_name(body: &[u8]) -> (Option<&str>, &[u8]) {
    if body.first().is_none_or(|first| *first == b'{') {
        return (None, body);
    }
    let end = body.iter().position(|byte| *byte == b'\n');
    let parts = end.and_then(|end| {
        let name = std::str::from_utf8(body.get(..end)?).ok()?;
        Some((Some(name), body.get(end + 1..)?))
    });
    parts.unwrap_or((None, body))
}

fn read_key(kind: Kind, value: &Value) -> Result<Key, Malformed> {
    if json::name(value).is_empty() {
        return Err(Malformed::NoName);
    }
    Ok(json::key(kind, value))
}

#[cfg(test)]
mod tests;
