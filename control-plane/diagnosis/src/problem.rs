//! A problem: one cause, with its evidence, its symptoms and its fix. Fields are only ever added.

use serde::{Deserialize, Serialize};
use skiff_api::finding::{Cause, Finding, Reference, Severity};
use skiff_api::{Key, Millis};
use skiff_engine::journal::EditView;

use crate::text::{LINE_MAX, one_line};
use skiff_records::request::Request;

/// What a problem's headline rests on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grade {
    /// The state, the kernel or a test has shown it.
    #[default]
    Observed,
    /// Only a symptom was observed, and the program's last error says more.
    Quoted,
    /// A pattern in the output or a similar name suggests it. It appears only as the guess of another problem.
    Guessed,
}

/// One cause.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// Its name for programs.
    pub cause: Cause,
    /// How urgent it is. `info` marks a state that is intended, or that passes by itself.
    #[serde(default = "default_severity")]
    pub severity: Severity,
    /// What its headline rests on.
    #[serde(default)]
    pub grade: Grade,
    /// The program's last error and perhaps a related one, or else its last line.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quote: Vec<String>,
    /// The errors of other services at the same time, each as `SERVICE | ERROR`, the farthest from the visitor first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub related: Vec<String>,
    /// The Compose service that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The release that has started that service's container, if a rollback can take it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// The failing container's limits, and the free space of its volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<String>,
    /// What may lie behind it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guess: Option<Box<Self>>,
    /// What is wrong, in a sentence. It is sent in alerts, so it never quotes a line of output, and of a Secret's value
    /// at most an address.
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
    /// The smallest fix, as advice. It is empty if only the program's error says what to do.
    pub fix: String,
    /// The object that the advice changes, until its place has been added to `fix`.
    #[serde(skip)]
    pub(crate) place: Option<Key>,
    /// The fix as data: the first of the `candidates` whose forecast has neither this problem nor a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair: Option<Repair>,
    /// Changes that might cure the problem. They are not shown before they have been tried.
    #[serde(skip)]
    pub candidates: Vec<Repair>,
    /// What the problem does to the objects in its chain, as `skiff status` lists it.
    #[serde(skip)]
    pub(crate) symptoms: Vec<Finding>,
    /// The objects in whose history the last change is sought.
    #[serde(skip)]
    pub(crate) sources: Vec<Key>,
}

/// What to do about a problem.
pub(crate) struct Advice {
    text: String,
    place: Option<Key>,
}

impl<T: Into<String>> From<T> for Advice {
    fn from(text: T) -> Self {
        Self { text: text.into(), place: None }
    }
}

/// Advice to change an object. The classifier adds where the user does that.
pub(crate) fn edit(text: impl Into<String>, object: &Key) -> Advice {
    Advice { text: text.into(), place: Some(object.clone()) }
}

const fn default_severity() -> Severity {
    Severity::Warning
}

/// A fix that `skiff why --fix` can apply. It never deletes data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Repair {
    /// What it does, in a sentence.
    pub summary: String,
    /// Whether a forecast can show the cure. If not, the outcome depends on how a program behaves.
    pub tested: bool,
    /// Its writes.
    pub requests: Vec<Request>,
}

impl Repair {
    /// What it does, and how far it has been tested.
    #[must_use]
    pub fn headline(&self) -> String {
        let extent = if self.tested {
            "Tested on a copy of the cluster."
        } else {
            "Untested: the result depends on the program."
        };
        format!("{} {extent}", self.summary)
    }
}

impl Problem {
    fn about(cause: Cause, object: Reference, summary: String) -> Self {
        Self {
            cause,
            severity: Severity::Warning,
            grade: Grade::Observed,
            quote: Vec::new(),
            related: Vec::new(),
            service: None,
            release: None,
            limits: None,
            guess: None,
            summary,
            chain: Vec::new(),
            object,
            field: None,
            evidence: Vec::new(),
            log: Vec::new(),
            last_change: None,
            fix: String::new(),
            place: None,
            repair: None,
            candidates: Vec::new(),
            symptoms: Vec::new(),
            sources: Vec::new(),
        }
    }

    /// An empty `field` means that no single field is at fault.
    pub(crate) fn new(cause: Cause, object: &Key, field: &str, summary: impl Into<String>) -> Self {
        let mut problem = Self::about(cause, object.into(), summary.into());
        problem.field = Some(field.to_owned()).filter(|field| !field.is_empty());
        problem.involving(object)
    }

    /// The lines that come first in every view, each with its label. The headline has none.
    #[must_use]
    pub fn lead(&self) -> Vec<(&'static str, &str)> {
        let mut quote = self.quote.iter().map(String::as_str);
        let related = self.related.iter().map(|line| ("Log", line.as_str()));
        let mut lines = Vec::new();
        if self.grade == Grade::Quoted && self.service.is_none() {
            lines.extend(quote.next().map(|line| ("", line)));
            lines.extend(related.chain(quote.map(|line| ("And", line))));
            lines.push((if self.quote.is_empty() { "" } else { "Symptom" }, &self.summary));
            lines.sort_by_key(|(label, _)| !label.is_empty());
        } else {
            lines.push(("", self.summary.as_str()));
            lines.extend(related.chain(["It says", "And"].into_iter().zip(quote)).take(2));
        }
        lines.extend(self.guess.iter().map(|problem| ("Perhaps", &*problem.summary)));
        lines
    }

