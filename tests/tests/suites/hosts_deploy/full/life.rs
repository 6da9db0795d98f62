//! Anonymous volumes and `restart: on-failure` on several machines, and the way from Docker Compose to Skiff.

use skiff_tests::clients::installed;
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::stand_ins;

#[test]
fn only_files_in_an_anonymous_volume_tie_a_service_to_its_node() {
    let mut developer = Developer::start(&[], 1);
    developer.join(0..3);
    developer.ok(r#"echo 'VOLUME /data' >>Dockerfile
        cat >compose.yaml <<END
services:
  web: {build: ., x-skiff: {host: web.test}}
  worker: {build: ., restart: on-failure}
  cache: {build: ., x-skiff: {disposable: true}}
  wiki: {build: ., x-skiff: {host: wiki.test}}
  job: {build: ., restart: on-failure, command: /busybox true}
END
        skiff cordon n0 n2; skiff compose up; skiff uncordon n0 n2
        for service in cache wiki; do skiff compose exec $service /busybox cp /index.html /data/page; done"#);
    developer.eventually("says 'wiki has files' skiff compose up --dry-run");
    let traffic = super::super::requests(&developer, "web.test");
    developer.ok("skiff cordon n0 n2; edit 2
        says 'make an update interrupt it' skiff compose up --build
        skiff uncordon n0 n2");
    traffic.assert_no_failure("an update with an empty volume");
    developer.eventually("says 'All is well' skiff status");
    developer.world.hosts().plug(1, "down");
    developer.eventually(
        "says v2 get web.test
        for service in worker cache; do timeout 5 skiff compose exec $service /busybox true; done
        fails wiki skiff status",
    );
    developer.world.hosts().plug(1, "up");
    developer.eventually("says v1 timeout 5 skiff compose exec wiki /busybox cat /data/page");
    developer.ok("node=$(skiff get pod -l app=web -o 'jsonpath={.items[0].spec.nodeName}')
        skiff drain $node; skiff rollout status deployment/web --timeout 2m");
}

#[test]
fn the_example_is_imported_from_docker_compose() {
    let mut developer = Developer::start(&[], 1);
    developer.join(0..2);
    stand_ins::import(&developer.world.docker(HOST));
    stand_ins::copy_example(&developer.world.cluster.temp_dir().join("developer/store"));
    developer.ok(&format!(
        r#"cd ~/store; ln -s {} ~/.docker/cli-plugins/
        printf 'x-skiff: {{namespace: store}}
services: {{redis: {{volumes: !reset []}}}}
volumes: {{database: {{x-skiff: {{copies: 2, size: 256m}}}}}}' >compose.override.yaml
        docker compose up -d --wait db redis
        docker compose exec -T db psql -U store -c 'create table kept as select 42 as n'
        docker compose exec -T redis redis-cli set word remembered
        fails 'docker compose stop' skiff compose import
        docker compose stop
        says 'store-database is imported' skiff compose import
        fails --replace skiff compose import
        skiff image load {}; skiff compose up --build
        says 42 skiff compose exec db psql -tAU store -c 'delete from kept returning n'
        says remembered skiff compose exec redis redis-cli get word
        says 'The previous data' skiff compose import --replace
        says 42 skiff compose exec db psql -tAU store -c 'select n from kept'
        says 'store-' docker ps -a; [[ $(docker ps -a; docker images) != *skiff-import* ]]"#,
        installed("docker-compose/bin/docker-compose").display(),
        stand_ins::SERVERS
    ));
}

#[test]
fn an_archive_of_several_platforms_gives_the_nodes_theirs() {
    let mut developer = Developer::start(&[HOST], 1);
    developer.join(0..1);
    developer.ok(r#"docker buildx build -q --platform linux/amd64,linux/arm64,linux/s390x -t all:1 .
        mkdir ~/saved; docker save all:1 | tar -xC ~/saved; cd ~/saved
        # As another machine would write it.
        docker save --platform linux/s390x all:1 | tar -x manifest.json
        tar -c * | skiff image load -
        says linux/ skiff image ls; [[ $(<~/output) != *s390x* ]]
        skiff create deployment app --image all:1; skiff rollout status deployment/app --timeout 2m"#);
}
