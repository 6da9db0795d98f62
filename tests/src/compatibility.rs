//! Compares what a test saw with its row or section of `docs/compatibility.md`. `SNAPSHOTS=overwrite` writes that part
//! instead, and never changes the rest of the page.
//!
//! A test reports its steps as `STEP | works`, or with what happened in place of `works`.

use std::fs::{self, File};

use crate::skiff::root;

/// Checks the row of a program that ran a table of commands. It counts them, and quotes each that did not work.
///
/// # Panics
/// If the row differs.
pub fn assert_commands(program: &str, purpose: &str, steps: &[String]) {
    let tested = format!("{} commands: {purpose}", steps.len());
    assert_row(program, &[&tested, &result(steps)]);
}

/// Checks the row of a program. It names every step, and quotes each that did not work.
///
/// # Panics
/// If the row differs.
pub fn assert_steps(program: &str, steps: &[String]) {
    let names: Vec<_> = steps.iter().map(|step| name_and_outcome(step).0).collect();
    assert_row(program, &[&names.join(", "), &result(steps)]);
}

/// Like [`assert_steps`], for steps that the caller has seen to work.
///
/// # Panics
/// If the row differs.
pub fn assert_working(program: &str, names: &[&str]) {
    assert_row(program, &[&names.join(", "), WORKS]);
}

/// Checks the other cells of the row whose first cell is `name`.
///
/// # Panics
/// If the row differs.
pub fn assert_row(name: &str, cells: &[&str]) {
    assert_between(&format!("\n| {name} | "), " |\n", &cells.join(" | "));
}

/// Checks the text of a section, which must not be the last one.
///
/// # Panics
/// If the section differs.
pub fn assert_section(title: &str, text: &str) {
    assert_between(&format!("\n## {title}\n\n"), "\n\n## ", text);
}

const WORKS: &str = "works";

fn name_and_outcome(step: &str) -> (&str, &str) {
    step.split_once(" | ").expect("a step with its outcome")
}

fn result(steps: &[String]) -> String {
    let failures: Vec<_> = steps
        .iter()
        .map(|step| name_and_outcome(step))
        .filter(|(_, outcome)| *outcome != WORKS)
        .map(|(name, outcome)| format!("{name} ({outcome})"))
        .collect();
    if failures.is_empty() {
        return WORKS.to_owned();
    }
    format!("{WORKS}, except {}", failures.join("; "))
}

fn assert_between(start: &str, end: &str, seen: &str) {
    let path = root().join("docs/compatibility.md");
    // Tests run at the same time, and each rewrites the whole page.
    let lock = File::open(&path).expect("open the page");
    lock.lock().expect("lock the page");
    let page = fs::read_to_string(&path).expect("read the page");
    let parts =
        page.split_once(start).and_then(|(before, rest)| Some((before, rest.split_once(end)?)));
    let Some((before, (written, after))) = parts else {
        panic!("{path:?} lacks this; add it where it belongs:{start}{seen}{end}");
    };
    if std::env::var("SNAPSHOTS").is_ok_and(|value| value == "overwrite") {
        let renewed = [before, start, seen, end, after].concat();
        return fs::write(&path, renewed).expect("write the page");
    }
    assert!(
        seen == written,
        "{path:?} differs (update it with SNAPSHOTS=overwrite):{start}\nwritten: {written}\n   seen: {seen}"
    );
}
