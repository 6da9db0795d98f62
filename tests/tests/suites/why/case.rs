//! Reads the case files, whose format is described in `tests/why/cases.yaml`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::site::Site;

/// The default of `after` for a healthy set-up. A false alarm may take this long to appear.
const HEALTHY_AFTER_SECONDS: u64 = 60;
/// The default of `after` without `expect`, so that a fault is not judged by its first symptom.
const UNLABELLED_AFTER_SECONDS: u64 = 30;

/// A failure or a healthy set-up.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Case {
    /// Also the name of its namespace.
    #[serde(skip)]
    pub name: String,
    #[serde(skip)]
    pub is_twin: bool,
    pub source: String,
    pub truth: String,
    pub steps: Vec<Step>,
    pub then: Vec<Step>,
    pub requests: Vec<String>,
    pub show: Vec<String>,
    pub ask: Option<String>,
    pub from: Option<String>,
    after: Option<u64>,
    pub healthy: bool,
    pub doubted: bool,
    pub expect: Option<String>,
    pub says: Option<String>,
    pub severity: Option<String>,
    pub repair: Option<String>,
    pub next: Option<String>,
    pub viewer: Option<Viewer>,
    /// The remaining fields, which describe objects.
    #[serde(flatten)]
    pub setup: Value,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub(super) enum Step {
    Command(String),
    Output { run: String, prints: String },
    AsPod { as_pod: String, code: i32 },
    Apply { apply: Value },
    Wait { wait: u64 },
}

/// What a user with the role `view` is told.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Viewer {
    pub cause: Option<String>,
    pub hides: Option<String>,
}

impl Case {
    /// The time from the last step to the first question.
    pub(super) fn after(&self) -> Duration {
        let default = if self.is_twin || (self.expect.is_some() && !self.healthy) {
            0
        } else if self.healthy {
            HEALTHY_AFTER_SECONDS
        } else {
            UNLABELLED_AFTER_SECONDS
        };
        Duration::from_secs(self.after.unwrap_or(default))
    }

    fn parse(site: &Site, name: &str, fields: &Value) -> Self {
        let filled = site.fill(&fields.to_string()).replace("NAMESPACE", name);
        let mut case: Self =
            serde_json::from_str(&filled).unwrap_or_else(|error| panic!("case {name}: {error}"));
        case.name = name.to_owned();
        if case.setup.is_null() {
            case.setup = json!({});
        }
        case
    }

    fn into_twin(self) -> Self {
        Self {
            name: self.name,
            is_twin: true,
            healthy: true,
            steps: self.steps,
            requests: self.requests,
            ask: self.ask,
            from: self.from,
            setup: self.setup,
            ..Self::default()
        }
    }
}

/// The selected cases of a file, with their twins.
pub(super) fn read(site: &Site, file: &Path, is_selected: impl Fn(&str) -> bool) -> Vec<Case> {
    let source = std::fs::read_to_string(file)
        .unwrap_or_else(|error| panic!("read {}: {error}", file.display()));
    let healthy = side(&source, 0);
    let mut cases = Vec::new();
    for (name, broken) in side(&source, 1) {
        if !is_selected(&name) {
            continue;
        }
        cases.push(Case::parse(site, &name, &broken));
        if healthy[&name] != broken || file.ends_with("cases.yaml") {
            cases.push(Case::parse(site, &format!("ok-{name}"), &healthy[&name]).into_twin());
        }
    }
    cases
}

/// Parses a file with one side of each `<<a|b>>`.
fn side(source: &str, index: usize) -> BTreeMap<String, Value> {
    let choose = |(number, part): (usize, &str)| match part.split_once(">>") {
        Some((choice, rest)) if number > 0 => {
            choice.split('|').nth(index).expect("two sides").to_owned() + rest
        }
        Some(_) | None => part.to_owned(),
    };
    let chosen: String = source.split("<<").enumerate().map(choose).collect();
    serde_yaml::from_str(&chosen).expect("YAML")
}
