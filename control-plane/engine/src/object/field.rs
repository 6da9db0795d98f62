//! Field paths and validation errors, worded like Kubernetes' `field` package. A path is only formatted when an error
//! is reported for it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use serde_json::Value;
use skiff_api::{Cause, Kind, Status};

use super::names::Format;
use crate::state::stamp::digest;

/// A cursor into an object: a field path, and the value at that path if it exists.
#[derive(Clone, Copy)]
pub(crate) struct At<'p, 'v> {
    parent: Option<&'p At<'p, 'v>>,
    part: Part<'p>,
    value: Option<&'v Value>,
}

#[derive(Clone, Copy)]
enum Part<'p> {
    Root,
    Field(&'p str),
    Index(usize),
    Key(&'p str),
}

impl<'p, 'v> At<'p, 'v> {
    /// A cursor at the root of an object.
    pub(crate) fn root(value: &'v Value) -> Self {
        Self { parent: None, part: Part::Root, value: Some(value) }
    }

    /// Descends into a field. Null counts as missing, as everywhere in Kubernetes.
    pub(crate) fn field<'b>(&'b self, name: &'b str) -> At<'b, 'v> {
        let value = self.value.and_then(|value| value.get(name)).filter(|value| !value.is_null());
        At { parent: Some(self), part: Part::Field(name), value }
    }

    /// Descends into an entry of a map with user-defined keys, shown as `data[key]`.
    pub(crate) fn key<'b>(&'b self, key: &'b str) -> At<'b, 'v> {
        At { part: Part::Key(key), ..self.field(key) }
    }

    /// Cursors for the items of this list.
    pub(crate) fn each<'b>(&'b self) -> impl Iterator<Item = At<'b, 'v>> {
        let items = self.value.and_then(Value::as_array).into_iter().flatten();
        items.enumerate().map(|(index, value)| At {
            parent: Some(self),
            part: Part::Index(index),
            value: Some(value),
        })
    }

    /// The entries of this map.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&'v str, &'v Value)> + use<'v> {
        let fields = self.value.and_then(Value::as_object).into_iter().flatten();
        fields.map(|(key, value)| (key.as_str(), value))
    }

    pub(crate) fn value(&self) -> Option<&'v Value> {
        self.value
    }

    /// Whether the field is present.
    pub(crate) fn exists(&self) -> bool {
        self.value.is_some()
    }

    /// The string value; empty if it is missing or not a string.
    pub(crate) fn text(&self) -> &'v str {
        self.value.and_then(Value::as_str).unwrap_or("")
    }

    /// The value, if it is an integer.
    pub(crate) fn int(&self) -> Option<i64> {
        self.value.and_then(Value::as_i64)
    }

    /// Whether the value is the boolean `true`.
    pub(crate) fn is_true(&self) -> bool {
        self.value.and_then(Value::as_bool).unwrap_or(false)
    }

    /// The length of this list or map; 0 for other values.
    pub(crate) fn len(&self) -> usize {
        match self.value {
            Some(Value::Array(list)) => list.len(),
            Some(Value::Object(map)) => map.len(),
            Some(Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) | None => 0,
        }
    }
}

/// Formats the path, such as `spec.containers[0].name`.
impl fmt::Display for At<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            fmt::Display::fmt(parent, f)?;
        }
        match self.part {
            Part::Root => Ok(()),
            Part::Field(name) => {
                let first = self.parent.is_none_or(|parent| matches!(parent.part, Part::Root));
                write!(f, "{}{name}", if first { "" } else { "." })
            }
            Part::Index(index) => write!(f, "[{index}]"),
            Part::Key(key) => write!(f, "[{key}]"),
        }
    }
}

/// The validation errors of an object, without duplicates.
#[derive(Clone, Default)]
pub(crate) struct Errors {
    /// Why validation could not be completed.
    aborted: Option<Box<Status>>,
    causes: Vec<Cause>,
    unlisted: usize,
    /// The errors of a stored object, during [`Errors::ratchet`].
    stored: Option<StoredErrors>,
}

#[derive(Clone)]
struct StoredErrors {
    /// Whether the stored object is being validated, and not the new one.
    is_recording: bool,
    /// The number of errors by the digest of their path, message and value.
    counts: BTreeMap<u64, usize>,
}

impl StoredErrors {
    /// Records an error of the stored object, or matches one of the new object. Returns whether to omit the error.
    fn absorbs(&mut self, cause: &Cause, value: Option<&Value>) -> bool {
        // Leave out list indexes, which change when an item is inserted.
        let parts = cause.field.split(['[', ']']);
        let path: String = parts.filter(|part| part.parse::<usize>().is_err()).collect();
        let key = digest([path.as_bytes(), cause.message.as_bytes(), json(value).as_bytes()]);
        if self.is_recording {
            *self.counts.entry(key).or_default() += 1;
            return true;
        }
        let Some(count @ 1..) = self.counts.get_mut(&key) else {
            return false;
        };
        *count -= 1;
        true
    }
}

