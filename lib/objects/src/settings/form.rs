//! The types of the settings' values: how each is parsed, and how its valid values are described.

use std::time::Duration;

use skiff_api::{Millis, duration};

/// A type of value, with its range.
pub trait Form: Sync {
    /// What is read.
    type Value;

    /// Whether an invalid value is refused. Otherwise it gets a warning, except in a protection.
    const IS_STRICT: bool = true;

    /// `None` if the text is invalid.
    fn parse(&self, text: &str) -> Option<Self::Value>;

    /// The valid values, to follow "must be".
    fn describe(&self) -> String;
}

/// `true` or `false`.
pub struct Flag;

impl Form for Flag {
    type Value = bool;

    // Manifests with other words were always accepted.
    const IS_STRICT: bool = false;

    fn parse(&self, text: &str) -> Option<bool> {
        text.parse().ok()
    }

    fn describe(&self) -> String {
        "true or false".to_owned()
    }
}

/// A duration from the first to the second.
pub struct Span(pub &'static str, pub &'static str);

impl Form for Span {
    type Value = Duration;

    fn parse(&self, text: &str) -> Option<Duration> {
        let range = duration::read(self.0)?..=duration::read(self.1)?;
        duration::read(text).filter(|length| range.contains(length))
    }

    fn describe(&self) -> String {
        format!("a duration from {} to {}", self.0, self.1)
    }
}

/// A duration of any length, with what 0 means.
pub struct Interval(pub &'static str);

impl Form for Interval {
    type Value = Duration;

    fn parse(&self, text: &str) -> Option<Duration> {
        duration::read(text)
    }

    fn describe(&self) -> String {
        format!("a duration like 12h or 7d, or 0 {}", self.0)
    }
}

/// An [`Interval`] after which something is deleted. It needs a unit, because `30` may be meant as days.
pub struct Lifetime(pub &'static str);

impl Form for Lifetime {
    type Value = Duration;

    fn parse(&self, text: &str) -> Option<Duration> {
        skiff_api::volume::inventory::parse_retention(text).ok()
    }

    fn describe(&self) -> String {
        format!("a duration with a unit, like 12h or 30d, or 0 {}", self.0)
    }
}

/// One of two numbers.
pub struct Either(pub usize, pub usize);

impl Form for Either {
    type Value = usize;

    fn parse(&self, text: &str) -> Option<usize> {
        text.parse().ok().filter(|count| [self.0, self.1].contains(count))
    }

    fn describe(&self) -> String {
        format!("{} or {}", self.0, self.1)
    }
}

/// A time in RFC 3339's form.
pub struct Time;

impl Form for Time {
    type Value = Millis;

    fn parse(&self, text: &str) -> Option<Millis> {
        Millis::parse(text)
    }

    fn describe(&self) -> String {
        "a time like 2030-01-31T12:00:00Z".to_owned()
    }
}

/// Text whose validity depends on the rest of its object, so that the rules of its kind check it.
pub struct Text(pub &'static str);

impl Form for Text {
    type Value = String;

    fn parse(&self, text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    fn describe(&self) -> String {
        self.0.to_owned()
    }
}
