use super::super::facts::{Finding, Process, Reference, Source};
use super::*;
use crate::soak::Invariant::{
    self, Available, Honest, Once, Owned, Recorded, Released, Safe, Serves,
};

use Ending::{Failed, Killed, Stays, Succeeded, TakenBack};

/// A model, and the record that a correct Skiff keeps beside it.
#[derive(Clone)]
struct Script {
    model: Model,
    entries: Vec<Entry>,
}

/// A step's name, its ending, and the version and setting that then serve; version 0 for none.
type Row = (&'static str, Ending, u32, u32);
/// Changes what a correct Skiff would have shown.
type Bug = fn(&mut Observation);

fn process(role: Role, version: u32, setting: u32) -> Process {
    Process {
        started_ns: 0,
        namespace: Namespace::Production,
        role,
        program: Program { version: Version(version), setting: Setting(setting) },
    }
}

fn finding(cause: &str) -> Finding {
    Finding {
        cause: cause.into(),
        severity: "warning".into(),
        object: Reference { namespace: "production".into(), name: "web".into() },
        evidence: String::new(),
    }
}

fn unfinished(seen: &mut Observation) {
    seen.record.state = State::Changed;
    seen.status.findings.push(finding("ReleaseUnfinished"));
}

impl Script {
    /// Version 1 serves, with setting 0. Each later version and setting gets the next number.
    fn after(rows: &[Row]) -> Self {
        let mut script = Self { model: Model::new(), entries: Vec::new() };
        for row in [("good", Succeeded, 1, 0)].iter().chain(rows) {
            script.take(*row, |_| {}).unwrap();
        }
        script
    }

    fn take(&mut self, row: Row, bug: Bug) -> Result<(), Violation> {
        self.take_with(row, false, bug)
    }

    fn take_with(&mut self, row: Row, had_fault: bool, bug: Bug) -> Result<(), Violation> {
        let (name, ending, version, setting) = row;
        let intent = self.model.begin(name.parse().unwrap());
        let web = process(Role::Web, version, setting);
        let answer = Some(web).filter(|_| version > 0).ok_or(String::new());
        let mut seen = Observation {
            answers: vec![answer],
            worker: Some(web.program),
            has_receipt: true,
            lost_orders: Some(BTreeSet::new()),
            record: self.record(intent.step, ending, version),
            ..Observation::default()
        };
        if intent.step == Step::HandEdit {
            seen.worker = Some(self.model.current().worker);
        }
        bug(&mut seen);
        let report = Report { endings: vec![ending], shows_error: true, had_fault };
        self.model = self.model.judge(&intent, &report, &seen)?;
        Ok(())
    }

    fn record(&mut self, step: Step, ending: Ending, version: u32) -> Record {
        let outcome = match ending {
            Succeeded | Ending::AcceptedBadAnswer | Ending::FailedAfterRelease => {
                Outcome::Succeeded
            }
            TakenBack => Outcome::TakenBack,
            Failed | Stays => Outcome::Failed,
            Killed => Outcome::Interrupted,
        };
        if step.is_attempt() || step == Step::Undo {
            self.entries.push(Entry {
                number: u32::try_from(self.entries.len()).unwrap() + 1,
                action: Action::Deploy,
                outcome,
                source: Source { commit: String::new(), version: Some(Version(version)) },
            });
        }
        let is_good = |entry: &&Entry| entry.outcome == Outcome::Succeeded;
        let state = match (version, step == Step::HandEdit) {
            (0, _) => State::Down,
            (_, true) => State::Changed,
            (_, false) => State::Current,
        };
        Record {
            current: self.entries.iter().rfind(is_good).map(|entry| entry.number),
            state,
            items: self.entries.clone(),
        }
    }
}

#[test]
fn only_the_expected_program_may_serve_after_a_sequence() {
    #[rustfmt::skip]
    let cases: &[(&str, &[Row])] = &[
        ("a good version serves", &[("good", Succeeded, 2, 0)]),
        ("a bad version leaves the former", &[("no-boot", TakenBack, 1, 0)]),
        ("a variable keeps the released version", &[("answers-500", TakenBack, 1, 0), ("variable", Succeeded, 1, 3)]),
        ("a dry run changes nothing", &[("dry-run", Succeeded, 1, 0)]),
        ("undo reverses a release", &[("good", Succeeded, 2, 0), ("undo", Succeeded, 1, 0)]),
        ("undo of a failure keeps the last good release", &[("good", Succeeded, 2, 0), ("no-boot", TakenBack, 2, 0), ("undo", Succeeded, 2, 0)]),
        ("undo reverses a rollback", &[("good", Succeeded, 2, 0), ("rollback", Succeeded, 1, 0), ("undo", Succeeded, 2, 0)]),
        ("rollbacks go further back", &[("good", Succeeded, 2, 0), ("good", Succeeded, 3, 0), ("rollback", Succeeded, 2, 0), ("rollback", Succeeded, 1, 0)]),
        ("the file overrides an edit", &[("hand-edit", Succeeded, 1, 2), ("up", Succeeded, 1, 0)]),
        ("up after down has the same release", &[("dry-run", Succeeded, 1, 0), ("down", Succeeded, 0, 0), ("up", Succeeded, 1, 0)]),
        ("another checkout brings only its setting", &[("second-checkout", Succeeded, 1, 2), ("good", Succeeded, 3, 0)]),
    ];
    for (name, rows) in cases {
        let (last, earlier) = rows.split_last().unwrap();
        let script = Script::after(earlier);
        for version in 1..5 {
            for setting in 0..5 {
                let verdict = script.clone().take((last.0, last.1, version, setting), |_| {});
                let is_expected = (version, setting) == (last.2, last.3);
                assert_eq!(verdict.is_ok(), is_expected, "{name}: {version} {setting}");
            }
        }
    }
}

#[test]
fn each_wrong_observation_violates_its_invariant() {
    let good = ("good", Succeeded, 3, 0);
    let variable = ("variable", Succeeded, 1, 3);
    #[rustfmt::skip]
    let cases: &[(&str, Row, Bug, Invariant)] = &[
        ("a bad version has exit code 0", ("no-boot", Succeeded, 3, 0), |_| {}, Serves),
        ("a good version is taken back", ("good", TakenBack, 1, 0), |_| {}, Serves),
        ("a version that answers 500 stays", ("answers-500", Stays, 1, 0), |_| {}, Serves),
        ("the worker is the old one", good, |seen| seen.worker = Some(process(Role::Worker, 1, 0).program), Serves),
        ("an order gets no receipt", good, |seen| seen.has_receipt = false, Serves),
        ("a request fails", good, |seen| seen.visits.push(Err("502".into())), Available),
        ("an unknown version starts", variable, |seen| seen.starts.push(process(Role::Worker, 9, 0)), Released),
        ("a version starts in default", good, |seen| seen.starts.push(Process { namespace: Namespace::Default, ..process(Role::Web, 3, 0) }), Released),
        ("the failed migration runs again", variable, |seen| seen.starts.push(process(Role::Migrate, 2, 3)), Once),
        ("a migration runs twice", good, |seen| seen.starts.extend([process(Role::Migrate, 3, 0); 2]), Once),
        ("the clone answers", good, |seen| seen.visits.push(Ok(Process { namespace: Namespace::Staging, ..process(Role::Web, 1, 0) })), Owned),
        ("a refusal leaves a database", ("forgotten-namespace", Failed, 1, 0), |seen| seen.strays.push("db".into()), Owned),
        ("an order is lost", good, |seen| seen.lost_orders = Some(["bread-1".into()].into()), Safe),
        ("the record lacks the release", good, |seen| drop(seen.record.items.pop()), Recorded),
        ("the record has another commit", good, |seen| seen.record.items[2].source.version = None, Recorded),
        ("the record says changed", good, |seen| seen.record.state = State::Changed, Recorded),
        ("status has a problem", good, |seen| seen.status.findings.push(finding("CrashLoop")), Honest),
        ("status says unfinished", good, |seen| seen.status.findings.push(finding("ReleaseUnfinished")), Honest),
        ("status hides a killed command", ("killed-in-switch", Killed, 1, 0), |seen| seen.record.state = State::Changed, Honest),
        ("a killed command's version serves unrecorded", ("killed-in-switch", Killed, 3, 0), |_| {}, Serves),
    ];
    for (name, row, bug, invariant) in cases {
        let mut script = Script::after(&[("bad-migration", TakenBack, 1, 0)]);
        let violation = script.take(*row, *bug).unwrap_err();
        assert_eq!(violation.invariant, *invariant, "{name}: {violation}");
    }
}

#[test]
fn only_a_destructive_migration_may_lose_orders() {
    let lose: Bug = |seen| seen.lost_orders = Some(["bread-1".into()].into());
    let mut script = Script::after(&[]);
    let destructive = ("destructive-migration", Succeeded, 2, 0);
    script.take(destructive, lose).unwrap();
    let violation = script.take(("up", Succeeded, 2, 0), lose).unwrap_err();
    assert_eq!(violation.invariant, Safe);
}

#[test]
fn what_a_killed_command_leaves_may_serve_until_the_next_release() {
    let mut script = Script::after(&[]);
    let killed = ("killed-in-switch", Killed, 2, 0);
    script.take(killed, unfinished).unwrap();
    assert_eq!(script.model.preparation(Step::HandEdit), Some(Step::Up));
    for name in ["up", "undo", "rollback"] {
        assert_eq!(script.model.preparation(name.parse().unwrap()), None);
        let take = |version| script.clone().take((name, Succeeded, version, 0), |_| {});
        assert!(take(1).is_ok() && take(2).is_err(), "{name}");
    }
}

#[test]
fn during_a_fault_a_new_version_may_stay_only_if_the_command_says_so() {
    let script = Script::after(&[]);
    for (ending, may_stay) in [(Stays, true), (Failed, false), (TakenBack, false)] {
        let mut script = script.clone();
        let verdict = script.take_with(("good", ending, 2, 0), true, unfinished);
        assert_eq!(verdict.is_ok(), may_stay, "{ending:?}");
        let repair = may_stay.then_some(Step::Up);
        assert_eq!(script.model.preparation(Step::Down), repair, "{ending:?}");
    }
}

#[test]
fn a_step_without_a_known_result_is_prepared() {
    let good = Some(Step::Release(Change::Good));
    let down = ("down", Succeeded, 0, 0);
    #[rustfmt::skip]
    let cases: &[(&str, &[Row], Option<Step>)] = &[
        ("undo", &[], good),
        ("rollback", &[], good),
        ("undo", &[("good", Succeeded, 2, 0), ("up", Succeeded, 2, 0)], good),
        ("no-boot", &[down], Some(Step::Up)),
        ("forgotten-namespace", &[down], None),
        ("undo", &[down], None),
    ];
    for (name, rows, expected) in cases {
        let found = Script::after(rows).model.preparation(name.parse().unwrap());
        assert_eq!(found, *expected, "{name} after {rows:?}");
    }
}
