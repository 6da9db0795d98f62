//! Validation shared by ConfigMaps and Secrets: the size limit and immutability.

use crate::object::field::{At, Errors};

/// Size limit of all of an object's values together, in bytes.
pub(super) const BYTES_MAX: usize = 1 << 20;

const IMMUTABLE: &str = "field is immutable when `immutable` is set";

/// If the old object is immutable, rejects changes to its contents and to `immutable` itself.
pub(super) fn validate_immutable(
    old: &At<'_, '_>,
    new: &At<'_, '_>,
    contents: &[&str],
    errors: &mut Errors,
) {
    if !old.field("immutable").is_true() {
        return;
    }
    if !new.field("immutable").is_true() {
        errors.forbidden(&new.field("immutable"), IMMUTABLE);
    }
    for name in contents {
        if old.field(name).value() != new.field(name).value() {
            errors.forbidden(&new.field(name), IMMUTABLE);
        }
    }
}

/// The decoded length of a base64 string, in bytes.
pub(super) fn decoded_len(text: &str) -> usize {
    let padding = text.bytes().rev().take_while(|b| *b == b'=').count();
    (text.len() / 4 * 3).saturating_sub(padding)
}
