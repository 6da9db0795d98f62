//! Pod Security: decides which pods a namespace allows. Namespace labels select levels of Kubernetes' Pod Security
//! Standards, with defaults from a cluster-wide ConfigMap. All messages use Kubernetes' wording.

#![expect(
    clippy::indexing_slicing,
    reason = "JSON indexing: a missing field reads as null and is created on write"
)]

mod checks;
mod inspect;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use serde_json::Value;
use skiff_api::Object;
use skiff_api::{Key, Kind, Labels};
use skiff_objects::{ConfigMap, Parse as _};

use crate::state::State;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;
use inspect::Pod;

/// Prefix of the Pod Security labels on a namespace.
const PREFIX: &str = "pod-security.kubernetes.io/";
/// Namespace and name of the ConfigMap with the default levels.
const CONFIG_NAMESPACE: &str = "kube-system";
const CONFIG_NAME: &str = "skiff-pod-security";

/// A Pod Security Standards level, from least to most restrictive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// No restrictions.
    Privileged,
    /// Blocks known privilege escalations.
    Baseline,
    /// Also requires pod hardening.
    Restricted,
}

/// The string is not a valid level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be one of privileged, baseline, restricted")]
pub struct InvalidLevel;

impl FromStr for Level {
    type Err = InvalidLevel;

    fn from_str(text: &str) -> Result<Self, InvalidLevel> {
        match text {
            "privileged" => Ok(Self::Privileged),
            "baseline" => Ok(Self::Baseline),
            "restricted" => Ok(Self::Restricted),
            _ => Err(InvalidLevel),
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        })
    }
}

/// The Kubernetes minor version whose checks apply; `None` means `latest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version(Option<u16>);

impl Version {
    fn parse(text: &str) -> Result<Self, String> {
        let wrong = || "must be \"latest\" or \"v1.x\"".to_owned();
        if text == "latest" {
            return Ok(Self(None));
        }
        let minor = text.strip_prefix("v1.").ok_or_else(wrong)?;
        let is_plain = minor == "0" || !minor.starts_with(['0', '+']);
        let minor = if is_plain { minor.parse().ok() } else { None };
        minor.map(|minor| Self(Some(minor))).ok_or_else(wrong)
    }

    fn minor(self) -> u16 {
        self.0.unwrap_or(u16::MAX)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(minor) => write!(f, "v1.{minor}"),
            None => f.write_str("latest"),
        }
    }
}

/// A level at a specific version, printed as `restricted:latest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standard {
    pub(crate) level: Level,
    version: Version,
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.level, self.version)
    }
}

impl Standard {
    const NONE: Self = Self { level: Level::Privileged, version: Version(None) };

    pub(crate) fn has_version_of(self, other: Self) -> bool {
        self.version == other.version
    }

    /// Describes how a pod or template violates this standard; `None` if it complies.
    pub(crate) fn violations(self, pod: &Value, detail: Detail) -> Option<String> {
        let pod = Pod::new(skiff_objects::Pod::of(pod), self.version.minor());
        let found = checks::run(self.level, &pod);
        let found: Vec<String> = found
            .into_iter()
            .map(|violation| match detail {
                Detail::Full => violation.to_string(),
                Detail::Short => violation.reason,
            })
            .collect();
        (!found.is_empty()).then(|| found.join(", "))
    }
}

/// The verbosity of a violation message: full for one pod, short for lists of pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    /// `privileged (container "web" must not set securityContext.privileged=true)`
    Full,
    /// `privileged`
    Short,
}

/// A namespace's Pod Security policy: one standard per mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    /// Pods that violate this standard are rejected.
    pub(crate) enforce: Standard,
    /// Violations of this standard are written to the server's log.
    pub(crate) audit: Standard,
    /// Violations of this standard are returned to the client as warnings.
    pub(crate) warn: Standard,
}

/// A Pod Security label with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvalidLabel {
    pub(crate) label: String,
    value: String,
    pub(crate) why: String,
}

impl Policy {
    /// Everything is allowed.
    pub(crate) const NONE: Self =
        Self { enforce: Standard::NONE, audit: Standard::NONE, warn: Standard::NONE };