/// Maximum number of causes in one response, so that a large request cannot produce an even larger response.
const CAUSES_MAX: usize = 128;

impl Errors {
    /// Validates `new`, but omits the errors that `stored` has too, for the same field and value. An object that was
    /// stored before a rule existed can thus still be updated.
    pub(crate) fn ratchet(
        &mut self,
        validate: impl Fn(&At<'_, '_>, &mut Self),
        stored: Option<&Value>,
        new: &At<'_, '_>,
    ) {
        let (listed, unlisted) = (self.causes.len(), self.unlisted);
        validate(new, self);
        if self.causes.len() <= listed {
            return;
        }
        let Some(stored) = stored else {
            return;
        };
        self.causes.truncate(listed);
        self.unlisted = unlisted;
        for (is_recording, object) in [(true, &At::root(stored)), (false, new)] {
            let counts = self.stored.take().map(|known| known.counts).unwrap_or_default();
            self.stored = Some(StoredErrors { is_recording, counts });
            validate(object, self);
        }
        self.stored = None;
    }

    /// Requires the string to have at most `bytes_max` bytes.
    pub(crate) fn at_most_bytes(&mut self, at: &At<'_, '_>, bytes_max: usize) {
        if at.text().len() > bytes_max {
            self.too_long(at, bytes_max);
        }
    }

    /// Reports a missing required field.
    pub(crate) fn required(&mut self, at: &At<'_, '_>, detail: &str) {
        self.add("FieldValueRequired", at, "Required value".into(), detail);
    }

    /// Reports an invalid value. `detail` states the requirement.
    pub(crate) fn invalid(&mut self, at: &At<'_, '_>, detail: &str) {
        match at.value {
            Some(value) => self.invalid_as(at, value, detail),
            None => self.invalid_as(at, "", detail),
        }
    }

    /// Like [`Errors::invalid`], but the message quotes the `shown` argument instead of the field's value.
    pub(crate) fn invalid_as(&mut self, at: &At<'_, '_>, shown: impl Serialize, detail: &str) {
        let shown = format!("Invalid value: {}", json(shown));
        self.add("FieldValueInvalid", at, shown, detail);
    }

    /// Reports one "Invalid value" error for each message in `problems`. `shown` is the value to quote.
    pub(crate) fn problems(&mut self, at: &At<'_, '_>, shown: &str, problems: &[&str]) {
        for problem in problems {
            self.invalid_as(at, shown, problem);
        }
    }

    /// Requires the string to have a format, such as that of a DNS label.
    pub(crate) fn check(&mut self, at: &At<'_, '_>, format: Format) {
        self.problems(at, at.text(), &format(at.text()));
    }

    /// Like [`Errors::check`], but a missing field passes.
    pub(crate) fn check_if_set(&mut self, at: &At<'_, '_>, format: Format) {
        if at.exists() {
            self.check(at, format);
        }
    }

    /// Like [`Errors::check`], but a missing or empty string passes.
    pub(crate) fn check_unless_empty(&mut self, at: &At<'_, '_>, format: Format) {
        if !at.text().is_empty() {
            self.check(at, format);
        }
    }

    /// Like [`Errors::check`], but reports a missing or empty string as "Required value".
    pub(crate) fn check_required(&mut self, at: &At<'_, '_>, format: Format) {
        self.non_empty(at);
        self.check_unless_empty(at, format);
    }

    /// Reports a missing or empty string as "Required value".
    pub(crate) fn non_empty(&mut self, at: &At<'_, '_>) {
        if at.text().is_empty() {
            self.required(at, "");
        }
    }

    /// Requires the integer, if present, to be at least 0.
    pub(crate) fn non_negative(&mut self, at: &At<'_, '_>) {
        if at.int().is_some_and(|number| number < 0) {
            self.invalid(at, "must be greater than or equal to 0");
        }
    }

    /// Requires the named fields to be the same in `old` and `new`.
    pub(crate) fn immutable(&mut self, old: &At<'_, '_>, new: &At<'_, '_>, names: &[&str]) {
        for name in names {
            if old.field(name).value() != new.field(name).value() {
                self.invalid(&new.field(name), "field is immutable");
            }
        }
    }

