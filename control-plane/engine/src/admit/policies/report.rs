//! Turns the violations of policies into a denial, warnings and audit annotations, as each binding's
//! `validationActions` say.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::json::texts;
use skiff_api::{Cause, Reason, Status};
use skiff_objects::ValidatingAdmissionPolicyBindingSpec;

use super::matching::Bound;
use crate::admit::webhook::Attempt;

/// The cost of reporting one violation or annotation.
pub(super) const COST: usize = 500;
/// The number of warnings, of audited violations and of annotations for one request.
const ENTRIES_MAX: usize = 32;
const FAILURES: &str = "validation.policy.admission.k8s.io/validation_failure";

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) denial: Option<Status>,
    pub(crate) warnings: Vec<String>,
    audited: Vec<Value>,
    annotations: BTreeSet<(String, String)>,
}

impl Report {
    pub(super) fn add(
        &mut self,
        attempt: &Attempt<'_>,
        bound: &Bound<'_>,
        message: &str,
        reason: &str,
        index: usize,
    ) {
        let policy = bound.policy_name();
        let binding = bound.name;
        let actions =
            ValidatingAdmissionPolicyBindingSpec::of(&bound.binding.spec).validation_actions();
        let source = format!("ValidatingAdmissionPolicy '{policy}' with binding '{binding}'");
        for action in texts(actions, "") {
            match action {
                "Deny" if self.denial.is_none() => {
                    self.denial =
                        Some(denial(attempt, format!("{source} denied request: {message}"), reason))
                }
                "Warn" if self.warnings.len() < ENTRIES_MAX => {
                    self.warnings.push(format!("Validation failed for {source}: {message}"))
                }
                "Audit" if self.audited.len() < ENTRIES_MAX => self.audited.push(json!({
                    "message": message, "policy": policy, "binding": binding,
                    "expressionIndex": index, "validationActions": actions,
                })),
                _ => {}
            }
        }
    }

    pub(super) fn annotate(&mut self, key: String, value: &str) {
        if !value.is_empty() && self.annotations.len() < ENTRIES_MAX {
            self.annotations.insert((key, value.to_owned()));
        }
    }

    /// The annotations for the request's audit event. Different values of one key are joined.
    pub(crate) fn audit_annotations(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::<String, String>::new();
        for (key, value) in &self.annotations {
            all.entry(key.clone())
                .and_modify(|known| known.extend([", ", value]))
                .or_insert_with(|| value.clone());
        }
        if !self.audited.is_empty() {
            all.insert(FAILURES.into(), json!(self.audited).to_string());
        }
        all
    }
}

pub(super) fn denial(attempt: &Attempt<'_>, message: String, reason: &str) -> Status {
    let reason = match reason {
        "Forbidden" => Reason::Forbidden,
        "RequestEntityTooLarge" => Reason::RequestEntityTooLarge,
        _ => Reason::Invalid,
    };
    let (kind, name) = (attempt.of.kind(), attempt.name);
    let mut status =
        Status::about(reason, kind, name, Status::forbidden(kind, name, &message).message);
    // For a 422, kubectl prints only the causes.
    status.details.get_or_insert_default().causes.push(Cause {
        reason: String::new(),
        message,
        field: String::new(),
    });
    status
}
