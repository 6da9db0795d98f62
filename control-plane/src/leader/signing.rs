//! Reconciles CertificateSigningRequests: issues a user certificate once a request is approved, and deletes old
//! requests.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skiff_api::{Millis, Object};
use skiff_engine::kinds::{CLIENT_SIGNER, has_verdict};
use skiff_engine::{Draft, Stamper, Write};
use skiff_objects::{CertificateSigningRequest, CertificateSigningRequestSpec, Condition};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;

use crate::identity::authn::users;
use crate::identity::pki::Ca;

/// Maximum certificate lifetime, as in Kubernetes.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// A request is deleted this long after its creation or last decision.
const RETENTION: Duration = Duration::from_secs(24 * 3600);
const USAGES: [&str; 3] = ["client auth", "digital signature", "key encipherment"];

/// Returns the write that signs, fails or deletes a request, if one is due.
pub(crate) fn reconcile(request: &Object, ca: &Ca, stamper: &mut Stamper) -> Option<Write> {
    let draft = Draft::of(request);
    let mut conditions = CertificateSigningRequest::of(&draft.value).status().conditions().to_vec();
    let decided = conditions.iter().filter_map(|condition| condition.last_update_time());
    let last_change = decided.fold(request.meta().created, Millis::max);
    if stamper.at().since(last_change) > RETENTION {
        return Some(Write::remove(request));
    }
    let value = CertificateSigningRequest::of(&draft.value);
    let is_due = value.spec().signer_name() == CLIENT_SIGNER
        && has_verdict(value, "Approved")
        && !has_verdict(value, "Failed")
        && value.status().certificate().is_empty();
    if !is_due {
        return None;
    }
    match sign(value.spec(), ca, stamper) {
        Ok((certificate, record)) => {
            let status =
                json!({"conditions": conditions, "certificate": STANDARD.encode(certificate)});
            let issued = draft.with("status", status).write()?;
            Some(issued.and(Write::create(record)))
        }
        Err(why) => {
            conditions.push(Condition(
                json!({"type": "Failed", "status": "True", "reason": "SignerValidationFailure",
                "message": why, "lastUpdateTime": stamper.at().rfc3339()}),
            ));
            draft.with("status", json!({"conditions": conditions})).write()
        }
    }
}

/// Signs the request. Returns the PEM certificate and its user record.
fn sign(
    spec: &CertificateSigningRequestSpec,
    ca: &Ca,
    stamper: &mut Stamper,
) -> Result<(String, Object), String> {
    const UNREADABLE: &str = "spec.request must be a PKCS #10 request in PEM with a valid signature and only known extensions";
    let usages: Vec<&str> = spec.usages().iter().collect();
    if !usages.contains(&"client auth") || !usages.iter().all(|usage| USAGES.contains(usage)) {
        return Err(format!(
            "spec.usages must include \"client auth\" and may only contain {USAGES:?}"
        ));
    }
    let pem = STANDARD.decode(spec.request()).map_err(|_| UNREADABLE)?;
    let (_, block) = x509_parser::pem::parse_x509_pem(&pem).map_err(|_| UNREADABLE)?;
    let (_, request) =
        X509CertificationRequest::from_der(&block.contents).map_err(|_| UNREADABLE)?;
    let subject = &request.certification_request_info.subject;
    // Require exactly one common name. With several, the approver's tool might show a different one than the
    // certificate is issued for.
    let names: Vec<_> = subject.iter_common_name().map(|name| name.as_str()).collect();
    let [Ok(user)] = names[..] else {
        return Err("the subject must have exactly one common name".to_owned());
    };
    let groups: Vec<&str> = subject.iter_organization().flat_map(|group| group.as_str()).collect();
    for name in groups.iter().chain([&user]) {
        users::check_name(name)?;
    }
    let life = spec
        .expiration_seconds_json()
        .as_u64()
        .map_or(LIFETIME_MAX, Duration::from_secs)
        .min(LIFETIME_MAX);
    let record = users::record(user, &groups, life, ca, stamper);
    let pem = String::from_utf8_lossy(&pem);
    let certificate = ca.sign_client(&pem, user, &record.key().name, life);
    Ok((certificate.map_err(|_| UNREADABLE)?, record))
}
