//! The release records and restore points that version 0.3.0 has stored.

use skiff_tests::clients::installed;
use skiff_tests::cluster::UP_MAX;
use skiff_tests::developer::Developer;
use skiff_tests::skiff::{binary, with_binary};

use crate::hosts_deploy::identity::{self, BASE, with_nodes};
use crate::hosts_deploy::releases::{released, run};

/// Replaces the server, the agent and the command line with those under test.
fn upgrade(developer: &mut Developer) {
    let version = "skiff get node n0 -o jsonpath={.status.nodeInfo.kubeletVersion}";
    let former = developer.ok(version);
    developer.world.cluster.restart_server();
    developer.world.cluster.agent("n0").terminate(UP_MAX);
    developer.join(0..1);
    developer.ok(&format!("ln -sf {} ~/bin/skiff", binary().display()));
    // Until the new agent has reported, the node may be ready only by the word of the old one.
    identity::run(
        developer,
        &format!(
            r#"has_reported() {{ [ "$({version})" != "{}" ] && same "$(skiff get node n0 -o jsonpath={{.spec.taints}})" ''; }}
            soon has_reported; skiff wait --for condition=Ready node/n0"#,
            former.trim()
        ),
    );
}

#[test]
fn releases_and_restore_points_of_version_0_3_roll_back() {
    let mut developer = with_binary(&installed("release-0.3.0/skiff"), || {
        let developer = released(1);
        run(
            &developer,
            "version v2; skiff compose up --build
            version v3; skiff compose up --build; skiff rollback --with-data --yes; migrated v1 v2",
        );
        developer
    });
    upgrade(&mut developer);
    run(
        &developer,
        "serves v2-a
        says 'the data of release 3' skiff rollback --with-data --yes; serves v3-a; migrated v1 v2 v3
        skiff rollback 2; serves v2-a; migrated v1 v2 v3
        says 'the data of release 1' skiff rollback 1 --with-data --yes; serves v1-a; migrated v1
        version v4; skiff compose up --build; serves v4-a; migrated v1 v4",
    );
}

#[test]
fn a_bind_mount_of_version_0_3_keeps_its_data_from_another_checkout() {
    let mut developer = with_binary(&installed("release-0.3.0/skiff"), || {
        let services = "services: {db: {<<: *base, volumes: [./data:/data], environment: [WORD]}}";
        let developer = with_nodes(1, &[BASE, services].concat());
        identity::run(&developer, "skiff compose up; inside db 'echo row >/data/rows'");
        developer
    });
    upgrade(&mut developer);
    identity::run(
        &developer,
        "mkdir -p ~/ci/app/data; cp compose.yaml ~/ci/app; cd ~/ci/app; echo other >data/rows
        WORD=a skiff compose up; same $(inside db 'cat /data/rows') row
        skiff compose down; skiff compose up; same $(inside db 'cat /data/rows') row
        skiff compose import; rm -r ~/app/data
        skiff rollback 1 --yes; same $(inside db 'cat /data/rows') row",
    );
}

#[test]
fn a_project_of_version_0_3_is_closed_once_that_is_confirmed_and_stays_so() {
    let mut developer = with_binary(&installed("release-0.3.0/skiff"), || {
        let services = "services:
  db: {<<: *base, networks: [back]}
  api: {<<: *base, networks: [back, default]}
  web: {<<: *base, x-skiff: {host: web.test, port: 80}}
networks: {back: }";
        let developer = with_nodes(1, &[BASE, services].concat());
        identity::run(&developer, "skiff compose up; edit 1; skiff deploy -n other --name caller");
        developer
    });
    upgrade(&mut developer);
    identity::run(
        &developer,
        "call() { skiff exec -n other deploy/caller -- /busybox nc -w 2 web.default 80 </dev/null; }
        closed() { soon get web.test; soon inside api 'timeout 2 wget -O- db'; fails '' inside web 'timeout 2 wget -O- db'; fails '' call; }
        call; fails 'without naming services' skiff compose up web
        fails 'deployment.apps/caller in other' skiff compose up; cat ~/output; call
        skiff compose up --isolate; closed
        says 'keeps today' skiff rollback 1 --dry-run; skiff rollback 1 --yes; closed
        skiff compose up; closed",
    );
}
