//! Validates security contexts, sysctls and the use of host namespaces.

use std::collections::BTreeSet;

use super::volume::no_backsteps;
use crate::object::field::{At, Errors};

const PROFILES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];
const GROUP_POLICIES: [&str; 2] = ["Merge", "Strict"];
const VOLUME_POLICIES: [&str; 2] = ["Always", "OnRootMismatch"];
const PROC_MOUNTS: [&str; 2] = ["Default", "Unmasked"];

/// Maximum length of a sysctl name.
const SYSCTL_MAX: usize = 253;

/// Validates the pod-level security context and host namespace settings.
pub(super) fn pod(spec: &At<'_, '_>, errors: &mut Errors) {
    let context = spec.field("securityContext");
    both(&context, errors);
    errors.one_of_if_set(&context.field("supplementalGroupsPolicy"), &GROUP_POLICIES);
    errors.one_of_if_set(&context.field("fsGroupChangePolicy"), &VOLUME_POLICIES);
    errors.one_of_if_set(&context.field("seLinuxChangePolicy"), &["MountOption", "Recursive"]);
    sysctls(spec, &context.field("sysctls"), errors);
    let (host, shared) = (spec.field("hostPID"), spec.field("shareProcessNamespace"));
    if host.is_true() && shared.is_true() {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.invalid(&shared, detail);
    }
    if has_user_namespace(spec) {
        for name in ["hostNetwork", "hostPID", "hostIPC"] {
            if spec.field(name).is_true() {
                errors.forbidden(&spec.field(name), "when `hostUsers` is false");
            }
        }
    }
}

/// Validates a container's security context.
pub(super) fn container(spec: &At<'_, '_>, context: &At<'_, '_>, errors: &mut Errors) {
    both(context, errors);
    let escalation = context.field("allowPrivilegeEscalation");
    if context.field("privileged").is_true() && escalation.exists() && !escalation.is_true() {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
        errors.invalid_as(context, context.value(), detail);
    }
    let capabilities = context.field("capabilities");
    let is_admin =
        capabilities.field("add").each().any(|capability| capability.text() == "CAP_SYS_ADMIN");
    if is_admin && escalation.exists() && !escalation.is_true() {
        let detail =
            "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
        errors.invalid(context, detail);
    }
    let proc = context.field("procMount");
    errors.one_of_if_set(&proc, &PROC_MOUNTS);
    if proc.text() == "Unmasked" && !has_user_namespace(spec) {
        errors.invalid(&proc, "`hostUsers` must be false to use `Unmasked`");
    }
}

fn has_user_namespace(spec: &At<'_, '_>) -> bool {
    let users = spec.field("hostUsers");
    users.exists() && !users.is_true()
}

/// Validates the fields common to pod and container security contexts.
fn both(context: &At<'_, '_>, errors: &mut Errors) {
    for name in ["runAsUser", "runAsGroup", "fsGroup"] {
        number(&context.field(name), errors);
    }
    for group in context.field("supplementalGroups").each() {
        number(&group, errors);
    }
    profile(&context.field("seccompProfile"), "seccomp", errors);
    profile(&context.field("appArmorProfile"), "AppArmor", errors);
}

/// Validates a user or group ID.
fn number(at: &At<'_, '_>, errors: &mut Errors) {
    let is_wrong = |id: i64| !(0..=i64::from(i32::MAX)).contains(&id);
    if at.int().is_some_and(is_wrong) {
        errors.invalid(at, "must be between 0 and 2147483647, inclusive");
    }
}

fn profile(profile: &At<'_, '_>, of: &str, errors: &mut Errors) {
    if !profile.exists() {
        return;
    }
    let (kind, name) = (profile.field("type"), profile.field("localhostProfile"));
    match kind.text() {
        "" => errors.required(&kind, &format!("type is required when {of} profile is set")),
        "Localhost" if name.text().trim().is_empty() => {
            errors.required(&name, &format!("must be set when {of} type is Localhost"));
        }
        "Localhost" if name.text().starts_with('/') => {
            errors.invalid(&name, "must be a relative path");
        }
        "Localhost" => no_backsteps(&name, errors),
        known if !PROFILES.contains(&known) => errors.not_supported(&kind, &PROFILES),
        _ if name.exists() => {
            errors.invalid(&name, &format!("can only be set when {of} type is Localhost"));
        }
        _ => {}
    }
}

fn sysctls(spec: &At<'_, '_>, sysctls: &At<'_, '_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for sysctl in sysctls.each() {
        let name = sysctl.field("name");
        if name.text().is_empty() {
            errors.required(&name, "");
            continue;
        }
        if !is_sysctl(name.text()) {
            let detail =
                format!("must have at most {SYSCTL_MAX} characters and match regex {SYSCTL}");
            errors.invalid(&name, &detail);
        }
        // Sysctl names may use `/` or `.` as the separator.
        let spelled = name.text().replace('/', ".");
        for (beginning, host) in [
            ("net.", "hostNetwork"),
            ("kernel.shm", "hostIPC"),
            ("kernel.msg", "hostIPC"),
            ("kernel.sem", "hostIPC"),
            ("fs.mqueue.", "hostIPC"),
        ] {
            if spelled.starts_with(beginning) && spec.field(host).is_true() {
                errors.invalid(&name, &format!("may not be specified when '{host}' is true"));
            }
        }
        if !seen.insert(spelled) {
            errors.duplicate(&name, name.text());
        }
    }
}

/// Kubernetes' regular expression for sysctl names, quoted in the error message.
const SYSCTL: &str = r"^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*([a-z0-9][-_a-z0-9]*)?[a-z0-9]$";

fn is_sysctl(name: &str) -> bool {
    let is_inner = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    name.len() <= SYSCTL_MAX
        && name.split(['.', '/']).all(|part| {
            part.starts_with(is_inner)
                && part.ends_with(is_inner)
                && part.chars().all(|letter| is_inner(letter) || matches!(letter, '-' | '_'))
        })
}
