//! Parses the settings of a backup schedule. Admission and the leader use the same parser.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::tz::TimeZone;
use skiff_api::{Millis, duration};

use super::retention::{RULES, Retention};
use crate::object::field::{At, Errors};
use crate::object::{cron, names};

const KEYS: [&str; 10] = [
    "to",
    "every",
    "cron",
    "time-zone",
    "namespaces",
    "max-pause",
    "max-hook-time",
    "on-hook-failure",
    "images",
    "suspend",
];
const DEFAULT_INTERVAL: Duration = Duration::from_secs(24 * 3600);
const DEFAULT_PAUSE: Duration = Duration::from_secs(10);

/// The loaded images that a schedule saves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Images {
    /// None.
    None,
    /// Those of its workloads.
    Used,
    /// Those of its workloads, and all others if it covers the whole cluster.
    All,
}

/// The settings of a schedule.
pub struct Schedule {
    /// The repository.
    pub to: String,
    /// The namespaces to back up; empty for the whole cluster.
    pub namespaces: BTreeSet<String>,
    /// The backups to keep.
    pub retention: Retention,
    /// How long the containers that write to a claim may be paused.
    pub pause_max: Duration,
    /// How long the hooks of one namespace may take in a run, together.
    pub hook_time_max: Duration,
    /// Whether a claim whose hook has failed is saved like one without a hook.
    pub ignores_failed_hooks: bool,
    /// The loaded images that backups include.
    pub images: Images,
    /// Whether it runs only on request.
    pub suspend: bool,
    every: Duration,
    cron: Option<cron::Schedule>,
}

impl Schedule {
    /// Reads a ConfigMap. The result is meaningful only if no error was reported.
    pub(super) fn read(object: &At<'_, '_>, errors: &mut Errors) -> Self {
        let (metadata, data) = (object.field("metadata"), object.field("data"));
        let name = super::suffix(object, super::SCHEDULE).unwrap_or_default();
        errors.problems(&metadata.field("name"), name, &names::dns_label(name));
        let known = [&KEYS[..], &RULES.map(|(key, _)| key)].concat();
        for (key, _) in data.entries().filter(|(key, _)| !known.contains(key)) {
            errors.forbidden(
                &data.key(key),
                &format!("a backup schedule has only the keys {}", known.join(", ")),
            );
        }
        errors.non_empty(&data.key("to"));
        errors.one_of_if_set(&data.key("images"), &["true", "false"]);
        errors.one_of_if_set(&data.key("suspend"), &["true", "false"]);
        errors.one_of_if_set(&data.key("on-hook-failure"), &["fail", "pause"]);
        if data.key("cron").exists() {
            errors.forbidden_if_set(&data.key("every"), "may not be set together with cron");
        }
        let zone = parse(&data.key("time-zone"), errors, |text| {
            cron::zone(text).ok_or("must be a time zone such as Europe/Berlin".into())
        });
        let counts = RULES.map(|(key, _)| {
            let count = |text: &str| text.parse().map_err(|_| "must be a number of backups".into());
            parse(&data.key(key), errors, count).unwrap_or(0)
        });
        let every = |text: &str| within(text, 10..=744 * 3600, "10s to 744h");
        let pause = |text: &str| within(text, 1..=300, "1s to 5m");
        let hook_time = |text: &str| within(text, 0..=24 * 3600, "0s to 24h");
        let location = |text: &str| match text.parse::<super::Location>() {
            Ok(_) => Ok(text.trim_end_matches('/').to_owned()),
            Err(error) => Err(error.to_string()),
        };
        Self {
            to: parse(&data.key("to"), errors, location).unwrap_or_default(),
            namespaces: parse(&data.key("namespaces"), errors, namespaces).unwrap_or_default(),
            pause_max: parse(&data.key("max-pause"), errors, pause).unwrap_or(DEFAULT_PAUSE),
            hook_time_max: parse(&data.key("max-hook-time"), errors, hook_time)
                .unwrap_or(Duration::MAX),
            ignores_failed_hooks: data.key("on-hook-failure").text() == "pause",
            images: match data.key("images").text() {
                "true" => Images::All,
                "false" => Images::None,
                _ => Images::Used,
            },
            suspend: data.key("suspend").text() == "true",
            every: parse(&data.key("every"), errors, every).unwrap_or(DEFAULT_INTERVAL),
            cron: parse(&data.key("cron"), errors, |text| calendar(text, zone.clone())),
            retention: Retention { counts, zone: zone.unwrap_or(TimeZone::UTC) },
        }
    }

    /// When the run after one that began at `began` is due.
    #[must_use]
    pub fn after(&self, began: Millis) -> Option<Millis> {
        match &self.cron {
            Some(cron) => cron.around(began, began).1,
            None => Some(began.after(self.every)),
        }
    }
}

fn parse<T>(
    at: &At<'_, '_>,
    errors: &mut Errors,
    parser: impl Fn(&str) -> Result<T, String>,
) -> Option<T> {
    at.value()?;
    parser(at.text().trim()).map_err(|why| errors.invalid(at, &why)).ok()
}

fn within(text: &str, seconds: RangeInclusive<u64>, range: &str) -> Result<Duration, String> {
    let found = duration::read(text).filter(|found| seconds.contains(&found.as_secs()));
    found.ok_or_else(|| format!("must be a duration from {range}"))
}

fn calendar(text: &str, zone: Option<TimeZone>) -> Result<cron::Schedule, String> {
    let schedule = cron::Schedule::parse(text, zone)?;
    let (_, next) = schedule.around(Millis(0), Millis(0));
    next.map(|_| schedule).ok_or("matches no date".into())
}

fn namespaces(text: &str) -> Result<BTreeSet<String>, String> {
    text.split([',', ' ', '\n'])
        .filter(|name| !name.is_empty())
        .map(|name| {
            if names::dns_label(name).is_empty() {
                Ok(name.to_owned())
            } else {
                Err("must be names of namespaces, separated by commas".into())
            }
        })
        .collect()
}
