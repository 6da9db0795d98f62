//! The daily commands on a project whose file names its namespace, typed in its directory.

use std::process::{Command, Stdio};

use skiff_tests::clients::fixture;
use skiff_tests::cluster::Cluster;
use skiff_tests::given::BUSYBOX;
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
    ln -s "$SKIFF_BIN" ~/bin/skiff
    says 'deployment.apps/web created' skiff compose up --env-file <(printf 'PASSWORD=s3cret\nWORD=one\n')
    says secretKeyRef skiff get deployment,cronjob,pod -n shop -o yaml
    [[ $(<~/output) != *s3cret* ]]
    printf 'PASSWORD=s3cret\nWORD=two\n' >.env
    says 'started with s3cret' skiff logs web
    says one skiff exec web -- sh -c 'echo $WORD'
    says healthy skiff why web
    [ "$(echo piped | skiff compose exec web cat)" = piped ]

    code=0
    echo input | skiff compose run -e MORE=more web sh -c 'echo $WORD $MORE; echo aside >&2; cat; exit 7' >~/out 2>~/err || code=$?
    [ "$code $(xargs <~/out)" = '7 one more input' ]
    grep -x aside ~/err
    fails 'no service db' skiff compose run db true

    says 'cronjob.batch/report configured' skiff compose up
    says 'report two' skiff compose run report
    says 'cronjob.batch/report configured' skiff rollback --yes
    says 'report one' skiff compose run report

    skiff scale deployment/web -n shop --replicas 2
    says suspended skiff compose stop
    [[ $(skiff compose ps 2>&1) != *Running* ]]
    says 2/2 sh -c 'skiff compose start && skiff get deployment -n shop'
    skiff compose stop web
    says 'deployment.apps/tool created' skiff compose up tool
    says 0/0 skiff get deployment web -n shop
    skiff compose up
    says two skiff compose exec web sh -c 'echo $WORD'
    says restarted skiff compose restart tool
    [[ $(skiff releases) != *adopted* ]]
    says 'cronjob.batch/report deleted' skiff compose down
"#;

#[test]
fn a_project_is_run_stopped_and_scheduled_without_a_kind_or_a_namespace() {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    let home = cluster.temp_dir().join("developer");
    for directory in ["bin", "app"] {
        std::fs::create_dir_all(home.join(directory)).unwrap();
    }
    let _file = cluster.file(
        "developer/app/compose.yaml",
        &PROJECT.replace("IMAGE", BUSYBOX),
    );
    let mut shell = Command::new("bash");
    shell.args(["-exc", SCRIPT]).stdin(Stdio::null());
    shell
        .env("BASH_ENV", fixture("developer.sh"))
        .env("HOME", home);
    shell
        .env("KUBECONFIG", cluster.kubeconfig())
        .env("SKIFF_BIN", binary());
    run(&mut shell).ok();
}
