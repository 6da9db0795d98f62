//! The `canary-…` annotations of an ingress-nginx canary Ingress, which choose between it and the main Ingress. Pure.

use http::{HeaderMap, HeaderName};

use super::Pattern;
use super::annotations::{UNKNOWN, number};
use super::template::cookie;

/// Which requests go to a canary: by header, then by cookie, then by weight.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CanaryRules {
    header: Option<HeaderName>,
    header_value: Option<Box<str>>,
    header_pattern: Option<Pattern>,
    cookie: Option<Box<str>>,
    weight: u32,
    weight_total: u32,
}

impl CanaryRules {
    /// Applies one annotation. `name` is the part after `canary-`.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "by-header" => {
                self.header = Some(value.parse().map_err(|_| "is not a valid header name")?)
            }
            "by-header-value" => self.header_value = Some(value.into()),
            "by-header-pattern" => self.header_pattern = Some(Pattern::unanchored(value)?),
            "by-cookie" => self.cookie = Some(value.into()),
            "weight" => self.weight = number(value, u32::MAX)?,
            "weight-total" => self.weight_total = number(value, u32::MAX)?,
            _ => return Err(UNKNOWN.to_owned()),
        }
        Ok(())
    }

    /// ingress-nginx ignores a total below 100.
    fn total(&self) -> u64 {
        self.weight_total.max(100).into()
    }

    /// The weight, rounded so that it is 0 or 100 only if it is exactly that.
    pub(super) fn weight_percent(&self) -> u8 {
        let percent =
            (u64::from(self.weight) * 100 / self.total()).clamp(u64::from(self.weight > 0), 100);
        u8::try_from(percent).unwrap_or(100)
    }

    /// Whether a request goes to the canary. `random` is a random number.
    #[must_use]
    pub fn select(&self, headers: &HeaderMap, random: u32) -> bool {
        let keyword = |value: &str| matches!(value, "always" | "never").then(|| value == "always");
        let header = self.header.as_ref().and_then(|name| headers.get(name)?.to_str().ok());
        let by_header = header.and_then(|value| match (&self.header_value, &self.header_pattern) {
            (Some(wanted), _) => (**wanted == *value).then_some(true),
            (None, Some(pattern)) => pattern.is_match(value).then_some(true),
            (None, None) => keyword(value),
        });
        by_header
            .or_else(|| keyword(cookie(headers, self.cookie.as_ref()?)?))
            .unwrap_or_else(|| (u64::from(random) * self.total()) >> 32 < u64::from(self.weight))
    }
}
