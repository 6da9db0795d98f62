//! The daily commands on a project whose file names its namespace, typed in its directory.

use std::process::{Command, Stdio};

use serde_json::json;
use skiff_tests::clients::fixture;
use skiff_tests::cluster::Cluster;
use skiff_tests::given::BUSYBOX;
use skiff_tests::registry::{PASSWORD, Registry};
use skiff_tests::skiff::{binary, run};

const PROJECT: &str = r#"
name: shop
x-skiff: {namespace: shop}
x-base: &base {image: IMAGE, stop_grace_period: 1s}
services:
  web:
    <<: *base
    command: [sh, -c, "echo started with ${PASSWORD}; exec sleep 600"]
    environment: {WORD: "${WORD}"}
    healthcheck: {test: "[ ${PASSWORD} = 's3cret' ]", interval: 1s}
  report:
    <<: *base
    command: sh -c 'echo report $$WORD'
    environment: [WORD]
    x-skiff: {schedule: "0 3 1 1 *"}
  tool:
    <<: *base
    profiles: [tools]
    command: [sleep, "600"]
"#;

const SCRIPT: &str = r#"
    says 'service web created' skiff compose up --env-file <(printf 'PASSWORD=s3cret\nWORD=one\n')
    says secretKeyRef skiff get deployment,cronjob,pod -n shop -o yaml
    [[ $(<~/output) != *s3cret* ]]
    printf 'PASSWORD=s3cret\nWORD=two\n' >.env
    says 'started with s3cret' skiff logs web
    says one skiff exec web -- sh -c 'echo $WORD'
    says 'web is healthy' skiff why web
    says 'shop is healthy' skiff why
    fails 'namespace shop has no' skiff why wbe
    says 1/1 skiff get web
    says shop skiff describe web
    says create skiff history web
    skiff exec web -- busybox ln -s busybox /bin/tar
    skiff cp compose.yaml web:/copy; says shop skiff exec web -- cat /copy
    says 'Forwarding from' sh -c 'timeout 3 skiff port-forward web :80; true'
    fails 'web' skiff delete web

    skiff user add ann --deploy >~/ann
    says 'service web unchanged' env KUBECONFIG=$HOME/ann skiff compose up --env-file <(printf 'PASSWORD=s3cret\nWORD=one\n')
    fails forbidden env KUBECONFIG=$HOME/ann skiff get secrets -n default
    skiff user revoke ann; skiff user add ann >~/ann
    fails forbidden env KUBECONFIG=$HOME/ann skiff get secrets
    [ "$(echo piped | skiff compose exec web cat)" = piped ]

    code=0
    echo input | skiff compose run -e MORE=more web sh -c 'echo $WORD $MORE; echo aside >&2; cat; exit 7' >~/out 2>~/err || code=$?
    [ "$code $(xargs <~/out)" = '7 one more input' ]
    grep -x aside ~/err
    fails 'no service db' skiff compose run db true

    says 'service report configured' skiff compose up
    says 'report two' skiff compose run report
    says 'service report configured' skiff rollback --yes
    says 'report one' skiff compose run report

    skiff scale web --replicas 2
    says suspended skiff compose stop
    [[ $(skiff compose ps 2>&1) != *Running* ]]
    says 2/2 sh -c 'skiff compose start && skiff get deployment -n shop'
    skiff compose stop web
    says 'service tool created' skiff compose up tool
    says 0/0 skiff get deployment web -n shop
    skiff compose up
    says two skiff compose exec web sh -c 'echo $WORD'
    says restarted skiff compose restart tool
    [[ $(skiff releases) != *adopted* ]]
    says 'service report deleted' skiff compose down
    skiff compose down tool; says 'it has no service' skiff why
    sed -i 's/^  tool:/  my_tool:/' compose.yaml; skiff compose up my_tool; skiff exec my_tool -- true
"#;

#[test]
fn a_project_is_run_stopped_and_scheduled_without_a_kind_or_a_namespace() {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    in_project(&cluster, &PROJECT.replace("IMAGE", BUSYBOX), SCRIPT);
}

#[test]
fn a_pulled_image_changes_only_after_a_pull_and_a_lost_service_is_reported() {
    let cluster = Cluster::dev(1);
    let registry = Registry::start();
    let publish = |version: &str| {
        let local = format!("skiff-test/{}:{version}", cluster.prefix);
        image_with_volumes(&cluster, &local, version);
        let name = registry.push(&cluster.docker, &local, "app");
        cluster.docker.invoke(&["rmi", &local]).ok();
        name
    };
    let image = publish("one");
    cluster.apply(&[
        registry.secret("login", "", PASSWORD),
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}, "imagePullSecrets": [{"name": "login"}]}),
    ]);
    let project = format!(
        "services: {{web: {{image: {image}, command: [sleep, '600'], stop_grace_period: 1s, environment: [WORD]}}}}"
    );
    let step = |script: &str| in_project(&cluster, &project, script);
    step(
        "says 'web keeps /image in the volume' skiff compose up
        says @sha256: skiff releases 1
        skiff compose exec web sh -c 'echo kept >/image/f'
        says 'has the newest' skiff compose pull",
    );
    publish("two");
    step(
        "WORD=other skiff compose up; says one skiff compose exec web cat /version
        says 'with the next' skiff compose pull
        skiff compose up; says two skiff compose exec web cat /version
        skiff rollback --yes; skiff compose up; says one skiff compose exec web cat /version
        skiff compose up --pull; says two skiff compose exec web cat /version
        says 'has files in the anonymous volume /image' skiff compose up
        says kept skiff compose exec web cat /image/f
        sed -i s,/app,/other, compose.yaml; fails 'nothing was deployed' skiff compose up
        skiff delete deployment web; fails 'has the service web' skiff status
        skiff compose down --volumes; says pv/trash- skiff volume ls",
    );
    let pulled = cluster.docker.invoke(&["images", "--quiet", &image]).ok();
    for id in pulled.lines() {
        cluster.docker.invoke(&["rmi", "--force", id]);
    }
}

/// Runs a script in the directory of a project.
fn in_project(cluster: &Cluster, project: &str, script: &str) {
    let home = cluster.temp_dir().join("developer");
    for directory in ["bin", "app"] {
        std::fs::create_dir_all(home.join(directory)).expect("create a directory");
    }
    let _file = cluster.file("developer/app/compose.yaml", project);
    let script = format!(r#"ln -sf "$SKIFF_BIN" ~/bin/skiff; {}"#, script.trim());
    let mut shell = Command::new("bash");
    shell.args(["-exc", &script]).stdin(Stdio::null());
    shell.env("BASH_ENV", fixture("developer.sh")).env("HOME", home);
    shell.env("KUBECONFIG", cluster.kubeconfig()).env("SKIFF_BIN", binary());
    run(&mut shell).ok();
}

/// Makes an image with `VOLUME /image /parent/child`.
fn image_with_volumes(cluster: &Cluster, image: &str, text: &str) {
    let docker = &cluster.docker;
    docker.busybox_image(BUSYBOX);
    let name = format!("{}-image", cluster.prefix);
    let script = format!("echo {text} >/version");
    docker.invoke(&["run", "--network=none", "--name", &name, BUSYBOX, "sh", "-c", &script]).ok();
    docker.invoke(&["commit", "--change", "VOLUME /image /parent/child", &name, image]).ok();
    docker.invoke(&["rm", &name]).ok();
}
