//! The settings of automatic canary analysis: the `gateway.skiff.io/canary-auto-…` annotations.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use super::PREFIX;
use crate::duration;

/// The settings of one canary. `Default` supplies the values that the Ingress does not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `canary-auto-step`: the percentage points added to the canary's weight at each step.
    pub step_percent: u8,
    /// `canary-auto-interval`: the minimum duration of a step.
    pub interval: Duration,
    /// `canary-auto-requests`: the minimum number of canary requests before a step is evaluated.
    pub requests: u64,
    /// `canary-auto-errors`: how far the canary's error rate may exceed the stable version's, in hundredths of a
    /// percentage point.
    pub errors_basis_points: u32,
    /// `canary-auto-latency`: how far the canary's p99 latency may exceed the stable version's, in percent.
    pub latency_percent: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            // The step, interval and error threshold are the values commonly used with Flagger.
            step_percent: 10,
            interval: Duration::from_secs(60),
            requests: 50,
            errors_basis_points: 100,
            latency_percent: 50,
        }
    }
}

/// The largest accepted value of `canary-auto-requests`.
const REQUESTS_MAX: u64 = 1_000_000;
/// The largest accepted value of `canary-auto-latency`: a hundred times slower, which is effectively no limit.
const LATENCY_MAX: u32 = 10_000;

impl Settings {
    /// Parses the settings from annotations, which `get` looks up by full name. Invalid values keep the default.
    pub(super) fn read<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Self {
        let mut settings = Self::default();
        for name in ["step", "interval", "requests", "errors", "latency"] {
            if let Some(value) = get(&format!("{PREFIX}canary-auto-{name}")) {
                // On an error, `set` leaves the setting unchanged.
                drop(settings.set(name, value.trim()));
            }
        }
        settings
    }

    /// Sets the setting `canary-auto-<name>`.
    ///
    /// # Errors
    /// A message that describes the valid values.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "step" => self.step_percent = parse_in_range(value, 1, 100)?,
            "interval" => self.interval = duration::parse(value)?,
            "requests" => self.requests = parse_in_range(value, 1, REQUESTS_MAX)?,
            "errors" => self.errors_basis_points = basis_points(value)?,
            "latency" => self.latency_percent = parse_in_range(value, 0, LATENCY_MAX)?,
            _ => return Err("this gateway has no such annotation".to_owned()),
        }
        Ok(())
    }
}

fn parse_in_range<T: FromStr + Ord + Copy + Display>(
    value: &str,
    min: T,
    max: T,
) -> Result<T, String> {
    let number = value.parse::<T>().ok();
    let number = number.filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| format!("must be a number from {min} to {max}"))
}

/// Parses percentage points with at most two decimals, such as `1`, `0.5` or `0.25`, into basis points.
fn basis_points(value: &str) -> Result<u32, String> {
    let wrong = || "must be percentage points from 0 to 100, like 1 or 0.25".to_owned();
    let (units, decimals) = value.split_once('.').unwrap_or((value, "0"));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(units) || !is_number(decimals) || decimals.len() > 2 {
        return Err(wrong());
    }
    let points: u32 = format!("{units}{decimals:0<2}").parse().map_err(|_| wrong())?;
    (points <= 10_000).then_some(points).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_or_refused() {
        let cases = [
            ("step", "25", ""),
            ("step", "0", "must be a number from 1 to 100"),
            ("step", "10%", "must be a number"),
            ("interval", "2s", ""),
            ("interval", "0", "must be a duration"),
            ("requests", "500", ""),
            ("requests", "0", "must be a number from 1"),
            ("errors", "0", ""),
            ("errors", "1", ""),
            ("errors", "0.25", ""),
            ("errors", "0.125", "must be percentage points"),
            ("errors", "101", "must be percentage points"),
            ("errors", "1.", "must be percentage points"),
            ("errors", "+1", "must be percentage points"),
            ("errors", "", "must be percentage points"),
            ("latency", "0", ""),
            ("latency", "x", "must be a number from 0 to 10000"),
            ("treshold", "1", "no such annotation"),
        ];
        for (name, value, expected) in cases {
            let said = Settings::default().set(name, value).err();
            let said = said.unwrap_or_default();
            assert_eq!(said.is_empty(), expected.is_empty(), "{name} {value}: {said}");
            assert!(said.contains(expected), "{name} {value}: {said}");
        }
    }

    #[test]
    fn an_invalid_setting_keeps_the_default() {
        let get = |name: &str| match name {
            "gateway.skiff.io/canary-auto-errors" => Some("0.5"),
            "gateway.skiff.io/canary-auto-step" => Some("many"),
            "gateway.skiff.io/canary-auto-interval" => Some(" 2m "),
            _ => None,
        };
        let expected = Settings {
            errors_basis_points: 50,
            interval: Duration::from_secs(120),
            ..Settings::default()
        };
        assert_eq!(Settings::read(get), expected);
    }
}
