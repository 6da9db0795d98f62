//! Parses the annotations of an Ingress: `gateway.skiff.io/…` and their ingress-nginx equivalents.
//!
//! An unknown annotation or invalid value is ignored with a warning. If that annotation restricts access, the Ingress
//! is not served at all.

mod canary;
mod nginx;
mod restrictions;
mod special;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::networking::v1::Ingress;
use skiff_api::canary::{Auto, PREFIX};
use skiff_api::duration::parse as duration;
use skiff_api::gateway::ACME;

use self::canary::Parts;
use self::nginx::Nginx;
use self::restrictions::{Closes, is_off};
use super::{Backend, Canary, IngressRef, Settings};
use crate::balance::Rate;

pub(super) use self::special::Special;

/// The message for an unknown annotation.
pub(super) const UNKNOWN: &str = "this gateway has no such annotation";

/// Annotations that request a certificate from cert-manager. They are common in manifests written for other clusters.
const CERT_MANAGER: [&str; 3] =
    ["cert-manager.io/cluster-issuer", "cert-manager.io/issuer", "kubernetes.io/tls-acme"];

/// The starts of the names of annotations that need another one, each with that one.
const DEPENDENT: [(&str, &str); 6] = [
    ("cors-", "enable-cors"),
    ("session-cookie-", "affinity"),
    ("affinity-", "affinity"),
    ("x-forwarded-prefix", "rewrite-target"),
    ("auth-realm", "auth-secret"),
    ("canary-", "canary"),
];

/// Maximum value of the `retries` annotation.
const RETRIES_MAX: u8 = 10;

/// Maximum burst size. A larger burst would make the rate limit meaningless.
const BURST_MAX: u32 = 1_000_000;

/// Maximum characters of a value quoted in a warning. Some values are entire configuration snippets.
const QUOTED_MAX: usize = 80;

/// The parsed annotations of one Ingress.
#[derive(Debug, Default)]
pub(super) struct ParsedAnnotations {
    pub(super) settings: Arc<Settings>,
    pub(super) special: Special,
    /// If set, the Ingress must not be served, for this reason.
    pub(super) refused: Option<Arc<str>>,
    /// Keyed by the stable backend.
    canaries: BTreeMap<Backend, Canary>,
    /// The refusal extends to the other Ingresses of the same hosts and namespace.
    pub(super) closes_hosts: bool,
    pub(super) nginx: Nginx,
    /// A message for each annotation that is not honoured.
    pub(super) faults: Vec<String>,
}

impl ParsedAnnotations {
    pub(super) fn canary_of(&self, backend: &Backend) -> Option<Canary> {
        self.canaries.get(backend).cloned()
    }
}

/// Parser state: the settings and errors collected so far.
struct Draft {
    settings: Settings,
    canary: Parts,
    special: special::Parts,
    nginx: Nginx,
    closes_hosts: bool,
    refused: Option<Arc<str>>,
    faults: Vec<String>,
}

