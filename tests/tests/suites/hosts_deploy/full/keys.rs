//! The keys of `x-skiff` that need gateways, certificates or several machines.

use skiff_tests::developer::{Developer, HOST};
use skiff_tests::stand_ins;

use super::super::start_pebble;

#[test]
fn a_second_name_redirects_with_its_own_certificate() {
    let mut developer = Developer::start(&[], 1);
    developer.join(0..1);
    let _pebble = start_pebble(&developer);
    developer.ok(r#"site() { echo "services: {web: {build: ., x-skiff: {$1}}}" >compose.yaml; }
        ask() { curl -sim 5 --cacert ~/root.pem --connect-to "::$GATEWAY:" "$@"; }
        site 'host: example.org, redirect-from: www.example.org, max-body: 1k'
        says 'https://www.example.org redirects to https://example.org' skiff compose up --acme-email ann@example.org
        says 'location: https://example.org/a?b' ask 'https://www.example.org/a?b'
        says 'location: https://example.org/a' ask http://www.example.org/a
        says 'location: https://example.org/a' ask http://example.org/a
        says 413 ask https://example.org --data-binary "$(seq 1000)"
        says healthy skiff why example.org

        site 'host: www.example.org, redirect-from: example.org, https-only: false'
        skiff compose up --acme-email bob@example.org
        says bob@example.org skiff get configmap skiff-acme -n kube-system -o yaml
        says v1 get http://www.example.org
        says 'location: https://www.example.org/' ask https://example.org
        skiff rollback --yes"#);
    developer.eventually("says v1 get https://example.org");
}

#[test]
fn the_example_gains_copies_and_survives_its_database_s_host() {
    let mut developer = Developer::start(&[], 1);
    developer.join(0..3);
    stand_ins::import(&developer.world.docker(HOST));
    stand_ins::copy_example(&developer.world.cluster.temp_dir().join("developer/store"));
    let run = |developer: &Developer, script: &str| {
        developer.ok(&format!(
            r#"cd ~/store
            sql() {{ skiff compose exec db psql -qtAU store -c "$1"; }}
            volumes() {{ echo "volumes: {{database: &v {{x-skiff: {{$1}}}}, queue: *v, uploads: *v}}" >compose.override.yaml; }}
            {script}"#
        ))
    };
    run(
        &developer,
        &format!(
            "skiff image load {}
            skiff compose up --build --node n1
            sql 'create table kept as select 42 as n'
            volumes 'size: 11g'; says 'grows to 11Gi' skiff compose up
            volumes 'size: 256m, copies: 2'
            says 'stop while its data is copied' skiff compose up --dry-run
            says 'store-database is in sync' skiff compose up
            says 'service db unchanged' skiff compose up
            [[ $(<~/output) != *copies* ]]
            says 256Mi skiff get pvc store-database
            sql 'insert into kept values (43)'",
            stand_ins::SERVERS
        ),
    );
    developer.world.hosts().plug(1, "down");
    developer.eventually(
        "cd ~/store; says 85 timeout 20 skiff compose exec db psql -tAU store -c 'select sum(n) from kept'
        says Bakery get store.test",
    );
    run(&developer, "says 'No migrations' skiff compose run web python manage.py migrate");
}
