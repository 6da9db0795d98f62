//! Scripts that were written for `docker compose`, with their first word changed.

use super::identity::{BASE, run, with_nodes};

#[test]
fn run_passes_bytes_unchanged_and_starts_what_it_needs() {
    let services = r#"services:
  db: *base
  tool: {<<: *base, profiles: [tools], depends_on: [db], volumes: ["data:/data"]}
volumes: {data: }"#;
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"head -c 5M /dev/urandom >random
        skiff compose run --rm -T tool busybox tee /data/copy <random >echoed; cmp random echoed
        skiff compose stop db
        skiff compose run --rm tool sh -c 'wget -qO /dev/null db && cat /data/copy' | { sleep 3; cmp random; }
        same "$(skiff compose run --no-deps -u 7:8 -w /data -e A=1 --entrypoint 'sh -c' tool 'echo $(id -u) $(id -g) $PWD $A')" '7 8 /data 1'
        code=0; skiff compose run db sh -c 'printf "\374" >&2; exit 3' 2>errors || code=$?
        same "$code$(od -An -b errors)" '3 374'
        fails 'not found' skiff compose run db missing-program
        same "$(skiff compose ps --services)" db"#;
    run(&developer, script);
}

#[test]
fn a_deployment_script_runs() {
    let services = r#"services:
  db: {<<: *base, command: sleep 9999, stop_grace_period: 1h, environment: [WORD]}
  web: {build: ., stop_grace_period: 1s, depends_on: [db], environment: {PRICE: $$5}}"#;
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"mv compose.yaml prod.yaml; compose='skiff compose -f prod.yaml -p shop --ansi never'
        page() { $compose exec -T "$@" web /busybox cat /index.html; }
        $compose config -q; same "$($compose config --services | xargs)" 'db web'
        $compose config >merged.yaml; same "$(skiff compose -f merged.yaml config)" "$(cat merged.yaml)"
        same "$($compose ps -q)" ''
        fails 'has no image' $compose up --no-build
        $compose build --no-cache; $compose up -d --no-build --wait --wait-timeout 120; same $(page) v1
        edit 2; $compose build web; same $(page) v1
        says v2 $compose run --rm web /busybox cat /main.sh
        db=$($compose ps -q db); WORD=new $compose up -d --no-deps --scale web=2 web
        same "$(page --index 2) $($compose ps -q db)" "v2 $db"
        fails 'has 2 running replicas' page --index 3
        same "$($compose exec -u 7 -w /etc -e A='b c' db sh -c 'echo $(id -u) $PWD $A')" '7 /etc b c'
        $compose exec db busybox ln -s busybox /bin/tar
        $compose cp prod.yaml db:/copy; $compose cp db:/copy back; cmp prod.yaml back
        same "$($compose ps -a --format json db | grep -o '"State":"[a-z]*"')" '"State":"running"'
        same "$($compose logs --no-color --no-log-prefix --tail all --since 2020-01-01T00:00:00Z web | xargs)" 'v1 v2 v2'
        fails --tail $compose logs -n 1
        fails 'cannot be extended' $compose stop -t 60
        $compose up -d --force-recreate -t 1 db; [ "$($compose ps -q db)" != $db ]
        says 'running(2)' skiff compose ls
        $compose stop -t 0; same "$(skiff compose ls -q) $(skiff compose ls -aq)" ' shop'
        fails 'service db is not running' $compose exec db true
        $compose start --wait; $compose down -v -t 1 --remove-orphans --rmi local; same "$($compose ls -aq)" ''
        $compose ps -a; $compose stop"#;
    run(&developer, script);
}

#[test]
fn a_new_service_is_built_if_its_image_cannot_be_pulled() {
    let services =
        "services: {my_app: {build: ., image: '127.0.0.1:1/app', stop_grace_period: 1s}}";
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"says 'cannot be pulled' skiff compose up
        same "$(skiff compose exec my_app /busybox cat /index.html)" v1
        same "$(skiff compose ps --services)" my_app"#;
    run(&developer, script);
}
