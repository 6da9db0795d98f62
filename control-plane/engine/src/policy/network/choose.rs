//! Chooses the pod and Service ranges of a new cluster when the user did not specify them, avoiding ranges that the
//! machine already uses.

use std::net::Ipv4Addr;

use super::{Range, Settings, SettingsError};

/// The lowest and highest `x` for candidate ranges `10.x.0.0/16`. Candidates are tried in pairs, starting with
/// `10.42.0.0/16` for pods and `10.43.0.0/16` for Services.
const FIRST: u8 = 42;
const LAST: u8 = 254;

/// The `x` of further pairs `172.x.0.0/16`. Docker takes its networks from the other end, and AWS uses 172.31.0.0/16.
const OUTSIDE_TEN: [u8; 3] = [28, 26, 24];

/// Prefix length of a chosen range.
const PREFIX: u8 = 16;

impl Settings {
    /// Network settings for a new cluster. Uses the given ranges. For a range that is not given, picks the first
    /// candidate that overlaps none of the `taken` ranges, which the machine already uses.
    ///
    /// If every candidate overlaps, taken ranges wider than /16 are ignored, because the cluster's more specific route
    /// takes precedence over one such as a VPN's 10.0.0.0/8. If that fails too, the default ranges are used.
    ///
    /// # Errors
    /// [`SettingsError`] if a given range has an invalid size or the two overlap.
    pub fn avoiding(
        pods: Option<Range>,
        services: Option<Range>,
        taken: &[Range],
    ) -> Result<Self, SettingsError> {
        let narrow: Vec<Range> =
            taken.iter().copied().filter(|range| range.prefix() >= PREFIX).collect();
        let default = Self::default();
        let (free_pods, free_services) = choose(pods, services, taken)
            .or_else(|| choose(pods, services, &narrow))
            .unwrap_or((default.pods, default.services));
        Self::new(pods.unwrap_or(free_pods), services.unwrap_or(free_services))
    }
}

/// The first candidate pair of (pod, Service) ranges that overlaps no range in use. A candidate is not checked if the
/// user has specified that range.
fn choose(pods: Option<Range>, services: Option<Range>, taken: &[Range]) -> Option<(Range, Range)> {
    let range = |first, second| Range::new(Ipv4Addr::new(first, second, 0, 0), PREFIX);
    let named: Vec<Range> = pods.into_iter().chain(services).collect();
    let is_free = |range: Range| !taken.iter().chain(&named).any(|other| range.overlaps(*other));
    let pairs = (FIRST..=LAST)
        .step_by(2)
        .map(|second| (10, second))
        .chain(OUTSIDE_TEN.map(|second| (172, second)))
        .map(|(first, second)| (range(first, second), range(first, second.saturating_add(1))));
    let mut free = pairs.filter(|(for_pods, for_services)| {
        (pods.is_some() || is_free(*for_pods)) && (services.is_some() || is_free(*for_services))
    });
    free.next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_picks_unused_ranges() {
        let cases = [
            // Columns: case name, requested pod CIDR, requested Service CIDR, ranges already in use, expected ranges.
            ("an empty machine", "", "", "", "10.42.0.0/16 10.43.0.0/16"),
            ("a cluster is here", "", "", "10.42.0.0/24 10.43.0.0/16", "10.44.0.0/16 10.45.0.0/16"),
            (
                "only a node's range is seen of it",
                "",
                "",
                "10.42.7.0/24",
                "10.44.0.0/16 10.45.0.0/16",
            ),
            ("pods are named", "10.97.0.0/16", "", "10.43.0.0/16", "10.97.0.0/16 10.45.0.0/16"),
            (
                "pods are named where services usually are",
                "10.43.0.0/16",
                "",
                "",
                "10.43.0.0/16 10.45.0.0/16",
            ),
            (
                "a named range is used even if it is taken",
                "10.42.0.0/16",
                "",
                "10.42.0.0/16",
                "10.42.0.0/16 10.43.0.0/16",
            ),
            ("services are named", "", "10.42.0.0/16", "", "10.44.0.0/16 10.42.0.0/16"),
            (
                "the provider routes 10.0.0.0/8",
                "",
                "",
                "10.0.0.0/8 172.17.0.0/16",
                "172.28.0.0/16 172.29.0.0/16",
            ),
            (
                "a VPN takes all",
                "",
                "",
                "10.0.0.0/8 172.16.0.0/12 10.42.0.0/16",
                "10.44.0.0/16 10.45.0.0/16",
            ),
        ];
        for (case, pods, services, taken, expected) in cases {
            let taken: Vec<Range> = taken.split_whitespace().map(|r| r.parse().unwrap()).collect();
            let found =
                Settings::avoiding(pods.parse().ok(), services.parse().ok(), &taken).unwrap();
            let found = format!("{} {}", found.pods, found.services);
            assert_eq!(found, expected, "{case}");
        }
        let all: Vec<Range> = (0..=255)
            .flat_map(|second| {
                [10, 172].map(|first| Range::new(Ipv4Addr::new(first, second, 0, 0), PREFIX))
            })
            .collect();
        let last = Settings::avoiding(None, None, &all).unwrap();
        assert_eq!(last, Settings::default(), "nothing is free");
    }
}
