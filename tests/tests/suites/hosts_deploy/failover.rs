//! A service of a Compose project stays reachable when it loses its machine.

use skiff_tests::developer::Developer;

use super::identity::{on_node, with_nodes};

/// `api` echoes. `web` calls it ten times a second, and notes the result of each call.
const PROJECT: &str = r#"
x-base: &base {image: IMAGE, restart: always, stop_grace_period: 1s}
services:
  api: {<<: *base, command: nc -ll -p 7 -e cat}
  web:
    <<: *base
    entrypoint: [sh, -c]
    command:
      - |
        new() { while sleep 0.1; do echo "$$(echo ok | timeout 1 nc $$1 7)" >>/$$1; done; }
        kept() { while sleep 0.1; do while sleep 0.1; do echo ok; done | nc api 7 >>/kept; done; }
        new api & new former & kept
"#;

/// A name of `api` as version 0.3.0 has deployed it.
const FORMER: &str = "{apiVersion: v1, kind: Service, metadata: {name: former, labels: {compose.skiff.io/project: old}},
    spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: api}}}";

/// Waits until twenty new calls in a row have succeeded, by each name and on the kept connection.
fn await_answers(developer: &Developer) {
    developer.ok("skiff compose exec web sh -c ': >/api; : >/former; : >/kept'");
    for file in ["api", "former", "kept"] {
        developer.eventually(&format!(
            "says 20 skiff compose exec web sh -c 'tail -n 20 /{file} | grep -c ok'"
        ));
    }
}

#[test]
fn calls_reach_the_replacement_of_a_lost_pod() {
    let developer = with_nodes(3, PROJECT);
    on_node(&developer, "n2", "skiff compose up api");
    on_node(&developer, "n1", "skiff compose up web");
    developer.ok(&format!("echo '{FORMER}' | skiff apply -f -"));
    await_answers(&developer);
    developer.world.hosts().isolate(2);
    developer.eventually("says NodeLost skiff get pods -l app=api; grep Running ~/output");
    await_answers(&developer);
    // The name has only the address of the replacement.
    developer.ok("skiff compose exec web sh -c 'nslookup former.default.svc.cluster.local | grep -c ^Name: | grep -x 1'");
}
