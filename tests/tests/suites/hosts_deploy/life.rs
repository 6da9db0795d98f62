//! Docker's rules for when a service runs, in which order, and with which files.

use skiff_tests::cluster::UP_MAX;
use skiff_tests::dockerd::Version;

use super::identity::{BASE, run, with_nodes};

#[test]
fn depends_on_orders_stop_start_restart_and_down() {
    let services = r#"services:
  db:
    <<: *base
    command: [sh, -c, "trap exit TERM; sleep 1; nc -ll -p 7 -e sh -c 'head -n 1 >>/data/rows' & wait"]
    healthcheck: {test: netstat -ltn | grep :7, interval: 10m}
    volumes: ["data:/data"]
  worker:
    <<: *base
    command: [sh, -c, "trap 'sleep 1; echo saved | nc db 7; exit' TERM; echo started | nc db 7; sleep 9999 & wait"]
    stop_grace_period: 20s
    depends_on: {db: {condition: service_healthy, restart: true}}
volumes: {data: }"#;
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"rows() { same "$(inside db 'cat /data/rows' | xargs)" "$expected"; }
        skiff compose up --timeout 2m; expected=started; soon rows
        mkdir ~/elsewhere
        for command in '(cd ~/elsewhere; skiff compose -p app stop); skiff compose start worker' 'skiff compose restart' \
            'skiff compose restart db' 'skiff compose down; skiff compose up' 'skiff compose down db; skiff compose up'; do
            echo "$command"; eval "$command"; expected="$expected saved started"; soon rows
        done
        skiff compose restart --no-deps db; rows"#;
    run(&developer, script);
}

#[test]
fn a_service_without_restart_ends_only_with_a_success_of_its_own() {
    let services = r#"services:
  once: {image: IMAGE, command: [sh, -c, "echo run >>/data/runs"], volumes: ["data:/data"]}
  server:
    image: IMAGE
    command: [sh, -c, "mkdir /run/lock || exit 1; trap 'exit 0' TERM; trap 'exit 1' HUP; sleep 9999 & wait"]
    tmpfs: /run
    volumes: ["data:/data"]
volumes: {data: }"#;
    let mut developer = with_nodes(1, services);
    let runs = r#"runs() { same "$(inside server 'wc -l </data/runs')" $1; says Completed skiff get pods -l app=once; }"#;
    let script = "skiff compose up; soon runs 1; soon says 'All is well' skiff status
        inside server 'kill -HUP 1' || true; soon says ' 1 (' skiff get pods -l app=server; soon runs 1
        skiff compose start once; soon runs 2; skiff compose restart once; soon runs 3; skiff compose up; soon runs 4";
    run(&developer, &format!("{runs}\n{script}"));
    developer.world.dockerd(0).restart_as(Version::Newest);
    let script = "soon says ' 2 (' skiff get pods -l app=server; soon runs 4";
    run(&developer, &format!("{runs}\n{script}"));
    // As in a reboot, the agent does not see Docker stop the server, which exits with 0.
    developer.world.cluster.agent("n0").terminate(UP_MAX);
    developer.world.dockerd(0).restart_as(Version::Newest);
    developer.join(0..1);
    run(&developer, &format!("{runs}\nsoon runs 4"));
}

#[test]
fn files_and_volumes_look_as_under_docker() {
    let services = r#"services:
  web:
    build: .
    user: "1000:1000"
    cap_drop: [ALL]
    stop_grace_period: 1s
    command: /busybox sleep 9999
    volumes: [./scripts:/scripts:ro, /tmp, "data:/data"]
    pre_start: [{image: IMAGE, command: "sh -c 'touch /data/step; chown -R 1000:1000 /data'"}]
volumes: {data: }"#;
    let developer = with_nodes(1, services);
    let script = r#"echo 'RUN ["/busybox", "sh", "-c", "/busybox mkdir -p /data /tmp; /busybox chmod 1777 /tmp; echo >/data/seed"]' >>Dockerfile
        mkdir scripts; echo one >scripts/a.sh
        web() { skiff compose exec web /busybox "$@"; }
        skiff compose up
        same "$(web find /scripts -type f)" /scripts/a.sh
        same $(web stat -c %a /tmp) 1777
        same "$(web stat -c %n:%u /data/seed /data/step | xargs)" '/data/seed:1000 /data/step:1000'
        skiff compose restart
        echo two >scripts/a.sh
        fails 'skiff compose up --no-deps web' skiff compose restart
        skiff compose restart --keep-files; same $(web cat /scripts/a.sh) one
        skiff compose up --no-deps web; same $(web cat /scripts/a.sh) two"#;
    run(&developer, script);
}

#[test]
fn a_command_deletes_only_what_it_concerns() {
    let services = r#"services:
  web: {<<: *base, volumes: ["own:/own", "shared:/shared"], expose: [80]}
  tool: {<<: *base, profiles: [tools], volumes: ["notes:/notes", "shared:/shared", ./Dockerfile:/file:ro]}
volumes: {own: , notes: , shared: }"#;
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"skiff compose --profile tools up
        skiff expose deployment web --name extra --port 80
        skiff compose up --remove-orphans; skiff get service extra
        says 'tool stays' skiff compose down -v
        same "$(skiff get deployments,pvc -o name | cut -d/ -f2 | xargs)" 'tool app-notes app-shared'
        skiff compose restart tool; inside tool 'cat /file'
        skiff compose --profile tools down; skiff compose down -v
        same "$(skiff get pvc -o name | cut -d/ -f2)" app-notes
        skiff compose --profile '*' down -v; same "$(skiff get deployments,pvc -o name)" ''
        skiff get service extra"#;
    run(&developer, script);
}

#[test]
fn the_interval_of_a_health_check_counts_from_its_end() {
    let services = r#"services:
  slow:
    <<: *base
    healthcheck: {test: "date +%s >>/starts; sleep 2", interval: 3s}"#;
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"has_four() { (( $(inside slow 'wc -l </starts') >= 4 )); }
        skiff compose up; soon has_four
        starts=($(inside slow 'cat /starts')); (( starts[3] - starts[1] >= 9 ))"#;
    run(&developer, script);
}
