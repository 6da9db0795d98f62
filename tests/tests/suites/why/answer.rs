//! Compares the output of `skiff why` and `skiff status` with what a case expects. Runs no command.

use serde_json::Value;
use skiff_tests::cluster::text;
use skiff_tests::skiff::CommandOutput;

use super::case::Case;
use super::objects::list;

/// How an outcome differs from the expected one.
pub(super) struct Mismatch(pub String);

pub(super) type Checked<T = ()> = Result<T, Mismatch>;

pub(super) fn require(holds: bool, otherwise: impl Into<String>) -> Checked {
    holds.then_some(()).ok_or_else(|| Mismatch(otherwise.into()))
}

fn document(said: &CommandOutput) -> Checked<Value> {
    serde_json::from_str(&said.out).map_err(|_| Mismatch(format!("{}: {}", said.line, said.err)))
}

/// The JSON output of `skiff why`.
#[derive(Default)]
pub(super) struct Answer(pub Value);

impl Answer {
    pub(super) fn parse(said: &CommandOutput) -> Checked<Self> {
        let answer = Self(document(said)?);
        let is_right = match answer.verdict() {
            "healthy" => said.code == 0,
            "unhealthy" => said.code == 2,
            _ => said.code != 1,
        };
        require(is_right, format!("why exits with {} for {answer}", said.code))?;
        Ok(answer)
    }

    pub(super) fn verdict(&self) -> &str {
        self.0["verdict"].as_str().unwrap_or("no verdict")
    }

    fn first(&self) -> &Value {
        &self.0["problems"][0]
    }

    pub(super) fn cause(&self) -> Option<&str> {
        self.first()["cause"].as_str()
    }

    /// The first problem's cause, unless it is an `info`.
    pub(super) fn alarm(&self) -> Option<&str> {
        self.cause().filter(|_| self.first()["severity"] != "info")
    }

    /// The first problem as `CAUSE KIND/NAME FIELD`, or its guess at another cause after `perhaps`; empty without one.
    pub(super) fn headline(&self) -> String {
        let guess = &self.first()["guess"];
        let (mark, problem) = match (self.cause(), guess["cause"].as_str()) {
            (None, _) => return String::new(),
            (Some(own), Some(other)) if own != other => ("perhaps ", guess),
            (Some(_), _) => ("", self.first()),
        };
        let cause = text(&problem["cause"]);
        let kind = text(&problem["object"]["kind"]);
        let name = text(&problem["object"]["name"]);
        let field = text(&problem["field"]);
        format!("{mark}{cause} {kind}/{name} {field}").trim().to_owned()
    }

    /// Whether only a program's repeated error or its answers keep the verdict from being healthy.
    fn is_only_in_doubt(&self) -> bool {
        let mut notes = list(&self.0["unchecked"]);
        self.verdict() == "unverified" && notes.all(|note| text(note).starts_with("whether "))
    }

    /// Whether the first problem's repair is `tested` or `untested`.
    pub(super) fn repair(&self) -> Option<&'static str> {
        let is_tested = self.first()["repair"]["tested"].as_bool()?;
        Some(if is_tested { "tested" } else { "untested" })
    }

    pub(super) fn check(&self, case: &Case) -> Checked {
        let expect = |holds, what: &str| require(holds, format!("expected {what}, found {self}"));
        if case.healthy {
            return expect(
                self.verdict() == "healthy" || (!case.is_twin && self.is_only_in_doubt()),
                "healthy",
            );
        }
        if case.doubted {
            return expect(self.is_only_in_doubt(), "a doubt");
        }
        if let Some(expected) = &case.expect {
            let expected = expected.replace("POD", "spec.template.spec");
            expect(self.headline() == expected, &expected)?;
        }
        if let Some(severity) = &case.severity {
            expect(self.first()["severity"] == *severity, severity)?;
        } else if case.expect.is_none() {
            expect(self.alarm().is_some(), "a problem")?;
        }
        if let Some(repair) = case.repair.as_deref() {
            expect(self.repair() == Some(repair), &format!("a repair that is {repair}"))?;
        }
        expect(self.alarm().is_none() || self.verdict() == "unhealthy", "unhealthy")
    }

    pub(super) fn check_agreement(&self, case: &Case, status: &CommandOutput) -> Checked {
        let report = document(status)?;
        let causes: Vec<_> =
            list(&report["findings"]).map(|finding| text(&finding["rootCause"])).collect();
        let agrees = match self.alarm() {
            Some(cause) => status.code == 2 && causes.iter().any(|other| other == cause),
            None => !case.healthy || status.code == 0,
        };
        let code = status.code;
        require(
            agrees,
            format!("why says {self}, but status exits with {code} and finds {causes:?}"),
        )
    }
}

impl std::fmt::Display for Answer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let severity = text(&self.first()["severity"]);
        write!(out, "{} [{severity}] {}", self.verdict(), self.headline())
    }
}