    pub(crate) const fn guessed(mut self) -> Self {
        self.grade = Grade::Guessed;
        self
    }

    /// Adds a guess, which never gives a fix.
    pub(crate) fn or_perhaps(mut self, guess: Option<Self>) -> Self {
        if let Some(mut guess) = guess.map(Self::guessed) {
            self.sources.append(&mut guess.sources);
            self.last_change = guess.last_change.take().or(self.last_change);
            self.guess = Some(Box::new(guess));
        }
        self
    }

    /// Adds a guess about the same field.
    pub(crate) fn perhaps(self, sentence: Option<String>) -> Self {
        let guess = sentence.map(|summary| Self {
            field: self.field.clone(),
            ..Self::about(self.cause, self.object.clone(), summary)
        });
        self.or_perhaps(guess)
    }

    /// Whether it needs attention.
    #[must_use]
    pub fn is_alarming(&self) -> bool {
        self.severity != Severity::Info
    }

    /// Whether it is a normal step that ends by itself.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        const STEPS: [Cause; 6] = [
            Cause::Starting,
            Cause::InitContainerRunning,
            Cause::Unscheduled,
            Cause::RolloutInProgress,
            Cause::Terminating,
            Cause::Finalizer,
        ];
        !self.is_alarming() && STEPS.contains(&self.cause)
    }

    /// Problems with the same identity are one problem.
    pub(crate) fn identity(&self) -> (Cause, Reference, Option<String>) {
        (self.cause, self.object.clone(), self.field.clone())
    }

    /// Marks a state that is intended, or that passes by itself.
    pub(crate) fn info(self) -> Self {
        self.info_if(true)
    }

    pub(crate) fn info_if(mut self, is_harmless: bool) -> Self {
        if is_harmless {
            self.severity = Severity::Info;
        }
        self
    }

    pub(crate) fn fix(mut self, advice: impl Into<Advice>) -> Self {
        let advice = advice.into();
        self.fix = advice.text;
        self.place = advice.place;
        self
    }

    pub(crate) fn or_try(mut self, candidates: impl IntoIterator<Item = Repair>) -> Self {
        self.candidates.extend(candidates);
        self
    }

    /// Adds a line of evidence, unless it is empty.
    pub(crate) fn seen(mut self, line: impl Into<String>) -> Self {
        self.evidence.extend(Some(line.into()).filter(|line| !line.is_empty()));
        self
    }

    pub(crate) fn seen_all(self, lines: impl IntoIterator<Item = String>) -> Self {
        lines.into_iter().fold(self, Self::seen)
    }

    /// Adds a symptom. A problem is as urgent as its worst symptom.
    pub(crate) fn causing(mut self, symptom: Finding) -> Self {
        self.severity = self.severity.min(symptom.severity);
        self.symptoms.push(symptom);
        self
    }

    pub(crate) fn involving(mut self, other: &Key) -> Self {
        self.sources.push(other.clone());
        self
    }

    pub(crate) fn below(mut self, parent: &Key) -> Self {
        self.chain.insert(0, parent.into());
        self
    }

    /// Completes the chain, and makes untrusted text safe to print.
    pub(crate) fn finish(&mut self) {
        if !self.chain.contains(&self.object) {
            self.chain.push(self.object.clone());
        }
        self.guess.iter_mut().for_each(|guess| guess.finish());
        let lines = self.evidence.iter_mut().chain(&mut self.log).chain(&mut self.field);
        let lines = lines.chain(&mut self.limits).chain(&mut self.release).chain(&mut self.service);
        let offers = self.candidates.iter_mut().map(|repair| &mut repair.summary);
        for text in lines.chain(offers).chain([&mut self.summary, &mut self.fix]) {
            *text = one_line(text, LINE_MAX);
        }
    }
}

/// A problem that is its own symptom.
impl From<Finding> for Problem {
    fn from(finding: Finding) -> Self {
        let summary = format!("{}: {}.", finding.cause.title(), finding.object);
        let problem = Self::about(finding.cause, finding.object.clone(), summary);
        problem.info().seen(&finding.evidence).fix(&finding.remedy).causing(finding)
    }
}

/// A warning about an object.
pub(crate) fn warning(cause: Cause, object: Reference, evidence: &str, remedy: String) -> Finding {
    Finding {
        cause,
        severity: Severity::Warning,
        object,
        workload: None,
        container: None,
        evidence: one_line(evidence, LINE_MAX),
        since: None,
        remedy,
    }
}

/// A symptom. Its remedy is the fix of the problem that causes it.
pub(crate) fn symptom(
    cause: Cause,
    object: &Key,
    evidence: &str,
    since: Option<Millis>,
) -> Finding {
    Finding {
        since: since.map(Millis::rfc3339),
        ..warning(cause, object.into(), evidence, String::new())
    }
}

/// A symptom that clients notice.
pub(crate) fn outage(cause: Cause, object: &Key, evidence: &str, since: Option<Millis>) -> Finding {
    Finding { severity: Severity::Critical, ..symptom(cause, object, evidence, since) }
}