/// Parses the annotations of an Ingress. `stable` holds the backends that its rules refer to.
pub(super) fn read(
    ingress: &Ingress,
    owner: &IngressRef,
    stable: &BTreeSet<Backend>,
) -> ParsedAnnotations {
    let annotations = ingress.metadata.annotations.as_ref();
    let mut draft = Draft {
        settings: Settings::default(),
        canary: Parts::default(),
        special: special::Parts::new(owner),
        nginx: Nginx::default(),
        closes_hosts: false,
        refused: None,
        faults: Vec::new(),
    };
    if let Some(all) = annotations {
        draft.take_all(all);
    }
    let lookup = |name: &str| annotations?.get(name).map(String::as_str);
    let auto = Auto::read(lookup);
    let canaries = draft.canary.finish(&owner.namespace, stable, auto);
    let canaries = canaries.unwrap_or_else(|why| {
        draft.faults.push(format!("{PREFIX}canary-service: {why}"));
        BTreeMap::new()
    });
    let finished = draft.special.finish(&owner.namespace, lookup);
    let (special, extras) = finished.unwrap_or_else(|why| {
        draft.refused.get_or_insert_with(|| why.as_str().into());
        draft.faults.insert(0, format!("{why}; the Ingress is not served"));
        Default::default()
    });
    draft.settings.extras = (extras != Default::default()).then(|| Arc::new(extras));
    if lookup(ACME) != Some("true") {
        let asked = |name: &&&str| annotations.is_some_and(|all| all.contains_key(**name));
        let foreign = CERT_MANAGER.iter().filter(asked);
        draft.faults.extend(foreign.map(|name| {
            format!(
                "{name}: this needs cert-manager; without it, set {ACME}=true to request a certificate"
            )
        }));
    }
    ParsedAnnotations {
        settings: Arc::new(draft.settings),
        special,
        refused: draft.refused,
        canaries,
        closes_hosts: draft.closes_hosts,
        nginx: draft.nginx,
        faults: draft.faults,
    }
}

impl Draft {
    fn take_all(&mut self, all: &BTreeMap<String, String>) {
        // Apply Skiff's annotations last, so that they override those of ingress-nginx.
        let prefixes = [nginx::PREFIX, PREFIX];
        let own = |short: &str| {
            prefixes.iter().rev().find_map(|prefix| all.get(&format!("{prefix}{short}")))
        };
        for prefix in prefixes {
            for (name, value) in all {
                let Some(short) = name.strip_prefix(prefix) else {
                    continue;
                };
                let value = value.trim();
                let successor = name.replace("whitelist", "allowlist");
                let taken = match all.get(&successor).filter(|_| successor != *name) {
                    Some(other) if other.trim() == value => continue,
                    Some(_) => {
                        self.fault(name, value, &format!("{successor} takes precedence"), None);
                        continue;
                    }
                    None if prefix == PREFIX => self.set(short, value),
                    None => self.set_as_nginx(short, value),
                };
                let needed = DEPENDENT.iter().find(|(start, _)| short.starts_with(start));
                match (taken, needed) {
                    (Err(why), _) => {
                        self.fault(name, value, &why, restrictions::of_own(short, value))
                    }
                    (Ok(()), Some((_, "canary"))) if prefix == PREFIX => {}
                    (Ok(()), Some((_, needed)))
                        if own(needed).is_none_or(|value| is_off(value)) =>
                    {
                        self.fault(name, value, &format!("has no effect without {needed}"), None);
                    }
                    (Ok(()), _) => {}
                }
            }
        }
        for (name, value) in all {
            // Charts repeat an annotation for several controllers. It is honoured if this gateway is one of them.
            if let Some((domain, short)) = name.split_once('/')
                && restrictions::is_of_other_controller(domain)
                && own(short).is_none()
            {
                let why = "this annotation is for another ingress controller";
                self.fault(name, value, why, restrictions::of_other(short, value.trim()));
            }
        }
    }

    /// Records that an annotation is not honoured.
    fn fault(&mut self, name: &str, value: &str, why: &str, closes: Option<Closes>) {
        let quoted: String = value.chars().take(QUOTED_MAX).collect();
        let fault = format!("{name}: {quoted:?}: {why}");
        let what = match closes {
            None => return self.faults.push(fault),
            Some(Closes::Ingress) => "the Ingress is",
            Some(Closes::Hosts) => "the hosts of the Ingress are",
        };
        self.closes_hosts |= closes == Some(Closes::Hosts);
        // Clients see this text, so it must not quote the value.
        self.refused.get_or_insert_with(|| {
            format!("{name} may restrict access, and cannot be honoured").into()
        });
        // Put it first, because the number of warnings in a response is limited.
        self.faults.insert(
            0,
            format!("{fault}; {what} not served, because this annotation may restrict access"),
        );
    }

