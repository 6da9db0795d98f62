//! Durations and timestamps.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

use crate::cel::{Budget, Result, Val, excerpt, failed, no_overload};
use crate::object::{cron, formats};

pub(super) const SIGNATURES: &str = "
    duration: string|duration -> duration
    timestamp: string|int|timestamp -> timestamp
    .getHours .getMinutes .getSeconds .getMilliseconds: duration|timestamp -> int
    .getHours .getMinutes .getSeconds .getMilliseconds: timestamp string -> int
    .getFullYear .getMonth .getDate .getDayOfMonth .getDayOfWeek .getDayOfYear: timestamp -> int
    .getFullYear .getMonth .getDate .getDayOfMonth .getDayOfWeek .getDayOfYear: timestamp string -> int";

pub(super) const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The cost of parsing a time zone's table.
const ZONE_COST: usize = 2000;

pub(super) fn call<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    budget.charge(4 + args.iter().map(Val::byte_count).sum::<usize>())?;
    let result = match (name, args) {
        ("duration", [same @ Val::Duration(_)]) | ("timestamp", [same @ Val::Timestamp(_)]) => {
            Some(same.clone())
        }
        ("duration", [Val::Str(text)]) => formats::go_duration(text).map(Val::Duration),
        ("timestamp", [Val::Str(text)]) => formats::date_time(text).map(Val::Timestamp),
        ("timestamp", [Val::Int(seconds)]) => {
            EPOCH.checked_add(SignedDuration::from_secs(*seconds)).ok().map(Val::Timestamp)
        }
        ("getHours", [Val::Duration(nanos)]) => Some(Val::Int(nanos / 3_600_000_000_000)),
        ("getMinutes", [Val::Duration(nanos)]) => Some(Val::Int(nanos / 60_000_000_000)),
        ("getSeconds", [Val::Duration(nanos)]) => Some(Val::Int(nanos / 1_000_000_000)),
        ("getMilliseconds", [Val::Duration(nanos)]) => Some(Val::Int(nanos / 1_000_000)),
        (_, [Val::Timestamp(time)]) => part(name, *time),
        (_, [Val::Timestamp(time), Val::Str(place)]) => {
            budget.charge(ZONE_COST)?;
            let zone = zone(place)
                .ok_or_else(|| failed(format!("unknown time zone {}", excerpt(place))))?;
            let instant = TimeZone::UTC.to_timestamp(*time).unwrap_or(jiff::Timestamp::MAX);
            let offset = SignedDuration::from_secs(zone.to_offset(instant).seconds().into());
            time.checked_add(offset).ok().and_then(|local| part(name, local))
        }
        _ => return Err(no_overload()),
    };
    result.ok_or_else(|| failed(format!("invalid {name} argument")))
}

/// An IANA name, or an offset such as `-03:30`.
fn zone(name: &str) -> Option<TimeZone> {
    let Some((hours, minutes)) = name.split_once(':') else {
        return cron::zone(name);
    };
    let minutes =
        i32::from(hours.parse::<i8>().ok()?).abs() * 60 + i32::from(minutes.parse::<u8>().ok()?);
    let seconds = minutes * if name.starts_with('-') { -60 } else { 60 };
    Offset::from_seconds(seconds).ok().map(TimeZone::fixed)
}

fn part<'a>(name: &str, time: DateTime) -> Option<Val<'a>> {
    Some(Val::Int(match name {
        "getFullYear" => time.year().into(),
        "getMonth" => (time.month() - 1).into(),
        "getDate" => time.day().into(),
        "getDayOfMonth" => (time.day() - 1).into(),
        "getDayOfWeek" => time.weekday().to_sunday_zero_offset().into(),
        "getDayOfYear" => (time.day_of_year() - 1).into(),
        "getHours" => time.hour().into(),
        "getMinutes" => time.minute().into(),
        "getSeconds" => time.second().into(),
        "getMilliseconds" => time.millisecond().into(),
        _ => return None,
    }))
}
