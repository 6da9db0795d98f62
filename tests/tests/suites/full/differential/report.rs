//! Counts agreements, records differences, and judges the run.

use std::fs::File;
use std::io::Write;

use skiff_tests::api::ApiResponse;
use skiff_tests::compatibility::assert_row;

use super::compare;
use super::intended::Intended;
use super::servers::Responses;

/// The required agreement on mutations, in percent, apart from intended differences.
const AGREEMENT_MIN: f64 = 99.0;
const PATH: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/differential.txt");

/// What a request does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Case {
    /// Creates an object as it was written, or reads it.
    Manifest,
    /// Creates a mutated object.
    Create,
    /// Changes or deletes a stored object.
    Change,
}

#[derive(Default)]
struct Tally {
    cases: u32,
    different: u32,
    unexplained: u32,
}

impl Tally {
    fn add(&mut self, is_different: bool, is_unexplained: bool) {
        self.cases += 1;
        self.different += u32::from(is_different);
        self.unexplained += u32::from(is_unexplained);
    }

    fn percent_without(&self, count: u32) -> f64 {
        100.0 * f64::from(self.cases - count) / f64::from(self.cases)
    }
}

pub(super) struct Report {
    intended: Intended,
    /// How many lines each intended difference has explained.
    uses: Vec<u32>,
    verdicts: Tally,
    objects: Tally,
    manifests: Tally,
    file: File,
}

impl Report {
    pub(super) fn new(intended: Intended) -> Self {
        Self {
            uses: vec![0; intended.0.len()],
            intended,
            verdicts: Tally::default(),
            objects: Tally::default(),
            manifests: Tally::default(),
            file: File::create(PATH).expect("create the report"),
        }
    }

    pub(super) fn add(&mut self, case: Case, label: &str, responses: &Responses) {
        let [kubernetes, skiff] = responses;
        let accepted = (kubernetes.status < 300, skiff.status < 300);
        let mut lines = match accepted {
            (true, true) => {
                compare::fields(responses.each_ref().map(ApiResponse::json), case == Case::Change)
            }
            (true, false) => compare::causes("Skiff", skiff),
            (false, true) => compare::causes("Kubernetes", kubernetes),
            (false, false) => Vec::new(),
        };
        if case == Case::Manifest && accepted == (true, true) {
            lines.extend(compare::missing_warning(responses));
        }
        if case == Case::Manifest && accepted == (false, false) {
            writeln!(self.file, "invalid\t{label}\t{:?}", kubernetes.message())
                .expect("write the report");
        }
        let mut is_unexplained = false;
        for line in &lines {
            let verdict = if let Some(index) = self.intended.explaining(line) {
                self.uses[index] += 1;
                "intended"
            } else {
                is_unexplained = true;
                "unexplained"
            };
            writeln!(self.file, "{verdict}\t{label}\t{line}").expect("write the report");
        }
        let disagree = accepted.0 != accepted.1;
        self.verdicts.add(disagree, disagree && is_unexplained);
        if case == Case::Manifest {
            self.manifests.add(!lines.is_empty(), is_unexplained);
        } else if accepted == (true, true) {
            self.objects.add(!lines.is_empty(), is_unexplained);
        }
    }

    /// Each figure's name in the manual, its cases, and the required agreement.
    fn figures(&self) -> [(&str, &Tally, f64); 3] {
        [
            ("A request is accepted or refused", &self.verdicts, AGREEMENT_MIN),
            ("The result of an accepted mutation", &self.objects, AGREEMENT_MIN),
            ("The result of an unmodified manifest", &self.manifests, 100.0),
        ]
    }

    pub(super) fn assert_agreement(&self) {
        let rows = self.figures();
        for (name, tally, _) in rows {
            println!(
                "{name}: {} cases, {:.2} % agree, {:.2} % apart from intended differences ({} unexplained)",
                tally.cases,
                tally.percent_without(tally.different),
                tally.percent_without(tally.unexplained),
                tally.unexplained
            );
        }
        for (name, tally, required) in rows {
            assert!(
                tally.percent_without(tally.unexplained) >= required,
                "{name}: less than {required} % agree; see {PATH}"
            );
        }
    }

    /// The figures are rounded down. That of unmodified manifests would change with every new example, so the manual has
    /// only those of mutations.
    pub(super) fn assert_the_manual_has_the_figures(&self) {
        let [verdicts, objects, _] = self.figures();
        for (name, tally, _) in [verdicts, objects] {
            let cell =
                |count| format!("{:.1} %", (tally.percent_without(count) * 10.0).floor() / 10.0);
            assert_row(name, &[&cell(tally.different), &cell(tally.unexplained)]);
        }
    }

    /// Keeps differences that no longer exist out of the manual.
    pub(super) fn assert_all_intended_differences_occurred(&self) {
        for (difference, uses) in self.intended.0.iter().zip(&self.uses) {
            assert!(*uses > 0, "no request showed: {}", difference.text);
        }
    }
}
