//! Maps a pod's fields to the object in which the user edits them, for problems and their fixes.

use serde_json::Value;
use skiff_api::finding::Cause;
use skiff_api::json::{at, items, text};
use skiff_api::quantity;

use super::Pod;
use crate::edit::Edit;
use crate::environment::Origin;
use crate::environment::template_of;
use crate::problem::{Advice, Problem, Repair, edit};
use crate::text::field_of;

impl Pod<'_> {
    fn source_value(&self) -> &Value {
        self.template.get_or_init(|| self.source.to_value())
    }

    /// The field of the source that corresponds to a field of the pod. Controllers and webhooks add list items, so
    /// those are matched by name.
    pub(in crate::rules) fn in_source(&self, pointer: &str) -> String {
        let mut own = String::new();
        let mut theirs = template_of(self.source.kind()).to_owned();
        for step in pointer.split('/').skip(1) {
            own = format!("{own}/{step}");
            let item = at(&self.value, &own);
            let is_same = |other: &Value| {
                item["name"].is_string()
                    && ["name", "mountPath"].iter().all(|field| other[field] == item[field])
            };
            theirs = match items(self.source_value(), &theirs).iter().rposition(is_same) {
                Some(index) => format!("{theirs}/{index}"),
                None => format!("{theirs}/{step}"),
            };
        }
        theirs
    }

    /// A field as the user has written it in the source.
    pub(in crate::rules) fn written(&self, pointer: &str) -> &Value {
        at(self.source_value(), &self.in_source(pointer))
    }

    /// A problem with the pod's field at `pointer`, reported as the field of its source.
    pub(in crate::rules) fn at(
        &self,
        cause: Cause,
        pointer: &str,
        summary: impl Into<String>,
    ) -> Problem {
        let field =
            if pointer.is_empty() { String::new() } else { field_of(&self.in_source(pointer)) };
        Problem::new(cause, self.source.key(), &field, summary)
    }

    /// A problem with a value, and the advice to correct it where it is written.
    pub(in crate::rules) fn at_origin(
        &self,
        cause: Cause,
        origin: &Origin,
        summary: String,
        advice: &str,
    ) -> Problem {
        match origin {
            Origin::Pod(pointer) => self.at(cause, pointer, summary).fix(self.advise(advice)),
            Origin::Entry(key, entry) => {
                let advice = edit(format!("{advice}, and have the pods restarted"), key);
                Problem::new(cause, key, &format!("data.{entry}"), summary).fix(advice)
            }
        }
    }

    /// Advice to change the pod's spec.
    pub(in crate::rules) fn advise(&self, advice: &str) -> Advice {
        edit(advice, self.source.key())
    }

    /// The edit that sets a field of the pod in its source.
    pub(in crate::rules) fn set(&self, pointer: &str, value: impl Into<Value>) -> Edit {
        Edit::of(self.source).set(&self.in_source(pointer), value)
    }

    /// The fix that multiplies a size.
    pub(in crate::rules) fn enlarge(&self, pointer: &str, factor: i64) -> Option<Repair> {
        let bytes = quantity::units(text(&self.value, pointer)).ok()?;
        self.set(pointer, quantity::format_bytes(bytes.saturating_mul(factor))).untestable()
    }
}