    /// The cluster-wide default policy, for namespaces without labels.
    pub(crate) fn defaults(state: &State) -> Self {
        let config = state.get(&config_key()).map(Object::parse::<ConfigMap>);
        let given = |name: &str| config.as_ref()?.data().get(name);
        Self::read(Self::NONE, given).0
    }

    /// The policy of a namespace.
    pub(crate) fn of(state: &State, namespace: &str) -> Self {
        let defaults = Self::defaults(state);
        match state.get(&Key::cluster(Kind::Namespace, namespace)) {
            Some(namespace) => Self::by_labels(defaults, &namespace.meta().labels).0,
            None => defaults,
        }
    }

    /// The policy selected by a namespace's labels, and the labels that are invalid.
    pub(crate) fn by_labels(defaults: Self, labels: &Labels) -> (Self, Vec<InvalidLabel>) {
        Self::read(defaults, |name| {
            labels
                .iter()
                .find_map(|(key, value)| (key.strip_prefix(PREFIX) == Some(name)).then_some(value))
        })
    }

    /// Parses the Pod Security levels and versions; those that are not given come from `defaults`. An invalid level
    /// counts as `restricted` for `enforce`, and as `privileged` for `audit` and `warn`.
    fn read<'a>(
        defaults: Self,
        given: impl Fn(&str) -> Option<&'a str>,
    ) -> (Self, Vec<InvalidLabel>) {
        let (mut policy, mut mistakes) = (defaults, Vec::new());
        let modes = [
            ("enforce", &mut policy.enforce, Level::Restricted),
            ("audit", &mut policy.audit, Level::Privileged),
            ("warn", &mut policy.warn, Level::Privileged),
        ];
        for (name, standard, otherwise) in modes {
            let mut wrong = |name: &str, value: &str, why| {
                let (label, value) = (format!("{PREFIX}{name}"), value.to_owned());
                mistakes.push(InvalidLabel { label, value, why });
            };
            if let Some(level) = given(name) {
                standard.level = level.parse().unwrap_or_else(|error: InvalidLevel| {
                    wrong(name, level, error.to_string());
                    otherwise
                });
            }
            let name = format!("{name}-version");
            if let Some(version) = given(&name) {
                standard.version = Version::parse(version).unwrap_or_else(|why| {
                    wrong(&name, version, why);
                    Version(None)
                });
            }
        }
        // Unless set explicitly, `warn` is raised to the `enforce` level, so that users learn when a template's pods
        // will be rejected.
        let is_level = given("enforce").is_some_and(|level| level.parse::<Level>().is_ok());
        if given("warn").is_none() && is_level && policy.enforce.level > policy.warn.level {
            policy.warn.level = policy.enforce.level;
            if given("warn-version").is_none() {
                policy.warn.version = policy.enforce.version;
            }
        }
        (policy, mistakes)
    }
}

/// Why the namespace rejects a pod, or the pods of a template; `None` if it allows them.
pub(crate) fn refusal(state: &State, namespace: &str, pod: &Value) -> Option<String> {
    let enforced = Policy::of(state, namespace).enforce;
    let found = enforced.violations(pod, Detail::Full)?;
    Some(format!("violates PodSecurity \"{enforced}\": {found}"))
}

/// The key of the ConfigMap with the default policy.
#[must_use]
pub fn config_key() -> Key {
    Key::new(Kind::ConfigMap, CONFIG_NAMESPACE, CONFIG_NAME)
}

/// Sets the default `enforce` level for namespaces without a label. Returns `None` if it is already set to `level`.
#[must_use]
pub fn set_default(state: &State, level: Level, stamper: &mut Stamper) -> Option<Write> {
    let key = config_key();
    let mut draft = match state.get(&key) {
        Some(config) => Draft::of(config),
        None => Draft::new(key.kind, &key.namespace, &key.name, stamper),
    };
    draft.edit::<ConfigMap>().data_mut().insert("enforce", level.to_string());
    draft.write()
}
