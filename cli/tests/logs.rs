//! Tests of `skiff logs` with workloads and label selectors, against a fake server.

#[cfg(test)]
#[expect(dead_code, reason = "shared with the other test programs")]
mod fake;

use fake::{Fake, shown, skiff};
use serde_json::{Value, json};

fn pod(name: &str, phase: &str, restarts: i64) -> Value {
    let state = match phase {
        "Pending" => json!({"waiting": {}}),
        "Running" => json!({"running": {}}),
        _ => json!({"terminated": {}}),
    };
    json!({"metadata": {"name": name, "namespace": "default", "uid": name, "resourceVersion": "2"},
        "spec": {"restartPolicy": "OnFailure", "containers": [{"name": "c"}]},
        "status": {"phase": phase, "containerStatuses": [{"name": "c", "state": state, "restartCount": restarts}]}})
}

fn list(pods: &[Value]) -> Value {
    json!({"metadata": {"resourceVersion": "1"}, "items": pods})
}

#[test]
fn a_selector_is_followed_through_a_rollout_and_a_restart() {
    let events = [
        ("DELETED", pod("old", "Succeeded", 0)),
        ("ADDED", pod("new", "Pending", 0)),
        ("MODIFIED", pod("new", "Running", 0)),
        ("MODIFIED", pod("new", "Running", 1)),
        ("MODIFIED", pod("new", "Succeeded", 1)),
    ];
    let fake = Fake::start(move |asked| match asked.target.as_str() {
        log if log.contains("/log?") => (200, json!(log.contains("tailLines"))),
        watch if watch.contains("watch=") => {
            // Like a real server, answer by revision: the client may abandon a request and send it again.
            let mut query = watch.split(['?', '&']);
            let seen = query.find_map(|pair| pair.strip_prefix("resourceVersion="));
            let seen = seen.unwrap().parse::<usize>().unwrap().min(events.len());
            let (change, mut pod) = events[seen - 1].clone();
            pod["metadata"]["resourceVersion"] = json!((seen + 1).to_string());
            (200, json!({"type": change, "object": pod}))
        }
        _ => (200, list(&[pod("old", "Running", 0)])),
    });
    let output = skiff(&fake, &["logs", "-l", "app=web", "-f", "--prefix"]);
    assert!(output.status.success(), "{}", shown(&output));
    let text = String::from_utf8(output.stdout).unwrap();
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    // The tail limit applies only to the pod that existed when the command started.
    assert_eq!(lines, ["[pod/new/c] false", "[pod/new/c] false", "[pod/old/c] true"]);
}

#[test]
fn a_service_shows_a_running_pod_and_says_how_to_see_all() {
    let fake = Fake::start(|asked| match asked.target.as_str() {
        log if log.contains("/log?") => (200, json!(1)),
        service if service.contains("/services/") => (
            200,
            json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {"selector": {"app": "web"}}}),
        ),
        _ => (200, list(&[pod("a", "Pending", 0), pod("b", "Running", 0)])),
    });
    assert_eq!(
        shown(&skiff(&fake, &["logs", "svc/web"])),
        "1! Found 2 pods, using pod/b\n! For all of them: skiff logs -n default -l app=web --prefix\n"
    );
}
