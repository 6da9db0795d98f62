//! Projects that Skiff 0.2.0 has deployed, which has no releases, after an upgrade of the cluster.

use std::path::Path;

use skiff_tests::clients::{fixture, installed};
use skiff_tests::cluster::UP_MAX;
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::skiff::{binary, with_binary};
use skiff_tests::stand_ins;

/// `store TEXT` adds the text to the example's page. `pods` lists the containers that last, with their restarts.
const FUNCTIONS: &str = r#"store() { echo "<p>$1</p>" >>~/store/store/templates/index.html; }
    pods() {
        skiff get pods -A -l 'app!=migrate' \
            -o 'jsonpath={range .items[*]}{.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount}{"\n"}{end}'
    }"#;

fn run(developer: &Developer, script: &str) -> String {
    developer.ok(&format!("{FUNCTIONS}\n{script}"))
}

/// The example in the namespace `store`, and an application of `skiff deploy`.
fn deployed_by(previous: &Path) -> Developer {
    let mut developer = Developer::start(&[], 1);
    developer.join(0..1);
    stand_ins::import(&developer.world.docker(HOST));
    stand_ins::copy_example(&developer.world.cluster.temp_dir().join("developer/store"));
    developer.ok(&format!(
        "ln -s {} ~/bin/previous
        echo WORD=-a >~/vars; previous deploy --host app.test --replicas 2 --env-file ~/vars
        cd ~/store; cp {} compose.override.yaml
        previous image load {}; previous compose up --build -n store",
        previous.display(),
        fixture("soak/releases/without-pre-start.yaml").display(),
        stand_ins::SERVERS
    ));
    developer
}

fn upgrade(developer: &mut Developer) {
    developer.world.cluster.restart_server();
    developer.world.cluster.agent("n0").terminate(UP_MAX);
    developer.join(0..1);
    developer.ok(&format!("ln -sf {} ~/bin/skiff", binary().display()));
    developer.eventually("says v1-a get app.test; says Bakery get store.test");
}

#[test]
fn projects_of_format_12_are_taken_over_and_its_cli_still_deploys() {
    let previous = installed("release-12/skiff");
    let mut developer = with_binary(&previous, || deployed_by(&previous));
    let containers = run(&developer, "pods");
    assert_eq!(containers.matches("docker://").count(), 7, "{containers}");
    upgrade(&mut developer);
    assert_eq!(run(&developer, "pods"), containers);
    developer.ok("says 'recorded as release 1' skiff deploy
        cd ~/store; says 'recorded as release 1' skiff compose up -n store");

    run(
        &developer,
        "edit 2; previous deploy; says v2-a get app.test
        skiff deploy --env WORD=-b; says v2-b get app.test
        says '(adopted)' skiff releases 3
        cd ~/store; store Older; previous compose up --build -n store",
    );
    developer.eventually("says Older get store.test");
    run(
        &developer,
        "cd ~/store; store Unreleased; sed -i s/Bakery/Butcher/ .env
        says 'recorded as release 3' skiff compose up -n store",
    );
    let page = developer.eventually("get store.test");
    let has = ["Butcher", "Older", "Unreleased"].map(|text| page.contains(text));
    assert_eq!(has, [true, true, false], "{page}");
}

#[test]
fn anonymous_volumes_of_format_12_are_carried_over_or_kept() {
    let previous = installed("release-12/skiff");
    let mut developer = with_binary(&previous, || {
        let mut developer = Developer::start(&[], 1);
        developer.join(0..2);
        developer.ok(&format!(
            r#"ln -s {} ~/bin/previous; echo 'VOLUME /data' >>Dockerfile
            cat >compose.yaml <<END
x-base: &base {{build: ., environment: [WORD], ulimits: {{nofile: 512}}}}
services:
  web: {{<<: *base, x-skiff: {{host: app.test}}}}
  db: {{<<: *base, volumes: [/scratch]}}
  pair: {{<<: *base, deploy: {{replicas: 2}}}}
  worker: {{<<: *base, restart: on-failure}}
END
            previous cordon n0; previous compose up --build; previous uncordon n0
            for pod in $(previous get pods -o name); do previous exec $pod -- /busybox cp /index.html /data/page; done
            previous exec deploy/db -- /busybox cp /index.html /scratch/page"#,
            previous.display()
        ));
        developer
    });
    let containers = run(&developer, "pods");
    developer.world.cluster.restart_server();
    for node in ["n0", "n1"] {
        developer.world.cluster.agent(node).terminate(UP_MAX);
    }
    developer.join(0..2);
    developer.ok(&format!("ln -sf {} ~/bin/skiff", binary().display()));
    developer.eventually("says v1 get app.test");
    assert_eq!(run(&developer, "pods"), containers);
    let has_files = "for service in web db; do says v1 skiff compose exec $service /busybox cat /data/page; done
        says v1 skiff compose exec db /busybox cat /scratch/page";
    developer.ok(&format!(
        "says 'The files of db in /scratch are carried over' env WORD=-b skiff compose up
        grep 'of pod pair-.* in /data cannot be carried over' ~/output
        says v1 skiff compose exec worker /busybox cat /data/page
        {has_files}
        echo after a rollback; skiff rollback --yes; {has_files}
        echo after the next release; skiff compose up; {has_files}"
    ));
    developer.eventually("says anonymous-data skiff volume ls -A");
    developer.world.hosts().plug(1, "down");
    developer.eventually("says v1 get app.test; fails 'No such file' timeout 5 skiff compose exec web /busybox cat /data/page");
}
