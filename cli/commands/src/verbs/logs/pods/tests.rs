use clap::{Args as _, Command, FromArgMatches as _};
use serde_json::json;

use super::*;

/// A pod whose container has started `runs` times.
fn pod(name: &str, runs: i64) -> Value {
    let state = if runs > 0 { "running" } else { "waiting" };
    json!({"metadata": {"name": name, "uid": name},
        "spec": {"nodeName": "n1", "containers": [{"name": "c"}]},
        "status": {"containerStatuses": [{"name": "c", "state": {state: {}}, "restartCount": runs - 1}]}})
}

#[test]
fn every_run_is_read_once_and_in_order() {
    use Event::{Applied, Deleted, Restarted};
    let cases = [
        ("only the current run at the start", vec![], "a2"),
        ("two restarts at once", vec![Applied(pod("a", 5))], "a2 a3 a4"),
        ("a new pod from its first run", vec![Applied(pod("b", 2))], "a2 b0 b1"),
        ("a pod that is waiting", vec![Applied(pod("b", 0))], "a2"),
        ("deleted before it was read", vec![Deleted(pod("a", 4))], "a2 a3"),
        (
            "deleted before it reported its start",
            vec![Applied(pod("b", 0)), Deleted(pod("b", 0))],
            "a2 b0",
        ),
        ("a new list", vec![Restarted(vec![pod("a", 3), pod("b", 1)])], "a2 b0"),
    ];
    let matches = LogsArgs::augment_args(Command::new("logs")).get_matches_from(["logs", "-lx"]);
    let args = LogsArgs::from_arg_matches(&matches).unwrap();
    let group = Group { owner: None, selector: "x".into() };
    for (case, events, expected) in cases {
        let mut pods = Pods::new(&args, &group, vec![pod("a", 3)]).unwrap();
        events.into_iter().for_each(|event| pods.apply(event));
        let mut read = Vec::new();
        while let Some((run, position)) = pods.take_due() {
            read.push(format!("{}{}", run.uid, run.restart_count));
            assert_eq!(run.initial.is_some(), read.len() == 1, "{case}");
            let last = &pods.pods[&run.uid];
            let is_running =
                !last.is_deleted && current_run(&last.pod, "c") == Some(run.restart_count);
            assert_eq!(run.ended.is_cancelled(), !is_running, "{case}");
            pods.finish(&run, position);
        }
        assert_eq!(read.join(" "), expected, "{case}");
        assert!(pods.pods.values().all(|pod| !pod.is_deleted), "{case}");
    }
}
