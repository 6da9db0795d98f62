//! The controls that the `restricted` level adds to `baseline`.

use super::Violation;
use super::baseline::{self, is};
use crate::policy::pod_security::inspect::{Found, Pod, named, plural, quote, strings};

pub(super) fn privilege_escalation(pod: &Pod<'_>) -> Option<Violation> {
    let found = pod.containers(|container| {
        let allowed = container.security_context().allow_privilege_escalation_json();
        missing(*allowed == false)
    });
    Violation::by(&found, "allowPrivilegeEscalation != false", |by, _| {
        format!("{by} must set securityContext.allowPrivilegeEscalation=false")
    })
}

pub(super) fn capabilities(pod: &Pod<'_>) -> Option<Violation> {
    let keeping = pod.containers(|container| {
        let mut dropped = strings(container.security_context().capabilities().drop());
        missing(dropped.any(|name| name == "ALL"))
    });
    let mut details = Vec::new();
    if !keeping.is_empty() {
        let by = keeping.by();
        details.push(format!("{by} must set securityContext.capabilities.drop=[\"ALL\"]"));
    }
    details.extend(baseline::added_capabilities(pod, &["NET_BIND_SERVICE"]));
    (!details.is_empty()).then(|| Violation::new("unrestricted capabilities", details.join("; ")))
}

pub(super) fn volumes(pod: &Pod<'_>) -> Option<Violation> {
    const ALLOWED: [&str; 9] = [
        "configMap",
        "csi",
        "downwardAPI",
        "emptyDir",
        "ephemeral",
        "image",
        "persistentVolumeClaim",
        "projected",
        "secret",
    ];
    let (mut names, mut types) = (Vec::new(), Vec::new());
    for volume in pod.spec.volumes().iter() {
        let fields = volume.as_object().into_iter().flatten();
        let mut sources = fields.map(|(name, _)| name).filter(|name| *name != "name");
        if let Some(source) = sources.find(|source| !ALLOWED.contains(&source.as_str())) {
            names.push(volume.name());
            types.push(source);
        }
    }
    types.sort_unstable();
    types.dedup();
    (!names.is_empty()).then(|| {
        let use_ = if names.len() == 1 { "uses" } else { "use" };
        let what = plural("restricted volume type", types.len());
        let detail = format!("{} {use_} {what} {}", named("volume", &names), quote(&types));
        Violation::new("restricted volume types", detail)
    })
}

pub(super) fn non_root(pod: &Pod<'_>) -> Option<Violation> {
    const REASON: &str = "runAsNonRoot != true";
    let against = pod.contexts(|context| is(context.run_as_non_root_json(), false));
    let against = Violation::by(&against, REASON, |by, _| {
        format!("{by} must not set securityContext.runAsNonRoot=false")
    });
    against.or_else(|| {
        let unset = without(pod, "runAsNonRoot");
        Violation::by(&unset, REASON, |by, _| {
            format!("pod or {by} must set securityContext.runAsNonRoot=true")
        })
    })
}

pub(super) fn root_user(pod: &Pod<'_>) -> Option<Violation> {
    let found = pod.contexts(|context| is(context.run_as_user_json(), 0));
    Violation::by(&found, "runAsUser=0", |by, _| format!("{by} must not set runAsUser=0"))
}

pub(super) fn seccomp(pod: &Pod<'_>) -> Option<Violation> {
    baseline::seccomp(pod).or_else(|| {
        let unset = without(pod, "seccompProfile");
        Violation::by(&unset, "seccompProfile", |by, _| {
            format!(
                "pod or {by} must set securityContext.seccompProfile.type to \
                 \"RuntimeDefault\" or \"Localhost\""
            )
        })
    })
}

/// The containers for which `setting` is in neither their own nor the pod's security context.
fn without<'a>(pod: &Pod<'a>, setting: &str) -> Found<'a> {
    let of_pod = !pod.spec.security_context()[setting].is_null();
    pod.containers(|container| missing(of_pod || !container.security_context()[setting].is_null()))
}

/// The check result for a required setting: an empty list if the container has the setting, otherwise one empty string,
/// which marks the container as violating.
fn missing(has: bool) -> Vec<String> {
    if has { Vec::new() } else { vec![String::new()] }
}
