//! Determines the field manager of a write request, for `managedFields`. Error messages match Kubernetes'.

use http::header::USER_AGENT;
use skiff_api::Reason;
use skiff_engine::admit::ownership::Writer;

use super::request::{Call, Verb};
use crate::http::negotiate::{self, BodyType};
use crate::http::response::{Refused, refuse};

/// Maximum length of a field manager's name, in bytes.
const MANAGER_BYTES_MAX: usize = 128;

/// Determines the field manager that will own the fields that the request writes. Agents and servers own no fields.
///
/// # Errors
/// 422 for an invalid field manager name, or for an apply request without one.
pub(super) fn writer(call: &Call) -> Result<Writer<'_>, Refused> {
    if is_apply(call) {
        return manager(call).map(|_| Writer::Applier);
    }
    if call.who.node().is_some() || call.who.is_server() {
        return Ok(Writer::Skiff);
    }
    if call.verb == Verb::Patch && call.query.all("force").next().is_some() {
        let why = "Forbidden: may not be specified for non-apply patch";
        return Err(invalid(call, "force", why));
    }
    let named = named(call)?;
    Ok(Writer::Client(named.unwrap_or_else(|| program(&call.headers))))
}

/// The field manager of a server-side apply request.
///
/// # Errors
/// 422 if the request specifies none.
pub(super) fn manager(call: &Call) -> Result<&str, Refused> {
    let why = "Required value: is required for apply patch";
    named(call)?.ok_or_else(|| invalid(call, "fieldManager", why))
}

fn is_apply(call: &Call) -> bool {
    let is_apply = || negotiate::body_type(&call.headers).is_ok_and(|of| of == BodyType::Apply);
    call.verb == Verb::Patch && is_apply()
}

fn named(call: &Call) -> Result<Option<&str>, Refused> {
    let Some(name) = call.query.get("fieldManager") else {
        return Ok(None);
    };
    if name.len() > MANAGER_BYTES_MAX {
        let why = format!("Too long: may not be more than {MANAGER_BYTES_MAX} bytes");
        return Err(invalid(call, "fieldManager", &why));
    }
    if let Some((position, wrong)) =
        name.char_indices().find(|(_, character)| character.is_control())
    {
        let code = u32::from(wrong);
        let why = format!(
            "Invalid value: {name:?}: invalid character U+{code:04X} (at position {position})"
        );
        return Err(invalid(call, "fieldManager", &why));
    }
    Ok(Some(name))
}

/// The program name in the User-Agent header: `kubectl` for `kubectl/v1.37.0 (linux/amd64)`.
pub(super) fn program(headers: &http::HeaderMap) -> &str {
    let agent = headers.get(USER_AGENT);
    let agent = agent.and_then(|agent| agent.to_str().ok()).unwrap_or("");
    let name = agent.split('/').next().unwrap_or("");
    // Header text is ASCII, so any byte offset is a character boundary.
    let name = name.get(..MANAGER_BYTES_MAX).unwrap_or(name);
    if name.is_empty() { "unknown" } else { name }
}

fn invalid(call: &Call, field: &str, why: &str) -> Refused {
    let options = match call.verb.as_str() {
        "create" => "CreateOptions",
        "patch" => "PatchOptions",
        _ => "UpdateOptions",
    };
    let message = format!("{options}.meta.k8s.io \"\" is invalid: {field}: {why}");
    refuse(Reason::Invalid, message)
}
