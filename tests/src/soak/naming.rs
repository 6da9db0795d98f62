//! Decides whether `skiff status` and the alerts have named a round's faults: a true cause, as a problem, on the right machine.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::faults::Fault;
use super::lab::Lab;
use crate::cluster::text;

/// The alert targets, with their delays. Every lasting fault waits for the first. The second has the default.
pub(super) const TARGETS: [(&str, Duration); 2] =
    [("quick", Duration::from_secs(10)), ("usual", Duration::from_secs(60))];

/// The causes that only a client can find. They send no alert.
pub(super) const WITHOUT_LEADER: [&str; 2] = ["NoLeader", "ApiUnreachable"];

/// What is true of a round's faults.
#[derive(Debug)]
pub(super) struct Truth {
    causes: Vec<&'static str>,
    /// The names of the faulty machines.
    machines: Vec<String>,
}

impl Truth {
    pub(super) fn of(lab: &Lab, faults: &[(&Fault, usize)]) -> Self {
        let own = faults.iter().flat_map(|(fault, _)| fault.causes.split(' '));
        let mut causes: Vec<_> = own.into_iter().collect();
        // Two faults can end the quorum, or keep an agent from starting.
        match faults {
            [(_, first), (_, other)] if first == other => {
                causes.extend(["NodeUnreachable", "QuorumAtRisk"]);
            }
            [_, _] => causes.extend(WITHOUT_LEADER),
            _ => {}
        }
        if lab.machines.count() < 3 {
            causes.extend(WITHOUT_LEADER);
        }
        let mut machines: Vec<_> = faults.iter().map(|(_, at)| *at).collect();
        // Nobody can tell which end of a path is broken, nor which of two clocks is wrong.
        let has_two_ends = |name: &str| {
            name == "one-path-cut" || (name.starts_with("clock-") && lab.machines.count() == 2)
        };
        let shared = faults.iter().filter(|(fault, _)| has_two_ends(fault.name));
        machines.extend(shared.map(|(_, at)| lab.peer(*at)));
        Self { causes, machines: machines.iter().map(|machine| format!("m{machine}")).collect() }
    }

    /// Whether a finding describes a fault. One about another machine must name the faulty one in its evidence.
    fn is_told_by(&self, finding: &Value) -> bool {
        let object = &finding["object"];
        let is_of_machine = object["kind"] == "Node" || object["kind"] == "Server";
        let said = format!("{} {}", text(&object["name"]), text(&finding["evidence"]));
        let mut words = said.split(|letter: char| !letter.is_ascii_alphanumeric());
        let is_placed = words.any(|word| self.machines.iter().any(|name| name == word));
        self.causes.contains(&&*text(&finding["cause"]))
            && finding["severity"] != "info"
            && (is_placed || !is_of_machine)
    }

    /// The cause in `status` that describes one of the faults.
    pub(super) fn cause(&self, lab: &Lab) -> Result<String, String> {
        let findings = lab.findings()?;
        let found = findings.iter().find(|finding| self.is_told_by(finding));
        found.map(|finding| text(&finding["cause"])).ok_or_else(|| {
            let word =
                |finding: &Value| format!("{} {}", finding["cause"], finding["object"]["name"]);
            let named = findings.iter().map(word).collect::<Vec<_>>().join(", ");
            format!("status names [{named}], but the truth is {self:?}")
        })
    }

    /// Whether a target has had an alert about a fault since `since`, or has one from before that is not resolved.
    pub(super) fn has_alerted(&self, lab: &Lab, target: &str, since: Instant) -> bool {
        let mut latest = BTreeMap::new();
        for received in lab.receiver.at(&format!("/{target}")) {
            let message = received.json();
            for alert in message["alerts"].as_array().into_iter().flatten() {
                let is_told = self.is_told_by(&alert["finding"]);
                if is_told && received.at > since {
                    return true;
                }
                latest.insert(text(&alert["id"]), is_told);
            }
        }
        latest.into_values().any(|is_told| is_told)
    }
}

impl Lab {
    pub(super) fn add_alert_targets(&self) {
        for (name, delay) in TARGETS {
            let url = self.receiver.url(&format!("/{name}"));
            let seconds = delay.as_secs();
            self.insist(&format!("skiff alert add {name} {url} --after {seconds}s"));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_finding_must_have_a_true_cause_a_severity_and_the_right_machine() {
        let truth = Truth { causes: vec!["DiskFilling"], machines: vec!["m1".to_owned()] };
        let rows = [
            ("the right one", "DiskFilling", "warning", "m1", "", true),
            ("another cause", "MemoryLow", "warning", "m1", "", false),
            ("a mere note", "DiskFilling", "info", "m1", "", false),
            ("another machine", "DiskFilling", "critical", "m2", "m10", false),
            ("seen from another", "DiskFilling", "critical", "m2", "on m1.", true),
        ];
        for (name, cause, severity, machine, evidence, expected) in rows {
            let finding = json!({"cause": cause, "severity": severity, "evidence": evidence,
                "object": {"kind": "Node", "name": machine}});
            assert_eq!(truth.is_told_by(&finding), expected, "{name}");
        }
    }
}
