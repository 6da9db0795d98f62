//! The result of `skiff why`. Causes and fields are only ever added.

use serde::{Deserialize, Serialize};
use skiff_api::Key;
use skiff_api::finding::{Finding, Reference};

use crate::findings::one_line;
use crate::journal::EditView;

/// The longest line, in characters.
const LINE_MAX: usize = 600;

/// The condition of one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Explanation {
    /// The object that was asked about.
    pub object: Reference,
    /// Whether there are no problems.
    pub healthy: bool,
    /// What is wrong.
    pub problems: Vec<Problem>,
    /// The checks that passed, and those that could not be made.
    pub checked: Vec<String>,
}

impl Explanation {
    pub(super) fn new(
        object: Reference,
        mut problems: Vec<Problem>,
        mut checked: Vec<String>,
    ) -> Self {
        for problem in problems
            .iter_mut()
            .filter(|one| !one.chain.contains(&one.object))
        {
            problem.chain.push(problem.object.clone());
        }
        let texts = problems.iter_mut().flat_map(|one| {
            one.evidence
                .iter_mut()
                .chain(&mut one.log)
                .chain(&mut one.field)
                .chain([&mut one.summary, &mut one.fix])
        });
        texts
            .chain(&mut checked)
            .for_each(|text| *text = one_line(text, LINE_MAX));
        Self {
            object,
            healthy: problems.is_empty(),
            problems,
            checked,
        }
    }
}

/// One cause.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// Its name for programs, such as `OutOfMemory`.
    pub cause: String,
    /// What is wrong, in a sentence.
    pub summary: String,
    /// The objects from the one asked about to the cause.
    pub chain: Vec<Reference>,
    /// The object to change.
    pub object: Reference,
    /// The field at fault in that object.
    pub field: Option<String>,
    /// What was observed.
    pub evidence: Vec<String>,
    /// The container's last output.
    pub log: Vec<String>,
    /// The last change by a client to the object, or to what it refers to.
    pub last_change: Option<EditView>,
    /// The smallest fix.
    pub fix: String,
    /// The objects in whose history the last change is sought.
    #[serde(skip)]
    pub(super) sources: Vec<Key>,
}

impl Problem {
    fn about(cause: &str, object: Reference, summary: String) -> Self {
        Self {
            cause: cause.into(),
            summary,
            chain: Vec::new(),
            object,
            field: None,
            evidence: Vec::new(),
            log: Vec::new(),
            last_change: None,
            fix: String::new(),
            sources: Vec::new(),
        }
    }

    /// An empty `field` means that no single field is at fault.
    pub(super) fn new(cause: &str, object: &Key, field: &str, summary: impl Into<String>) -> Self {
        let field = Some(field.to_owned()).filter(|field| !field.is_empty());
        Self {
            field,
            ..Self::about(cause, object.into(), summary.into())
        }
        .involving(object)
    }

    pub(super) fn fix(self, fix: impl Into<String>) -> Self {
        Self {
            fix: fix.into(),
            ..self
        }
    }

    /// Adds a line of evidence, unless it is empty.
    pub(super) fn seen(mut self, line: impl Into<String>) -> Self {
        self.evidence
            .extend(Some(line.into()).filter(|line| !line.is_empty()));
        self
    }

    pub(super) fn involving(mut self, other: &Key) -> Self {
        self.sources.push(other.clone());
        self
    }

    pub(super) fn below(mut self, parent: &Key) -> Self {
        self.chain.insert(0, parent.into());
        self
    }
}

impl From<&Finding> for Problem {
    fn from(finding: &Finding) -> Self {
        let summary = format!("{}: {}.", finding.cause.title(), finding.object);
        Self::about(
            &format!("{:?}", finding.cause),
            finding.object.clone(),
            summary,
        )
        .seen(&finding.evidence)
        .fix(&finding.remedy)
    }
}

/// A JSON pointer in the notation of Kubernetes' errors: `spec.containers[0].image`.
pub(super) fn field_of(pointer: &str) -> String {
    let steps = pointer.split('/').skip(1).map(|step| {
        if step.parse::<usize>().is_ok() {
            format!("[{step}]")
        } else {
            format!(".{step}")
        }
    });
    steps.collect::<String>().trim_start_matches('.').to_owned()
}

/// The first few items, separated by commas.
pub(super) fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    const SHOWN: usize = 6;
    let mut items = items.into_iter();
    let shown = Vec::from_iter(items.by_ref().take(SHOWN).map(|one| one.to_string())).join(", ");
    match items.count() {
        0 if shown.is_empty() => "none".into(),
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
