//! Binds a pod to a node by editing its serialized form. Its metadata and containers are copied without being decoded.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::{Data, Object, offset_in};
use crate::key::Revision;
use crate::view::{PodView, View};

type Fields<'a> = BTreeMap<String, &'a RawValue>;

const NODE_NAME: &str = "nodeName";

/// How binding changes a pod's JSON from its `spec` on. The replicas of one template share that part, so it is parsed
/// once for all of them.
#[doc(hidden)]
#[derive(Debug)]
pub struct BindingEdit {
    generation: i64,
    unbound: Box<[u8]>,
    /// What replaces `unbound`, before and after the node's name.
    bound: [Vec<u8>; 2],
}

impl BindingEdit {
    /// Prepares the edit for `pod`; `None` if it has no spec. See [`Object::bound_to`] for `mark`.
    #[must_use]
    pub fn of(pod: &Object, mark: impl FnOnce(&mut Value)) -> Option<Self> {
        let mut fields: Fields<'_> = serde_json::from_slice(pod.body()).ok()?;
        let spec = fields.get("spec")?.get();
        let start = offset_in(pod.body(), spec).checked_sub(r#","spec":"#.len())?;
        let mut spec: Fields<'_> = serde_json::from_str(spec).ok()?;
        spec.remove(NODE_NAME);
        let status = fields.get("status").map_or("{}", |status| status.get());
        let mut status: Value = serde_json::from_str(status).ok()?;
        mark(&mut status);
        status.as_object_mut()?.remove("nominatedNodeName");
        let status = to_raw_value(&status).ok()?;
        let mut later = fields.split_off("spec");
        later.remove("spec");
        later.insert("status".into(), &status);

        let later_in_spec = spec.split_off(NODE_NAME);
        let mut before = br#","spec":{"#.to_vec();
        for (name, value) in &spec {
            write_field(name, value, &mut before)?;
            before.push(b',');
        }
        before.extend_from_slice(br#""nodeName":"#);
        let mut after = Vec::new();
        write_rest(&later_in_spec, &mut after)?;
        write_rest(&later, &mut after)?;
        Some(Self {
            generation: pod.meta().generation,
            unbound: pod.body().get(start..)?.into(),
            bound: [before, after],
        })
    }

    /// A copy of `pod` on `node`; `None` unless it has the spec, status and generation that this edit was prepared for.
    #[must_use]
    pub fn apply(&self, pod: &Object, node: &Arc<str>) -> Option<Object> {
        let head = pod.body().strip_suffix(&*self.unbound)?;
        if pod.meta().generation != self.generation {
            return None;
        }
        let view = PodView { node: Some(node.clone()), nominated: None, ..pod.pod()?.clone() };
        let [before, after] = &self.bound;
        let name = serde_json::to_vec(&**node).ok()?;
        let data = Data {
            key: pod.key().clone(),
            meta: pod.meta().clone(),
            view: View::Pod(view),
            extra: pod.data.extra,
            cache: super::cache::Slot::default(),
            body: [head, before, &name, after].concat().into(),
            // Both offsets are in `head`: keys are sorted, so `metadata` precedes `spec`.
            json: pod.data.json,
            splice: pod.data.splice,
        };
        Some(Object { revision: Revision(0), data: Arc::new(data) })
    }
}

fn write_field(name: &str, value: &RawValue, out: &mut Vec<u8>) -> Option<()> {
    serde_json::to_writer(&mut *out, name).ok()?;
    out.push(b':');
    out.extend_from_slice(value.get().as_bytes());
    Some(())
}

/// Appends the last fields of a map that already has one, and its closing brace.
fn write_rest(fields: &Fields<'_>, out: &mut Vec<u8>) -> Option<()> {
    for (name, value) in fields {
        out.push(b',');
        write_field(name, value, out)?;
    }
    out.push(b'}');
    Some(())
}

impl Object {
    /// A copy of this pod with `spec.nodeName` set and `status.nominatedNodeName` removed; `None` if the object is not
    /// a pod with a spec.
    ///
    /// The callback `mark` sets the `PodScheduled` condition in the status. The callback must not change any field that
    /// [`PodView`] reads.
    #[must_use]
    pub fn bound_to(&self, node: &Arc<str>, mark: impl FnOnce(&mut Value)) -> Option<Self> {
        BindingEdit::of(self, mark)?.apply(self, node)
    }
}
