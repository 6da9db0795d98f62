//! Types for automatic canary analysis, shared by gateways and the canary controller: the Ingress annotations, the
//! status and the request counts. Gateways count requests, and the controller evaluates the counts.

mod counts;
mod observed;
mod settings;
mod status;

pub use counts::{BUCKETS, Counts, bounds_micros, bucket};
pub use observed::Observed;
pub use settings::Settings;
pub use status::{Phase, Status};

use serde::{Deserialize, Serialize};

/// The prefix of all gateway annotations.
pub const PREFIX: &str = "gateway.skiff.io/";
/// The annotation that enables automatic canary analysis: `true` or `false`.
pub const AUTO: &str = "gateway.skiff.io/canary-auto";
/// The annotation that names the canary's Service.
pub const SERVICE: &str = "gateway.skiff.io/canary-service";
/// The annotation with the percentage of requests that the canary receives.
pub const WEIGHT: &str = "gateway.skiff.io/canary-weight";
/// The annotation in which the canary controller reports progress.
pub const STATUS: &str = "gateway.skiff.io/canary-status";

/// One step of a canary rollout: a canary Service at one traffic weight. Response counts from different steps must not
/// be added up.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// The value of `canary-service`, without whitespace.
    pub service: String,
    /// The percentage of requests that the canary receives.
    pub weight_percent: u8,
}

/// An automatic canary, as configured by the annotations of an Ingress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Auto {
    /// The current step.
    pub step: Step,
    /// The step size and the thresholds of the analysis.
    pub settings: Settings,
    /// The recorded progress; `None` if there is none, or if it refers to a different canary Service.
    pub status: Option<Status>,
}

impl Auto {
    /// Parses the annotations, which `get` looks up by full name. Returns `None` if they configure no automatic canary.
    /// Invalid settings are ignored.
    pub fn read<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        if get(AUTO)?.trim() != "true" {
            return None;
        }
        let service: String = get(SERVICE)?.split_whitespace().collect();
        if service.is_empty() {
            return None;
        }
        let status = get(STATUS).and_then(Status::parse);
        let is_another = status.as_ref().is_some_and(|of| of.service != service);
        let weight = get(WEIGHT).and_then(|text| text.trim().parse::<u8>().ok());
        Some(Self {
            step: Step {
                // Do not inherit the weight that the previous canary reached.
                weight_percent: weight
                    .filter(|percent| *percent <= 100 && !is_another)
                    .unwrap_or(0),
                service,
            },
            settings: Settings::read(get),
            status: if is_another { None } else { status },
        })
    }

    /// The final phase, if the canary has been promoted or rolled back.
    #[must_use]
    pub fn verdict(&self) -> Option<Phase> {
        let phase = self.status.as_ref()?.phase;
        (phase != Phase::Progressing).then_some(phase)
    }

    /// The names of the canary Services: `web-2` and `cart-2` for `web=web-2:80,cart=cart-2`.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.step.service.split(',').map(|part| {
            let canary = part.split_once('=').map_or(part, |(_, canary)| canary);
            canary.split_once(':').map_or(canary, |(name, _)| name)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(annotations: &[(&str, &str)]) -> Option<Auto> {
        let find = |name: &str| annotations.iter().find(|(known, _)| *known == name);
        Auto::read(|name| find(name).map(|(_, value)| *value))
    }

    #[test]
    fn automatic_analysis_is_opt_in_and_controls_the_weight() {
        let status = |text| (STATUS, text);
        let cases = [
            ("not asked", vec![(SERVICE, "b")], None),
            ("switched off", vec![(AUTO, "false"), (SERVICE, "b")], None),
            ("of no service", vec![(AUTO, "true")], None),
            ("new", vec![(AUTO, "true"), (SERVICE, "b")], Some((0, None))),
            ("begun by hand", vec![(AUTO, "true"), (SERVICE, "b"), (WEIGHT, "5")], Some((5, None))),
            (
                "under way",
                vec![
                    (AUTO, "true"),
                    (SERVICE, " b "),
                    (WEIGHT, "20"),
                    status("progressing: b since 2026-01-01T00:00:00Z"),
                ],
                Some((20, None)),
            ),
            (
                "promoted",
                vec![
                    (AUTO, "true"),
                    (SERVICE, "b"),
                    (WEIGHT, "100"),
                    status("promoted: b at 2026-01-01T00:00:00Z"),
                ],
                Some((100, Some(Phase::Promoted))),
            ),
            (
                "the next one",
                vec![
                    (AUTO, "true"),
                    (SERVICE, "c"),
                    (WEIGHT, "100"),
                    status("promoted: b at 2026-01-01T00:00:00Z"),
                ],
                Some((0, None)),
            ),
        ];
        for (name, annotations, expected) in cases {
            let found = read(&annotations).map(|auto| (auto.step.weight_percent, auto.verdict()));
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn the_services_of_a_canary_are_found() {
        let auto = read(&[(AUTO, "true"), (SERVICE, "web = web-2:http, cart=cart-2")]).unwrap();
        let services: Vec<_> = auto.services().collect();
        assert_eq!(services, ["web-2", "cart-2"]);
        let auto = read(&[(AUTO, "true"), (SERVICE, "web-2:8080")]).unwrap();
        assert_eq!(auto.services().collect::<Vec<_>>(), ["web-2"]);
    }
}
