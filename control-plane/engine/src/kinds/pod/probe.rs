//! Validates probes and lifecycle hooks: exactly one handler, and timings within range.

use crate::kinds::port::port;
use crate::object::field::{At, Errors};
use crate::object::names;

const SCHEMES: [&str; 2] = ["HTTP", "HTTPS"];

/// Linux signal names without the `SIG` prefix, excluding the real-time signals.
const SIGNALS: &str = "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR \
    QUIT SEGV STKFLT STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ";

/// Validates the probes and hooks of a regular or sidecar container.
pub(super) fn validate(spec: &At<'_, '_>, container: &At<'_, '_>, errors: &mut Errors) {
    for name in ["livenessProbe", "readinessProbe", "startupProbe"] {
        let probe = container.field(name);
        if !probe.exists() {
            continue;
        }
        handler(&probe, &["exec", "httpGet", "tcpSocket", "grpc"], errors);
        numbers(&probe, errors);
        let successes = probe.field("successThreshold");
        if name != "readinessProbe" && successes.int().is_some_and(|count| count != 1) {
            errors.invalid(&successes, "must be 1");
        }
        let grace = probe.field("terminationGracePeriodSeconds");
        if grace.exists() && name == "readinessProbe" {
            errors.invalid(&grace, "must not be set for readinessProbes");
        } else if grace.int().is_some_and(|seconds| seconds <= 0) {
            errors.invalid(&grace, "must be greater than 0");
        }
    }
    let lifecycle = container.field("lifecycle");
    for name in ["postStart", "preStop"] {
        let hook = lifecycle.field(name);
        if hook.exists() {
            handler(&hook, &["exec", "httpGet", "tcpSocket", "sleep"], errors);
            sleep(spec, &hook.field("sleep"), errors);
        }
    }
    let signal = lifecycle.field("stopSignal");
    if signal.exists() && !is_signal(signal.text()) {
        errors.invalid(&signal, "must be a Linux signal name, such as SIGTERM");
    }
}

/// Rejects probes and hooks on a non-sidecar init container.
pub(super) fn forbid(container: &At<'_, '_>, errors: &mut Errors) {
    for name in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
        let detail = "may not be set for init containers without restartPolicy=Always";
        errors.forbidden_if_set(&container.field(name), detail);
    }
}

/// Whether `name` is a Linux signal name, such as `SIGUSR1` or `SIGRTMIN+3`.
fn is_signal(name: &str) -> bool {
    let Some(name) = name.strip_prefix("SIG") else {
        return false;
    };
    let steps = name.strip_prefix("RTMIN+").or(name.strip_prefix("RTMAX-"));
    let is_step = |steps: &str| steps.parse().is_ok_and(|steps: u8| (1..=15).contains(&steps));
    ["RTMIN", "RTMAX"].contains(&name)
        || SIGNALS.split(' ').any(|known| known == name)
        || steps.is_some_and(is_step)
}

fn sleep(spec: &At<'_, '_>, sleep: &At<'_, '_>, errors: &mut Errors) {
    if let Some(seconds) = sleep.field("seconds").int()
        && let Some(grace) = spec.field("terminationGracePeriodSeconds").int()
        && !(0..=grace).contains(&seconds)
    {
        let detail =
            format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.invalid_as(sleep, seconds, &detail);
    }
}

fn numbers(probe: &At<'_, '_>, errors: &mut Errors) {
    const NAMES: [&str; 5] = [
        "initialDelaySeconds",
        "timeoutSeconds",
        "periodSeconds",
        "successThreshold",
        "failureThreshold",
    ];
    for name in NAMES {
        errors.non_negative(&probe.field(name));
    }
}

fn handler(at: &At<'_, '_>, kinds: &[&str], errors: &mut Errors) {
    let mut found = 0;
    for kind in kinds {
        let handler = at.field(kind);
        if !handler.exists() {
            continue;
        }
        found += 1;
        if found > 1 {
            errors.forbidden(&handler, "may not specify more than 1 handler type");
            continue;
        }
        match *kind {
            "exec" if handler.field("command").len() == 0 => {
                errors.required(&handler.field("command"), "");
            }
            "httpGet" => http_get(&handler, errors),
            "tcpSocket" | "grpc" => port(&handler.field("port"), errors),
            _ => {}
        }
    }
    if found == 0 {
        errors.required(at, "must specify a handler type");
    }
}

fn http_get(get: &At<'_, '_>, errors: &mut Errors) {
    let (path, scheme) = (get.field("path"), get.field("scheme"));
    errors.non_empty(&path);
    port(&get.field("port"), errors);
    errors.one_of(&scheme, &SCHEMES);
    for header in get.field("httpHeaders").each() {
        errors.check_required(&header.field("name"), names::header_name);
    }
}
