//! The status annotation of a canary, in the form `PHASE: SERVICE DETAIL`. Programs read only the phase and the
//! Service, which identifies the canary that the status refers to. The detail is for people.

use std::fmt;

/// The phase of a canary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The analysis is still running.
    Progressing,
    /// The canary receives all requests.
    Promoted,
    /// The canary receives no requests.
    RolledBack,
}

impl Phase {
    const ALL: [Self; 3] = [Self::Progressing, Self::Promoted, Self::RolledBack];

    /// The phase as written in the annotation.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Progressing => "progressing",
            Self::Promoted => "promoted",
            Self::RolledBack => "rolled back",
        }
    }
}

/// The parsed status annotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The current phase.
    pub phase: Phase,
    /// The value of `canary-service`, without whitespace.
    pub service: String,
    /// The human-readable rest of the annotation.
    pub detail: String,
}

impl Status {
    /// Parses the annotation; `None` if it is not in the format that the controller writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (words, rest) = text.trim().split_once(": ")?;
        let phase = Phase::ALL.into_iter().find(|phase| phase.words() == words)?;
        let (service, detail) = rest.split_once(' ').unwrap_or((rest, ""));
        Some(Self { phase, service: service.to_owned(), detail: detail.to_owned() })
    }
}

/// Formats the status as the annotation's value.
impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}: {} {}", self.phase.words(), self.service, self.detail);
        f.write_str(text.trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_round_trips_and_foreign_values_are_ignored() {
        for phase in Phase::ALL {
            let status = Status {
                phase,
                service: "web=web-2:80,cart=cart-2".to_owned(),
                detail: "at 2026-01-01T00:00:00Z: 4.2 % of its requests failed".to_owned(),
            };
            assert_eq!(Status::parse(&status.to_string()), Some(status));
        }
        for text in ["", "promoted", "paused: web-2", "promoted:web-2"] {
            assert_eq!(Status::parse(text), None, "{text:?}");
        }
    }
}
