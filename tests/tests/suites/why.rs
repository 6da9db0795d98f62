//! `skiff why`, its fixes and `skiff status` on real failures and healthy set-ups. The cases are in `tests/why/`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use skiff_tests::skiff::root;

mod answer;
mod case;
mod full;
mod objects;
mod projects;
mod record;
mod site;
mod trial;

use answer::Mismatch;
use site::Site;

/// Many pods start at once, on a machine that may be busy.
const LIMIT: Duration = Duration::from_secs(300);
/// Cases mostly wait. More at once would keep the server from answering for seconds on two cores.
const CASES_AT_ONCE: usize = 16;
const GATE_FILES: [&str; 1] = ["tests/why/cases.yaml"];

/// Runs the selected cases on one cluster, and fails with the mismatches of all.
fn run_cases(files: &[PathBuf], is_selected: impl Fn(&str) -> bool) {
    let (cluster, site) = Site::start();
    let mut cases: Vec<_> =
        files.iter().flat_map(|file| case::read(&site, file, &is_selected)).collect();
    assert!(!cases.is_empty(), "no case is selected");
    let mut names = BTreeSet::new();
    for case in &cases {
        assert!(names.insert(&case.name), "two cases are named {}", case.name);
    }
    if cases.iter().any(|case| case.setup.to_string().contains(site::PROGRAMS)) {
        site::import_programs(&cluster.docker);
    }
    cases.sort_by_key(|case| Reverse(case.after()));
    let taken = AtomicUsize::new(0);
    let work = || {
        let mut lines = String::new();
        while let Some(case) = cases.get(taken.fetch_add(1, Ordering::Relaxed)) {
            for Mismatch(what) in trial::run(&site, case) {
                lines += &format!("{}: {what}\n", case.name);
            }
        }
        lines
    };
    let mismatches: String = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..CASES_AT_ONCE).map(|_| scope.spawn(work)).collect();
        let outcomes = workers.into_iter().map(|worker| worker.join());
        outcomes.map(|lines| lines.unwrap_or_else(|_| "a case panicked\n".to_owned())).collect()
    });
    assert!(mismatches.is_empty(), "of {} cases:\n{mismatches}", cases.len());
}

#[test]
fn each_failure_is_named_and_each_healthy_twin_passes() {
    run_cases(&GATE_FILES.map(|file| root().join(file)), |_| true);
}
