//! Findings about certificates that expire soon: those of users, in TLS Secrets, and the cluster's CA. The caller parses them.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::finding::{Cause, Finding, Reference, Severity};
use skiff_api::identity::USER_RECORD;
use skiff_api::k8s_openapi::api::core::v1::ConfigMap;
use skiff_api::{Kind, Millis, Object};
use skiff_engine::State;
use skiff_objects::Parse as _;

use crate::observe::Certificate;
use crate::problem::warning;
use crate::text::{command, human};

const DAY_SECONDS: u64 = 24 * 3600;
/// How long before its expiry a certificate becomes a finding.
const NOTICE: Duration = Duration::from_secs(14 * DAY_SECONDS);
/// The same for the cluster's CA, whose rotation must be planned.
const CA_NOTICE: Duration = Duration::from_secs(90 * DAY_SECONDS);
/// Annotations of Secrets that Skiff or cert-manager renews, by default when a third of the lifetime is left.
const RENEWED_BY: [&str; 2] = ["gateway.skiff.io/acme-hosts", "cert-manager.io/certificate-name"];

pub(super) fn of_secret(
    secret: &Object,
    certificate: &Certificate,
    now: Millis,
) -> Option<Finding> {
    let key = secret.key();
    let end = Millis(certificate.not_after_millis);
    if RENEWED_BY.iter().any(|name| secret.annotation(name).is_some()) {
        let lifetime = end.since(Millis(certificate.not_before_millis));
        let remedy = format!(
            "Its automatic renewal is late. Find out why: skiff events -n {} --types Warning",
            key.namespace
        );
        return expiring(key.into(), end, NOTICE.min(lifetime / 4), remedy, now);
    }
    let delete = command("delete", key);
    let remedy = format!("Put a new certificate into the Secret. If it is unused: {delete}");
    expiring(key.into(), end, NOTICE, remedy, now)
}

/// A finding for each user whose last certificate expires soon. One that was issued for a short time is meant to.
pub(super) fn of_users(state: &State, now: Millis) -> Vec<Finding> {
    let mut last: BTreeMap<String, (Millis, &Object)> = BTreeMap::new();
    for record in state.list(Kind::ConfigMap, Some("kube-system")) {
        if let Some((user, end)) = user_record(record)
            && last.get(&user).is_none_or(|(other, _)| *other < end)
        {
            last.insert(user, (end, record));
        }
    }
    let finding = |(user, (end, record)): (String, (Millis, &Object))| {
        let remedy = "Issue a new one with `skiff user add`, and the groups that `skiff user list` shows. If it is unused, \
                      remove it with `skiff user revoke`.";
        let mut finding = expiring(record.key().into(), end, NOTICE, remedy.to_owned(), now)?;
        finding.evidence = format!("User {user:?}: {}", finding.evidence);
        if end.since(record.meta().created) <= NOTICE {
            finding.severity = Severity::Info;
        }
        Some(finding)
    };
    last.into_iter().filter_map(finding).collect()
}

/// The user of a certificate's record, and the end of its validity.
fn user_record(record: &Object) -> Option<(String, Millis)> {
    record.meta().labels.get(USER_RECORD)?;
    let mut data = skiff_api::typed::<ConfigMap>(&record.to_value()).ok()?.data?;
    Some((data.remove("user")?, Millis::parse(data.get("expires")?)?))
}

pub(super) fn of_ca(end: Millis, now: Millis) -> Option<Finding> {
    let remedy = "Rotate the cluster's CA: skiff cluster rotate-ca".to_owned();
    expiring(Reference::cluster(), end, CA_NOTICE, remedy, now)
}

fn expiring(
    object: Reference,
    end: Millis,
    notice: Duration,
    remedy: String,
    now: Millis,
) -> Option<Finding> {
    let left = end.since(now);
    let (severity, evidence) = if left.is_zero() {
        (Severity::Critical, format!("The certificate expired at {end}."))
    } else {
        let evidence = format!("The certificate expires in {}, at {end}.", human(left));
        (Severity::Warning, evidence)
    };
    (left < notice || left.is_zero()).then(|| Finding {
        severity,
        since: Some(end.before(notice).rfc3339()),
        ..warning(Cause::CertificateExpiring, object, &evidence, remedy)
    })
}
