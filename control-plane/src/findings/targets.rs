//! The routes of `skiff alert`, which add, list, test and remove targets. No response contains a target's URL.

use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use serde_json::json;
use skiff_api::alert::{Format, Target, TargetName, TargetStatus};
use skiff_api::{Reason, Status};
use skiff_diagnosis::alerts::message;
use skiff_diagnosis::alerts::{self, Stored};
use skiff_engine::{State, Write};

use super::Scanner;
use super::webhook::{self, Address};
use crate::http::client::roots;
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::{ok, unavailable};
use crate::nodes::volumes::update;
use crate::util::stamper;

/// Maximum number of targets. Each has a task on the leader, and a ledger in the state.
const TARGETS_MAX: usize = 16;
/// Maximum length of a URL.
const URL_BYTES_MAX: usize = 4096;
/// Maximum size of a target's CA certificates.
const CA_BYTES_MAX: usize = 64 << 10;
/// Maximum delay of alerts, and interval of heartbeats.
const DELAY_SECONDS_MAX: u32 = 24 * 3600;

fn check(target: &Target) -> Result<(), Status> {
    let name = &target.name;
    let is_label = (1..=63).contains(&name.len())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && name.trim_matches('-') == name;
    let is_usable =
        |ca: &str| ca.len() <= CA_BYTES_MAX && roots(Some(ca)).is_some_and(|all| !all.is_empty());
    let address = Address::parse(&target.url);
    let is_plain = address.as_ref().is_ok_and(|address| address.origin.starts_with("http:"));
    let url_error = address.err().map(|error| error.to_string());
    let rules = [
        (!is_label, "the name must have 1 to 63 lower-case letters, digits and inner hyphens"),
        (url_error.is_some(), url_error.as_deref().unwrap_or_default()),
        (target.url.len() > URL_BYTES_MAX, "the URL is longer than 4096 bytes"),
        (
            !(1..=DELAY_SECONDS_MAX).contains(&target.delay_seconds),
            "the delay or interval must be between 1s and 24h",
        ),
        (
            target.ca.as_deref().is_some_and(|ca| !is_usable(ca)),
            "the CA must be PEM certificates of at most 64 KiB",
        ),
        (target.ca.is_some() && is_plain, "a CA needs an https URL"),
        (target.logs && target.format == Format::Heartbeat, "a heartbeat carries no logs"),
    ];
    let broken: Vec<&str> = rules.iter().filter(|rule| rule.0).map(|rule| rule.1).collect();
    if broken.is_empty() {
        return Ok(());
    }
    let why = format!("cannot add the alert target: {}", broken.join("; "));
    Err(Status::failure(Reason::BadRequest, why))
}

fn not_found(name: &str) -> Status {
    let why = format!("alert target {name:?} not found; see `skiff alert list`");
    Status::failure(Reason::NotFound, why)
}

async fn latest(scanner: &Scanner) -> Result<State, Status> {
    scanner.cluster.store().read().await.map_err(unavailable)
}

pub(super) async fn add(
    Shared(scanner): Shared<Scanner>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let target: Target = read(&body)?;
    check(&target)?;
    let (state, name) = (latest(&scanner).await?, &target.name);
    if state.get(&alerts::key(name)).is_some() {
        let why = format!(
            "alert target {name:?} exists; to replace it, first run `skiff alert remove {name}`"
        );
        return Err(Status::failure(Reason::AlreadyExists, why).into());
    }
    if alerts::targets(&state).len() >= TARGETS_MAX {
        let why = format!(
            "there are already {TARGETS_MAX} alert targets; remove one with `skiff alert remove`"
        );
        return Err(Status::failure(Reason::Conflict, why).into());
    }
    let create = |_: &State| Some(alerts::create(&target, &mut stamper()));
    update(scanner.cluster.store(), create).await.map_err(unavailable)?;
    Ok(ok(&json!({})))
}

pub(super) async fn list(Shared(scanner): Shared<Scanner>) -> Result<Response, ErrorResponse> {
    let listed = alerts::targets(&latest(&scanner).await?).into_iter().map(
        |Stored { target, ledger, .. }| TargetStatus {
            origin: Address::parse(&target.url).map(|address| address.origin).unwrap_or_default(),
            name: target.name,
            format: target.format,
            delay_seconds: target.delay_seconds,
            logs: target.logs,
            firing: ledger.firing(),
            error: ledger.error,
        },
    );
    Ok(ok(&listed.collect::<Vec<_>>()))
}

pub(super) async fn remove(
    Shared(scanner): Shared<Scanner>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let TargetName { name } = read(&body)?;
    let key = alerts::key(&name);
    if latest(&scanner).await?.get(&key).is_none() {
        return Err(not_found(&name).into());
    }
    let delete = |state: &State| state.get(&key).map(Write::remove);
    update(scanner.cluster.store(), delete).await.map_err(unavailable)?;
    Ok(ok(&json!({})))
}

/// Sends a test message from the leader, as an alert would be sent. A failed delivery is reported in the body, because
/// clients would retry a 5xx.
pub(super) async fn test(
    Shared(scanner): Shared<Scanner>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let TargetName { name } = read(&body)?;
    let stored = latest(&scanner).await?.get(&alerts::key(&name)).and_then(Stored::read);
    let target = stored.ok_or_else(|| not_found(&name))?.target;
    let sent = webhook::send(&target, message::test(&target)).await;
    let error = sent.err().map(|error| error.to_string());
    let record = |state: &State| {
        let stored = Stored::read(state.get(&alerts::key(&name))?)?;
        let mut ledger = stored.ledger.clone();
        ledger.error.clone_from(&error);
        stored.with_ledger(&ledger)
    };
    if let Err(error) = update(scanner.cluster.store(), record).await {
        tracing::debug!(name, %error, "cannot store the outcome of an alert target's test");
    }
    Ok(ok(&json!({"error": error})))
}
