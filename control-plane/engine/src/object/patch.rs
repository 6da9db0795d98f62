//! The three patch formats of the Kubernetes API, as pure functions. Patching is independent of admission: the result
//! is defaulted and validated like any other object. Recursion is limited to [`DEPTH_MAX`], and the growth of the
//! result is limited too.

mod json;
mod merge;
mod strategic;

#[cfg(test)]
mod tests;

use serde_json::Value;
use skiff_api::schema::Type;
use skiff_api::{Reason, Status};

/// Maximum nesting depth before and after a patch. Matches the JSON parser's limit.
pub const DEPTH_MAX: usize = 128;

/// The format of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// RFC 6902, `application/json-patch+json`: a list of operations.
    Json,
    /// RFC 7386, `application/merge-patch+json`: lists are replaced, null deletes.
    Merge,
    /// `application/strategic-merge-patch+json`: lists are merged by their items' merge key.
    Strategic,
}

/// Why a patch could not be applied, in kube-apiserver's wording.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The patch is malformed, regardless of the object: 400.
    #[error("{0}")]
    Malformed(String),
    /// The patch cannot be applied to this object: 422.
    #[error("{0}")]
    DoesNotApply(String),
    /// The `test` operation at this path is false: 422.
    #[error("testing value {0} failed: test failed")]
    TestFailed(String),
    /// The patch exceeds a limit on work or result size: 413.
    #[error("{0}")]
    TooLarge(String),
}

/// Applies a patch to an object. `of` is the object's schema.
///
/// # Errors
/// The patch is malformed, does not apply, or exceeds a limit. No partial result is returned.
pub fn apply(
    dialect: Dialect,
    of: Type<'_>,
    object: Value,
    patch: Value,
) -> Result<Value, PatchError> {
    match dialect {
        Dialect::Json => json::apply(object, patch),
        Dialect::Merge => merge::apply(object, patch),
        Dialect::Strategic => strategic::apply(object, patch, of),
    }
}

/// Go's name for a value's type, for error messages.
fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}

/// The error for a patch that is not the expected `map` or `slice`.
fn wrong_type(expected: &str, patch: &Value) -> PatchError {
    let found = type_name(patch);
    PatchError::Malformed(format!(
        "error decoding patch: expected a {expected}, but received a {found}"
    ))
}

fn too_deep() -> PatchError {
    PatchError::TooLarge(format!("the patched object would nest deeper than {DEPTH_MAX} levels"))
}

impl From<PatchError> for Status {
    fn from(err: PatchError) -> Self {
        let reason = match err {
            PatchError::Malformed(_) => Reason::BadRequest,
            PatchError::DoesNotApply(_) | PatchError::TestFailed(_) => Reason::Invalid,
            PatchError::TooLarge(_) => Reason::RequestEntityTooLarge,
        };
        Self::failure(reason, err.to_string())
    }
}
