//! The check of a new pod's first answer: what a release asks of the node, and how the node reports the result.

use serde::{Deserialize, Serialize};
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::k8s_openapi::api::core::v1::Pod;

/// The name of the port that receives a service's requests.
pub const PORT: &str = "http";
/// The query parameter of a pod's proxy with the origin that a visitor asks for, such as `https://example.com`. The pod
/// gets that host name, and no query.
pub const VISITED_ORIGIN: &str = "skiff-visited-origin";

/// The value of the annotation [`FIRST_ANSWER`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Check {
    /// The Service, in the pod's namespace, whose ready pods are the running version.
    pub service: String,
    /// The host name of the request.
    pub host: String,
    /// The path that the user has chosen. Without one, it is `/`, unless the container has a health check.
    pub path: Option<String>,
    /// Whether visitors use HTTPS.
    pub https: bool,
    /// Whether the Ingress asks for HTTP/2.
    pub http2: bool,
    /// What the previous version has answered, if that stops before the pod starts.
    pub former: Grade,
}

/// How good an answer is, from the worst to the best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Grade {
    /// No HTTP response.
    #[default]
    NoAnswer,
    /// 502, 503 or 504, which programs also send while they start.
    Unavailable,
    /// Another status of 500 or more.
    ServerError,
    /// 400, a redirect to the same URL, or 404 for a chosen path.
    Rejected,
    /// 403 or 404.
    NoPage,
    /// Another status from 400. Version 0.3.0 has also reported this for the grades before and after it.
    Answered,
    /// A status below 400.
    Served,
    /// The container's health check has replaced the request.
    HealthCheck,
}

/// The result of the check so far, as the pod condition [`FIRST_ANSWER`] holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The condition's reason.
    pub grade: Grade,
    /// The condition's status. Once it is true, the pod is never checked again.
    pub has_passed: bool,
    /// The request and its result, for people.
    pub message: String,
}

impl Check {
    /// The check of a pod; `None` if it has no valid one.
    #[must_use]
    pub fn of(pod: &Pod) -> Option<Self> {
        serde_json::from_str(pod.metadata.annotations.as_ref()?.get(FIRST_ANSWER)?).ok()
    }

    /// The URL that a visitor would ask for.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}{}", self.origin(), self.path())
    }

    /// That URL without its path.
    #[must_use]
    pub fn origin(&self) -> String {
        let scheme = if self.https { "https" } else { "http" };
        format!("{scheme}://{}", self.host)
    }

    /// The path of the request.
    #[must_use]
    pub fn path(&self) -> &str {
        self.path.as_deref().unwrap_or("/")
    }

    /// Grades a response by its status and its header `Location`.
    #[must_use]
    pub fn grade(&self, status: u16, location: &str) -> Grade {
        let url = self.url();
        let is_own = location == self.path() || location == url || format!("{location}/") == url;
        match status {
            502..=504 => Grade::Unavailable,
            500.. => Grade::ServerError,
            400 => Grade::Rejected,
            404 if self.path.is_some() => Grade::Rejected,
            300..400 if is_own => Grade::Rejected,
            403 | 404 => Grade::NoPage,
            ..400 => Grade::Served,
            _ => Grade::Answered,
        }
    }
}

impl Grade {
    const ALL: [Self; 8] = [
        Self::NoAnswer,
        Self::Unavailable,
        Self::ServerError,
        Self::Rejected,
        Self::NoPage,
        Self::Answered,
        Self::Served,
        Self::HealthCheck,
    ];

    /// The reason of the pod condition.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::NoAnswer => "NoAnswer",
            Self::Unavailable => "Unavailable",
            Self::ServerError => "ServerError",
            Self::Rejected => "Rejected",
            Self::NoPage => "NoPage",
            Self::Answered => "Answered",
            Self::Served => "Served",
            Self::HealthCheck => "HealthCheck",
        }
    }

    /// Whether a pod with this answer may replace a version with the answer `running`. All statuses of 500 or more
    /// count alike, so that a broken site can be repaired in steps.
    #[must_use]
    pub fn may_replace(self, running: Self) -> bool {
        let rank = |grade| match grade {
            Self::Unavailable => Self::ServerError,
            Self::NoPage | Self::Served | Self::HealthCheck => Self::Answered,
            Self::NoAnswer | Self::ServerError | Self::Rejected | Self::Answered => grade,
        };
        let loses_page = self == Self::NoPage && running == Self::Served;
        rank(self) >= rank(running) && !loses_page
    }
}

impl Answer {
    /// The result in a pod's status.
    #[must_use]
    pub fn of(pod: &Pod) -> Option<Self> {
        let conditions = pod.status.as_ref()?.conditions.as_ref()?;
        let found = conditions.iter().find(|condition| condition.type_ == FIRST_ANSWER)?;
        Self::from_condition(
            &found.status,
            found.reason.as_deref()?,
            found.message.as_deref().unwrap_or_default(),
        )
    }

    /// Reads the fields of the condition [`FIRST_ANSWER`].
    #[must_use]
    pub fn from_condition(status: &str, reason: &str, message: &str) -> Option<Self> {
        Some(Self {
            grade: Grade::ALL.into_iter().find(|grade| grade.reason() == reason)?,
            has_passed: status == "True",
            message: message.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_version_must_do_as_well_as_the_running_one() {
        let check = Check { host: "a.org".into(), https: true, ..Check::default() };
        let grade = |answer: &str| match answer.split_once(' ').unwrap_or((answer, "")) {
            ("", _) => Grade::NoAnswer,
            (status, location) => check.grade(status.parse().unwrap(), location),
        };
        let cases = [
            ("a good version", "200", "200", true),
            ("an exception", "200", "500", false),
            ("no boot", "200", "", false),
            ("a host that is not allowed", "200", "400", false),
            ("a redirect loop", "200", "301 https://a.org", false),
            ("a relative loop", "200", "302 /", false),
            ("a login page", "200", "302 /login", true),
            ("basic authentication", "200", "401", true),
            ("an API without a root", "404", "404", true),
            ("a lost route", "200", "404", false),
            ("an empty directory", "302 /login", "403", false),
            ("a password that is no longer asked", "401", "404", true),
            ("only WebSockets", "400", "400", true),
            ("only gRPC", "", "", true),
            ("an installer", "503", "503", true),
            ("a repair in steps", "500", "503", true),
            ("an installer that no longer boots", "503", "", false),
        ];
        for (name, old, new, expected) in cases {
            assert_eq!(grade(new).may_replace(grade(old)), expected, "{name}");
        }
    }
}