    /// Adds the string to `seen`, and reports a duplicate if it was there already.
    pub(crate) fn unique<'v>(&mut self, at: &At<'_, 'v>, seen: &mut BTreeSet<&'v str>) {
        if !seen.insert(at.text()) {
            self.duplicate(at, at.text());
        }
    }

    /// Reports a duplicate value.
    pub(crate) fn duplicate(&mut self, at: &At<'_, '_>, shown: impl Serialize) {
        let shown = format!("Duplicate value: {}", json(shown));
        self.add("FieldValueDuplicate", at, shown, "");
    }

    /// Reports a reference to something that does not exist.
    pub(crate) fn not_found(&mut self, at: &At<'_, '_>) {
        let shown = format!("Not found: {}", json(at.text()));
        self.add("FieldValueNotFound", at, shown, "");
    }

    /// Requires the value to be one of `words`.
    pub(crate) fn one_of(&mut self, at: &At<'_, '_>, words: &[&str]) {
        if !words.contains(&at.text()) {
            self.not_supported(at, words);
        }
    }

    /// Requires the value, if present, to be one of `words`.
    pub(crate) fn one_of_if_set(&mut self, at: &At<'_, '_>, words: &[&str]) {
        if at.exists() {
            self.one_of(at, words);
        }
    }

    /// Reports an unsupported string and lists the supported ones.
    pub(crate) fn not_supported(&mut self, at: &At<'_, '_>, words: &[&str]) {
        self.unsupported(at, at.text(), words);
    }

    /// Reports an unsupported JSON value and lists the supported ones.
    pub(crate) fn none_of(&mut self, at: &At<'_, '_>, values: &[Value]) {
        self.unsupported(at, at.value, values);
    }

    fn unsupported(&mut self, at: &At<'_, '_>, shown: impl Serialize, values: &[impl Serialize]) {
        let quoted: Vec<String> = values.iter().map(json).collect();
        let detail = format!("supported values: {}", quoted.join(", "));
        let shown = format!("Unsupported value: {}", json(shown));
        self.add("FieldValueNotSupported", at, shown, &detail);
    }

    /// Reports a well-formed value that is not allowed in this context.
    pub(crate) fn forbidden(&mut self, at: &At<'_, '_>, detail: &str) {
        self.add("FieldValueForbidden", at, "Forbidden".into(), detail);
    }

    /// Reports the field as forbidden if it is present.
    pub(crate) fn forbidden_if_set(&mut self, at: &At<'_, '_>, detail: &str) {
        if at.exists() {
            self.forbidden(at, detail);
        }
    }

    /// Reports a value longer than `bytes_max` bytes.
    pub(crate) fn too_long(&mut self, at: &At<'_, '_>, bytes_max: usize) {
        let detail = format!("may not be more than {bytes_max} bytes");
        self.add("FieldValueTooLong", at, "Too long".into(), &detail);
    }

    /// Reports a list or map with more than `items_max` items.
    pub(crate) fn too_many(&mut self, at: &At<'_, '_>, items_max: usize) {
        let shown = format!("Too many: {}", at.len());
        let detail = format!("must have at most {items_max} items");
        self.add("FieldValueTooMany", at, shown, &detail);
    }

    fn add(&mut self, reason: &str, at: &At<'_, '_>, mut message: String, detail: &str) {
        if !detail.is_empty() {
            message.push_str(": ");
            message.push_str(detail);
        }
        // Kubernetes prints the root path as `[]`.
        let field = if matches!(at.part, Part::Root) { "[]".into() } else { at.to_string() };
        let cause = Cause { reason: reason.into(), message, field };
        if self.stored.as_mut().is_some_and(|stored| stored.absorbs(&cause, at.value)) {
            return;
        }
        if self.causes.len() >= CAUSES_MAX {
            self.unlisted += 1;
        } else if !self.causes.contains(&cause) {
            self.causes.push(cause);
        }
    }

    /// Whether no error has been reported.
    pub(crate) fn is_empty(&self) -> bool {
        self.causes.is_empty()
    }

    /// Whether a field is missing, too large, or has the wrong type or an unsupported value.
    pub(crate) fn has_structural_error(&self) -> bool {
        self.causes.iter().any(|cause| {
            !matches!(
                &*cause.reason,
                "FieldValueInvalid" | "FieldValueDuplicate" | "FieldValueForbidden"
            )
        })
    }

    /// Reports a value of the wrong type or format.
    pub(crate) fn wrong_type(&mut self, at: &At<'_, '_>, shown: &str, wanted: &str) {
        let detail = format!("{at} in body must be of type {wanted}: {shown:?}");
        self.add("FieldValueTypeInvalid", at, format!("Invalid value: {}", json(shown)), &detail);
    }

    /// Each error as `field: message`.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        self.causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message))
    }

    /// Refuses the request with `status`, whatever else is reported.
    pub(crate) fn abort(&mut self, status: Status) {
        self.aborted = Some(status.into());
    }

    /// Converts the collected errors into a result.
    ///
    /// # Errors
    /// 422 listing the invalid fields, if there are any.
    pub(crate) fn into_result(self, kind: Kind, name: &str) -> Result<(), Status> {
        if let Some(status) = self.aborted {
            return Err(*status);
        }
        let (mut causes, unlisted) = (self.causes, self.unlisted);
        if causes.is_empty() {
            return Ok(());
        }
        if unlisted > 0 {
            causes.push(Cause {
                reason: "FieldValueTooMany".into(),
                message: format!("Too many: {unlisted} more problems are not listed"),
                field: "[]".into(),
            });
        }
        Err(Status::invalid(kind, name, causes))
    }
}

fn json(shown: impl Serialize) -> String {
    serde_json::to_string(&shown).unwrap_or_default()
}
