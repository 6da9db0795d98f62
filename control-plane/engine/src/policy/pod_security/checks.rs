//! The controls of the Pod Security Standards, as a table of check functions.

mod baseline;
mod restricted;

use std::fmt;
use std::ops::RangeInclusive;

use super::Level;
use super::inspect::{Found, Pod};

/// One way in which a pod violates its level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Violation {
    /// The short name of the violation.
    pub(super) reason: String,
    /// The offending containers or fields, and what is required instead.
    detail: String,
}

impl Violation {
    fn new(reason: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { reason: reason.into(), detail: detail.into() }
    }

    /// Builds a violation, unless the check found nothing. The `detail` callback receives the offending containers and
    /// their forbidden values, both already formatted.
    fn by(found: &Found<'_>, reason: &str, detail: impl Fn(&str, &str) -> String) -> Option<Self> {
        let detail = || detail(&found.by(), &found.quoted());
        (!found.is_empty()).then(|| Self::new(reason, detail()))
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.reason, self.detail)
    }
}

/// Checks a pod against a level. Violations are in the same order as in Kubernetes.
pub(super) fn run(level: Level, pod: &Pod<'_>) -> Vec<Violation> {
    let applies = |row: &&Row| match level {
        Level::Privileged => false,
        Level::Baseline => row.baseline.contains(&pod.minor),
        Level::Restricted => row.restricted.contains(&pod.minor),
    };
    CHECKS.iter().filter(applies).filter_map(|row| (row.check)(pod)).collect()
}

/// One Pod Security check, with the Kubernetes minor versions in which it applies at each level.
struct Row {
    baseline: Versions,
    restricted: Versions,
    check: Check,
}

type Versions = RangeInclusive<u16>;
type Check = fn(&Pod<'_>) -> Option<Violation>;

const fn row(baseline: Versions, restricted: Versions, check: Check) -> Row {
    Row { baseline, restricted, check }
}

const fn since(minor: u16) -> Versions {
    minor..=u16::MAX
}

const ALWAYS: Versions = since(0);
const NEVER: Versions = RangeInclusive::new(1, 0);

const CHECKS: [Row; 18] = [
    row(ALWAYS, ALWAYS, baseline::app_armor),
    row(ALWAYS, 0..=21, baseline::capabilities),
    row(ALWAYS, ALWAYS, baseline::host_namespaces),
    row(ALWAYS, NEVER, baseline::host_paths),
    row(ALWAYS, ALWAYS, baseline::host_ports),
    row(since(34), since(34), baseline::probed_hosts),
    row(ALWAYS, ALWAYS, baseline::privileged),
    row(ALWAYS, ALWAYS, baseline::proc_mount),
    row(ALWAYS, ALWAYS, baseline::se_linux),
    row(ALWAYS, 0..=18, baseline::seccomp),
    row(ALWAYS, ALWAYS, baseline::sysctls),
    row(ALWAYS, ALWAYS, baseline::host_process),
    row(NEVER, since(8), restricted::privilege_escalation),
    row(NEVER, since(22), restricted::capabilities),
    row(NEVER, ALWAYS, restricted::volumes),
    row(NEVER, ALWAYS, restricted::non_root),
    row(NEVER, since(23), restricted::root_user),
    row(NEVER, since(19), restricted::seccomp),
];
