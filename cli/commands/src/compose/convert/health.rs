//! Converts a `healthcheck` to a readiness probe. A liveness probe would restart unhealthy containers, which Docker does
//! not do.

use serde_json::{Value, json};
use skiff_node_contract::compose::{HealthTiming, ImageHealth, Options};

use super::item::{Fields, Item};
use super::secrecy::Secrecy;

/// Consumes a service's `healthcheck`. If it has no `test`, the node runs that of the image. `is_awaited` means that
/// another service waits for this one to be healthy.
pub(super) fn take(
    service: &mut Fields<'_>,
    is_awaited: bool,
    secrecy: &mut Secrecy,
    options: &mut Options,
) -> Option<Value> {
    let mut check = service.take_fields("healthcheck");
    let mut words = match check.take("test") {
        Some(test) if test.value.is_string() => {
            [vec!["CMD-SHELL".to_owned()], test.texts()].concat()
        }
        test => test.map(Item::texts).unwrap_or_default(),
    };
    if check.take_switch("disable") {
        words = vec!["NONE".to_owned()];
    }
    let timing = timing(&mut check);
    // A check is repeated quickly until it first passes, and no failure counts before that.
    check.ignore(&["start_period", "start_interval"]);
    check.clone().finish();
    let Some((kind, rest)) = words.split_first() else {
        options.health = timing;
        options.image_health =
            Some(if is_awaited { ImageHealth::Required } else { ImageHealth::Optional });
        return None;
    };
    let command = match (kind.as_str(), rest) {
        ("CMD", [_, ..]) => secrecy.check_words(rest.to_vec()),
        ("CMD-SHELL", [_, ..]) => {
            secrecy.check_words([&["/bin/sh".to_owned(), "-c".to_owned()], rest].concat())
        }
        ("NONE", _) => {
            if is_awaited {
                check.error("is disabled, but another service waits for this one to be healthy");
            }
            return None;
        }
        _ => {
            check.error("test must be NONE, or CMD or CMD-SHELL followed by a command");
            return None;
        }
    };
    let timing = timing.or(HealthTiming::DOCKER);
    Some(
        json!({"exec": {"command": command}, "periodSeconds": timing.interval, "timeoutSeconds": timing.timeout,
        "failureThreshold": timing.retries}),
    )
}

/// The timing that is set. As in Docker, zero means the default.
fn timing(check: &mut Fields<'_>) -> HealthTiming {
    let retries = check.take("retries").and_then(|item| item.int()).filter(|count| *count > 0);
    let mut seconds = |field| check.take(field)?.seconds().filter(|seconds| *seconds > 0);
    HealthTiming {
        interval: seconds("interval"),
        timeout: seconds("timeout"),
        retries: retries.map(|count| count.try_into().unwrap_or(i32::MAX)),
    }
}
