//! Interprets a webhook's response. Messages use kube-apiserver's wording.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize as _;
use serde_json::Value;
use skiff_api::json::{at, flag, int, items, text};
use skiff_api::schema::{self, Type, WrongType};
use skiff_api::{Details, Reason, Resource, Status};

use super::{Attempt, Match};
use crate::object::patch::{self, Dialect};

/// Limits on the number and length of one webhook's warnings. Warnings are returned as HTTP headers, and clients limit
/// the total header size.
const WARNINGS_MAX: usize = 16;
const WARNING_LETTERS_MAX: usize = 512;

/// A webhook's parsed response. The default allows the write unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The error for the client, if the write is denied.
    pub denial: Option<Status>,
    /// Warnings for the client, whether the write is allowed or not.
    pub warnings: Vec<String>,
    /// The operations of a JSON patch.
    pub patch: Vec<Value>,
}

impl Verdict {
    /// Parses the response to the review with this UID.
    ///
    /// # Errors
    /// Why the body is not a valid response. The call then counts as failed.
    pub fn read(from: &Match<'_>, uid: &str, body: &[u8]) -> Result<Self, String> {
        let review: Value = serde_json::from_slice(body).map_err(|err| err.to_string())?;
        let response = review.get("response").ok_or("webhook response was absent")?;
        let found = text(response, "/uid");
        if found != uid && from.hook.review_version == "v1" {
            return Err(format!("expected response.uid={uid:?}, got {found:?}"));
        }
        let patch = match text(response, "/patch") {
            "" => None,
            _ if !from.is_mutating => {
                return Err("validating webhook may not return response.patch".into());
            }
            patch => {
                let patch =
                    STANDARD.decode(patch).map_err(|err| format!("response.patch: {err}"))?;
                serde_json::from_slice(&patch).map_err(|err| format!("response.patch: {err}"))?
            }
        };
        let warnings = items(response, "/warnings")
            .iter()
            .filter_map(Value::as_str)
            .map(|warning| warning.chars().take(WARNING_LETTERS_MAX).collect());
        Ok(Self {
            denial: (!flag(response, "/allowed"))
                .then(|| denial(&from.hook.name, at(response, "/status"))),
            warnings: warnings.take(WARNINGS_MAX).collect(),
            patch: patch.unwrap_or_default(),
        })
    }

    /// The verdict for a failed call, according to the webhook's `failurePolicy`.
    #[must_use]
    pub fn failed(from: &Match<'_>, why: &str) -> Self {
        let why = format!("failed calling webhook {:?}: {why}", from.hook.name);
        Self { denial: (!from.hook.fails_open).then(|| internal(&why)), ..Self::default() }
    }
}

impl Attempt<'_> {
    /// Applies a webhook's patch to the object and drops unknown fields.
    ///
    /// # Errors
    /// 500 if the patch does not apply or the result is not a valid object of the kind.
    pub fn patched(
        &self,
        by: &Match<'_>,
        object: &Value,
        patch: Vec<Value>,
    ) -> Result<Value, Status> {
        let wrong = |why: String| {
            internal(&format!(
                "cannot apply the patch of admission webhook {:?}: {why}",
                by.hook.name
            ))
        };
        let patched =
            patch::apply(Dialect::Json, Type::any(), self.shown(&by.of, object), patch.into());
        let mut patched = patched.map_err(|err| wrong(err.to_string()))?;
        self.conform_mutated(&by.of, object, &mut patched).map_err(|err| wrong(err.to_string()))?;
        Ok(patched)
    }

    /// The schema of the request's body in a version.
    pub(in crate::admit) fn body_schema<'r>(&self, version: &'r Resource) -> Type<'r> {
        if self.is_of_own_kind() {
            return version.schema();
        }
        let known = match version.body_kind(self.part) {
            ("", version, kind) => schema::of(version, kind),
            (group, version, kind) => schema::of(&format!("{group}/{version}"), kind),
        };
        known.unwrap_or_else(Type::any)
    }

    /// Checks what a webhook or a policy has made of `object` in its `version`, and converts that to the version used
    /// for admission. Returns the unknown fields that it has dropped.
    pub(in crate::admit) fn conform_mutated(
        &self,
        version: &Resource,
        object: &Value,
        mutated: &mut Value,
    ) -> Result<Vec<String>, Malformed> {
        if !object.is_object() || !mutated.is_object() {
            return Err(Malformed::NotAnObject);
        }
        let unknown = match version.custom().filter(|_| self.is_of_own_kind()) {
            Some(custom) => custom.structure.prune(mutated),
            None => self.body_schema(version).conform(mutated),
        };
        let unknown = unknown.map_err(Malformed::WrongType)?;
        if self.is_of_own_kind() {
            version.convert(mutated, &self.of.internal());
            let schema = self.of.kind().schema();
            if let Some(defect) = schema.new_defect(object, &schema.defects(mutated)) {
                return Err(Malformed::Defect(defect.message.clone()));
            }
        }
        Ok(unknown)
    }
}

/// Why a mutated object is not an object of its kind.
#[derive(Clone, Debug, thiserror::Error)]
pub(in crate::admit) enum Malformed {
    #[error("the original or the patched value is not an object")]
    NotAnObject,
    #[error(transparent)]
    WrongType(WrongType),
    #[error("{0}")]
    Defect(String),
}

fn internal(why: &str) -> Status {
    Status::failure(Reason::InternalError, format!("Internal error occurred: {why}"))
}

fn denial(name: &str, status: &Value) -> Status {
    let reason = text(status, "/reason");
    let why = match (text(status, "/message"), reason) {
        ("", "") => " without explanation".to_owned(),
        ("", why) | (why, _) => format!(": {why}"),
    };
    let message = format!("admission webhook {name:?} denied the request{why}");
    let code = u16::try_from(int(status, "/code")).ok();
    Status {
        code: code.filter(|code| (400..600).contains(code)).unwrap_or(400),
        reason: reason.to_owned(),
        details: Some(Details::deserialize(at(status, "/details")).unwrap_or_default()),
        ..Status::failure(Reason::BadRequest, message)
    }
}
