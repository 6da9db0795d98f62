//! Tests the verdicts about a service over time.

use std::time::Duration;

use skiff_node_contract::answer::{Answer, Grade};

use crate::Fault;
use crate::objects::rollout::State;
use crate::release::judge::{Judge, Seen, Verdict};

fn seen(word: &str) -> Seen {
    let answer = |grade| Answer { grade, has_passed: false, message: String::new() };
    let is_ready = matches!(word, "ready" | "restarted");
    Seen {
        state: if is_ready { State::Done(String::new()) } else { State::Waiting(String::new()) },
        has_started: true,
        is_serving: is_ready,
        restarts: i64::from(word == "restarted"),
        exits: word.strip_prefix("exit-").map_or(0, |count| count.parse().unwrap()),
        answer: match word {
            "500" => Some(answer(Grade::ServerError)),
            "404" => Some(answer(Grade::NoPage)),
            "503" => Some(answer(Grade::Unavailable)),
            _ => None,
        },
    }
}

#[test]
fn a_version_fails_only_if_nothing_else_explains_it() {
    let bad = || Some(Fault::BadAnswer(String::new()));
    // Each step is the second, the service and what is seen. The last step's verdict counts.
    let cases = [
        ("an error that passes", "0 web 500, 9 web 500", None),
        ("an error that stays", "0 web 500, 20 web 500", bad()),
        ("a slow start", "0 web 503, 200 web 503", None),
        ("no boot", "9 web exit-3", Some(Fault::KeepsExiting)),
        ("a first start", "9 new exit-3", None),
        ("the worker is no excuse", "0 worker ready, 9 web exit-3", Some(Fault::KeepsExiting)),
        ("the database starts", "0 db starting, 9 web exit-3", None),
        ("it has just started", "0 db starting, 9 web exit-3, 10 db ready, 15 web exit-4", None),
        ("it has started", "0 db ready, 9 web exit-3", Some(Fault::KeepsExiting)),
        ("a wrong password", "0 db starting, 1 web 500, 3 db ready, 17 web 500", bad()),
        ("a slow database", "0 db starting, 1 web 500, 30 web 500, 31 db ready, 35 web 500", None),
        ("a second exit", "9 web exit-2", None),
        ("a second exit of a site that is down", "9 site exit-2", Some(Fault::KeepsExiting)),
        ("a lost page", "0 web 404, 20 web 404", Some(Fault::PageGone(String::new()))),
        ("an exit", "0 web ready, 9 web restarted", Some(Fault::Restarted)),
        (
            "an exit with the database",
            "0 web ready, 1 db ready, 9 web restarted, 70 web restarted",
            None,
        ),
        ("it has always exited", "0 worker ready, 9 worker restarted", None),
    ];
    for (name, steps, expected) in cases {
        let mut judge = Judge::new(true);
        let images =
            [("web", "app"), ("worker", "app"), ("new", "app"), ("site", "app"), ("db", "pg")];
        judge.changed = images.map(|(name, image)| (name.into(), image.into())).into();
        judge.replaced = ["web", "worker", "site", "db"].map(str::to_owned).into();
        judge.unstable.insert("worker".into());
        judge.stopped_sites.insert("site".into());
        let mut fault = None;
        for step in steps.split(", ") {
            let words: Vec<_> = step.split(' ').collect();
            let now = Duration::from_secs(words[0].parse().unwrap());
            fault = match judge.judge(words[1], &seen(words[2]), now) {
                Verdict::Failed(fault) => Some(fault),
                Verdict::Ready | Verdict::Waiting(_) => None,
            };
        }
        assert_eq!(fault, expected, "{name}");
    }
}

#[test]
fn a_new_version_is_not_ready_between_its_crashes() {
    let mut judge = Judge::new(true);
    judge.changed.insert("files".into(), "app".into());
    let mut is_ready = |second| {
        let verdict = judge.judge("files", &seen("restarted"), Duration::from_secs(second));
        matches!(verdict, Verdict::Ready)
    };
    assert_eq!([is_ready(1), is_ready(3), is_ready(4)], [false, false, true]);
}
