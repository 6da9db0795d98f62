//! Findings, and the health that they give an object or an application. What was not checked is not called healthy.

use std::collections::BTreeMap;

use maud::{Markup, html};
use skiff_api::finding::{Cause, Finding, Reference, Severity};
use skiff_diagnosis::applications::Application;
use skiff_diagnosis::status::Status;

use crate::memo::Slow;

/// The worst problem of each object in a report. A stopped workload and a suspicion count too: they are no alarm, but not healthy.
pub(crate) struct Problems<'a> {
    by_object: BTreeMap<&'a Reference, &'a Finding>,
    is_complete: bool,
}

/// An application's health, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Failing(Severity, &'static str),
    NotReady,
    Unverified,
    Idle,
    Healthy,
}

pub(crate) const fn tone(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "bad",
        Severity::Warning => "warn",
        Severity::Info => "plain",
    }
}

pub(crate) fn badge(finding: &Finding) -> Markup {
    html! { span.badge.(tone(finding.severity)) title=(finding.evidence) { (finding.cause.title()) } }
}

/// The findings for the badges of a list, which does not wait for them.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) status: Status,
    /// Says why there are none, unless they were read. Without it, the list would look healthy.
    pub(crate) notice: Markup,
}

impl From<Slow<Status>> for Findings {
    fn from(answer: Slow<Status>) -> Self {
        let notice = match answer {
            Slow::Ready(status) => {
                return Self { status, notice: Markup::default() };
            }
            Slow::Pending => html! { p.muted { "Asking for problems…" } },
            Slow::Failed(why) => html! { p.notice.warn { "Problems are not shown: " (why) } },
        };
        Self { status: Status::default(), notice }
    }
}

impl<'a> Problems<'a> {
    pub(crate) fn of(status: &'a Status) -> Self {
        let worst_last = status
            .findings
            .iter()
            .rev()
            .filter(|entry| {
                let finding = &entry.finding;
                finding.is_problem() || entry.is_suspicion() || finding.cause == Cause::ScaledToZero
            })
            .map(|entry| &entry.finding);
        Self {
            by_object: worst_last
                .flat_map(|finding| [(&finding.object, finding), (finding.subject(), finding)])
                .collect(),
            is_complete: status.unchecked.is_empty() && status.omitted == 0,
        }
    }

    pub(crate) fn about(&self, object: &Reference) -> Option<&'a Finding> {
        self.by_object.get(object).copied()
    }

    pub(crate) fn health(&self, application: &Application) -> Health {
        let found = application.members.iter().filter_map(|member| self.about(member));
        match found.min_by_key(|finding| finding.severity) {
            Some(worst) => Health::Failing(worst.severity, worst.cause.title()),
            None if application.pods.ready < application.pods.total => Health::NotReady,
            None if !self.is_complete => Health::Unverified,
            None if application.pods.total == 0 => Health::Idle,
            None => Health::Healthy,
        }
    }
}

impl Health {
    pub(crate) const fn tone(self) -> &'static str {
        match self {
            Self::Failing(severity, _) => tone(severity),
            Self::NotReady => "warn",
            Self::Unverified | Self::Idle => "plain",
            Self::Healthy => "good",
        }
    }

    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Failing(_, title) => title,
            Self::NotReady => "Not ready",
            Self::Unverified => "Not fully checked",
            Self::Idle => "Idle",
            Self::Healthy => "Healthy",
        }
    }
}

impl maud::Render for Health {
    fn render(&self) -> Markup {
        html! { span.badge.(self.tone()) { (self.label()) } }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn an_application_is_healthy_only_if_all_of_it_was_checked_and_works() {
        let route = json!({"kind": "Ingress", "namespace": "d", "name": "site"});
        let finding = |object, severity| json!({"findings": [{"cause": "CrashLoop", "severity": severity, "object": object, "evidence": "", "remedy": ""}]});
        let failing = Health::Failing(Severity::Critical, Cause::CrashLoop.title());
        let cases = [
            ("well", json!({}), 1, Health::Healthy),
            ("its route fails", finding(route.clone(), "critical"), 1, failing),
            (
                "another fails",
                finding(json!({"kind": "Ingress", "namespace": "e", "name": "site"}), "critical"),
                1,
                Health::Healthy,
            ),
            ("only a note", finding(route.clone(), "info"), 1, Health::Healthy),
            ("no finding yet", json!({}), 0, Health::NotReady),
            ("a silent node", json!({"unchecked": ["ports"]}), 1, Health::Unverified),
            ("too many findings", json!({"omitted": 1}), 1, Health::Unverified),
        ];
        for (name, status, ready, expected) in cases {
            let application =
                from_value(json!({"members": [route], "pods": {"ready": ready, "total": 1}}))
                    .unwrap();
            assert_eq!(
                Problems::of(&from_value(status).unwrap()).health(&application),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn findings_that_could_not_be_read_are_not_shown_as_none() {
        let notice = |answer| Findings::from(answer).notice.into_string();
        assert_eq!(notice(Slow::Ready(Status::default())), "");
        assert!(
            notice(Slow::Failed("no leader".into())).contains("Problems are not shown: no leader")
        );
        assert!(notice(Slow::Pending).contains("Asking"));
    }
}
