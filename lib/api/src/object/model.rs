//! Copies an object under another name and uid by editing its serialized form, which is how replicas differ.

use std::ops::Range;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Data, Object, offset_in};
use crate::key::{Key, Revision, Uid};
use crate::view::Meta;

/// An object, and where its JSON has the name and the uid.
#[doc(hidden)]
#[derive(Debug)]
pub struct Model {
    object: Object,
    name: Range<usize>,
    uid: Range<usize>,
}

#[derive(Deserialize)]
struct Identified<'a> {
    #[serde(borrow)]
    metadata: Identity<'a>,
}

#[derive(Deserialize)]
struct Identity<'a> {
    #[serde(borrow)]
    name: &'a RawValue,
    #[serde(borrow)]
    uid: &'a RawValue,
}

impl Model {
    /// `None` unless the object is a pod with a uid. The summaries of other kinds may depend on the name.
    #[must_use]
    pub fn of(pod: &Object) -> Option<Self> {
        pod.pod()?;
        let Identified { metadata } = serde_json::from_slice(pod.body()).ok()?;
        let [name, uid] = [metadata.name.get(), metadata.uid.get()].map(|text| {
            let start = offset_in(pod.body(), text);
            start..start + text.len()
        });
        Some(Self { object: pod.clone(), name, uid })
    }

    /// A new object that differs from the model only in its name and uid.
    #[must_use]
    pub fn copy(&self, name: &str, uid: Uid) -> Option<Object> {
        let model = &self.object.data;
        let body = [
            model.body.get(..self.name.start)?,
            &serde_json::to_vec(name).ok()?,
            model.body.get(self.name.end..self.uid.start)?,
            &serde_json::to_vec(uid.as_str()).ok()?,
            model.body.get(self.uid.end..)?,
        ]
        .concat();
        let data = Data {
            key: Key { name: name.into(), ..model.key.clone() },
            meta: Meta { uid, ..model.meta.clone() },
            view: model.view.clone(),
            extra: model.extra,
            cache: super::cache::Slot::default(),
            body: body.into(),
            json: model.json,
            splice: model.splice,
        };
        Some(Object { revision: Revision(0), data: Arc::new(data) })
    }
}
