//! CertificateSigningRequests. The spec is immutable, and an approval, denial, failure or issued certificate cannot be
//! removed.

use std::collections::BTreeSet;

use serde_json::json;
use skiff_api::Object;
use skiff_api::json::at;
use skiff_objects::{CertificateSigningRequest, Parse as _};

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules, age};
use crate::object::edit::map;
use crate::object::field::{At, Errors};
use crate::object::names;

/// The signer for API client certificates, the only one that Skiff implements.
pub const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";
#[rustfmt::skip]
const USAGES: [&str; 23] = [
    "any", "cert sign", "client auth", "code signing", "content commitment", "crl sign", "data encipherment",
    "decipher only", "digital signature", "email protection", "encipher only", "ipsec end system", "ipsec tunnel",
    "ipsec user", "key agreement", "key encipherment", "microsoft sgc", "netscape sgc", "ocsp signing", "s/mime",
    "server auth", "signing", "timestamping",
];
const VERDICTS: [&str; 3] = ["Approved", "Denied", "Failed"];

pub(super) static RULES: Rules = Rules {
    name: names::path_segment,
    first_status: |_| Some(json!({})),
    keep: |old, new| drop(map(new).insert("spec".into(), at(old, "/spec").clone())),
    validate,
    validate_among: |_, old, new, errors| validate_status(old, new, errors),
    warn: |request, found| {
        let spec = request.field("spec");
        let signer = spec.field("signerName");
        if signer.text().starts_with("kubernetes.io/") && signer.text() != CLIENT_SIGNER {
            found.add(
                &signer,
                &format!("Skiff only issues certificates for the signer {CLIENT_SIGNER}"),
            );
        }
    },
    columns: &[
        NAME,
        AGE,
        Column::text_at("SignerName", "/spec/signerName"),
        Column::text_at("Requestor", "/spec/username"),
        Column::text("RequestedDuration", |request, _| {
            let seconds = CertificateSigningRequest::of(request).spec().expiration_seconds_opt();
            seconds
                .map_or("<none>".into(), |seconds| age::human(seconds.saturating_mul(1000)).into())
        }),
        Column::text("Condition", |request, _| {
            condition(CertificateSigningRequest::of(request)).into()
        }),
    ],
    selectable: &["spec.signerName"],
    ..PLAIN
};

/// Whether the request has a condition of this type: `Approved`, `Denied` or `Failed`.
#[must_use]
pub fn has_verdict(request: &CertificateSigningRequest, verdict: &str) -> bool {
    request.status().conditions().iter().any(|condition| condition.type_() == verdict)
}

fn condition(request: &CertificateSigningRequest) -> String {
    let mut words: Vec<&str> =
        VERDICTS.into_iter().filter(|verdict| has_verdict(request, verdict)).collect();
    if words.is_empty() {
        words.push("Pending");
    }
    if !request.status().certificate().is_empty() {
        words.push("Issued");
    }
    words.join(",")
}

fn validate(request: &At<'_, '_>, errors: &mut Errors) {
    let spec = request.field("spec");
    let [pem, signer, usages, life] =
        ["request", "signerName", "usages", "expirationSeconds"].map(|name| spec.field(name));
    errors.non_empty(&pem);
    if usages.len() == 0 {
        errors.required(&usages, "");
    }
    let mut seen = BTreeSet::new();
    for usage in usages.each() {
        errors.one_of(&usage, &USAGES);
        errors.unique(&usage, &mut seen);
    }
    let parts = signer.text().split_once('/');
    if parts
        .is_none_or(|(domain, path)| path.is_empty() || !names::dns_subdomain(domain).is_empty())
    {
        errors.invalid(
            &signer,
            "must be a fully qualified domain and path of the form 'example.com/signer-name'",
        );
    }
    if life.int().is_some_and(|seconds| seconds < 600) {
        errors.invalid(&life, "may not specify a duration less than 600 seconds (10 minutes)");
    }
}

fn validate_status(old: Option<&Object>, request: &At<'_, '_>, errors: &mut Errors) {
    let (Some(old), Some(new)) =
        (old.map(Object::parse::<CertificateSigningRequest>), request.value())
    else {
        return;
    };
    let status = request.field("status");
    let (conditions, certificate) = (status.field("conditions"), status.field("certificate"));
    for condition in conditions.each() {
        if VERDICTS.contains(&condition.field("type").text()) {
            errors.one_of(&condition.field("status"), &["True"]);
        }
    }
    for verdict in VERDICTS {
        if has_verdict(&old, verdict) && !has_verdict(CertificateSigningRequest::of(new), verdict) {
            errors.forbidden(
                &conditions,
                &format!("updates may not remove a condition of type {verdict:?}"),
            );
        }
    }
    if has_verdict(CertificateSigningRequest::of(new), "Approved")
        && has_verdict(CertificateSigningRequest::of(new), "Denied")
    {
        errors.forbidden(&conditions, "Approved and Denied conditions are mutually exclusive");
    }
    let issued = old.status().certificate();
    if !issued.is_empty() && issued != certificate.text() {
        errors.forbidden(&certificate, "updates may not modify existing certificate content");
    }
}