    /// Applies a `gateway.skiff.io/` annotation.
    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let settings = &mut self.settings;
        match name {
            "connect-timeout" => settings.connect_timeout = duration(value)?,
            "response-timeout" => settings.response_timeout = duration(value)?,
            "idle-timeout" => settings.idle_timeout = duration(value)?,
            "slow-start" => settings.slow_start = duration_or_zero(value)?,
            "body-limit" => settings.body_max = bytes(value)?,
            "retries" => settings.retries = number(value, RETRIES_MAX)?,
            "rate-limit" => settings.rates = vec![rate(value)?],
            "rate-limit-burst" => {
                // Annotations are sorted by name, so `rate-limit` has already been applied.
                let rate = settings.rates.last_mut();
                let rate = rate.ok_or("requires a valid rate-limit annotation")?;
                rate.burst = number(value, BURST_MAX)?.max(1);
            }
            "redirect-https" => {
                settings.redirect_https = parse_bool(value)?;
                self.nginx.ssl_redirect = Some(false);
            }
            // The servers act on this annotation. The gateway only validates it.
            "acme" => {
                exact_bool(value)?;
            }
            _ => match name.strip_prefix("canary-") {
                Some(name) => self.canary.set(name, value)?,
                None => self.special.set(name, value)?,
            },
        }
        Ok(())
    }
}

/// Accepts what Go's `strconv.ParseBool` does.
pub(super) fn parse_bool(value: &str) -> Result<bool, String> {
    match value {
        "1" | "t" | "T" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "False" | "FALSE" => Ok(false),
        _ => exact_bool(value),
    }
}

/// For the annotations that the servers read too.
fn exact_bool(value: &str) -> Result<bool, String> {
    value.parse().map_err(|_| "must be \"true\" or \"false\"".to_owned())
}

pub(super) fn number<T>(value: &str, max: T) -> Result<T, String>
where
    T: std::str::FromStr + PartialOrd + std::fmt::Display + Copy,
{
    let number = value.parse().ok().filter(|number: &T| *number <= max);
    number.ok_or_else(|| format!("must be a number from 0 to {max}"))
}

fn duration_or_zero(value: &str) -> Result<Duration, String> {
    if value == "0" {
        return Ok(Duration::ZERO);
    }
    duration(value)
}

/// Parses a size such as `512Ki`, `10Mi`, `1Gi` or a number of bytes. `0` means no limit.
fn bytes(value: &str) -> Result<Option<u64>, String> {
    let wrong = || "must be a size like 512Ki, 10Mi or 1Gi, or 0 for no limit".to_owned();
    let digits = value.find(|c: char| !c.is_ascii_digit()).unwrap_or(value.len());
    let (count, unit) = value.split_at(digits);
    let count: u64 = count.parse().map_err(|_| wrong())?;
    let size: u64 = match unit {
        "" => 1,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        _ => return Err(wrong()),
    };
    let count = count.checked_mul(size).ok_or_else(wrong)?;
    Ok((count > 0).then_some(count))
}

/// Parses a rate such as `10/s` or `600/m`. The burst defaults to the requests of one second.
fn rate(value: &str) -> Result<Rate, String> {
    let wrong = || "must be a rate like 10/s or 600/m".to_owned();
    let (count, unit) = value.split_once('/').ok_or_else(wrong)?;
    let count = count.parse::<NonZeroU32>().map_err(|_| wrong())?.get();
    let unit = match unit {
        "s" => Duration::from_secs(1),
        "m" => Duration::from_secs(60),
        "h" => Duration::from_secs(3600),
        _ => return Err(wrong()),
    };
    let interval = unit / count;
    let a_second = Duration::from_secs(1).as_nanos() / interval.as_nanos().max(1);
    let burst = u32::try_from(a_second).unwrap_or(BURST_MAX).clamp(1, BURST_MAX);
    Ok(Rate { interval, burst })
}
