//! Real databases move from Docker Compose on another host, and to a new major version of PostgreSQL.

use std::fs;

use skiff_tests::clients::{fixture, installed};
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::manual::{Step, compare, steps, without_numbers};
use skiff_tests::skiff::root;
use skiff_tests::soak::compose::import_image;
use skiff_tests::stand_ins;

use crate::hosts_deploy::releases::run;

/// The host that runs Docker Compose, and no agent.
const OLD_SERVER: usize = 2;

/// `old` is Docker Compose on the old server, in its own checkout. `move WORD` follows the guide, while a visitor
/// expects that word in each answer.
fn functions(developer: &Developer) -> String {
    let compose = installed("docker-compose/bin/docker-compose");
    let daemon = developer.world.docker(OLD_SERVER).host.expect("a daemon of the test");
    format!(
        r#"old() {{ (cd ~/server/app; DOCKER_HOST={daemon} {} "$@"); }}
        check_out() {{ mkdir -p ~/server; cp -r . ~/server/app; old up -d --wait; }}
        move() {{
          (for _ in $(seq 3000); do get app.test 2>/dev/null || true; sleep 0.1; done >~/answers) & visitor=$!
          trap 'kill $visitor' EXIT
          fails 'docker compose stop' env DOCKER_HOST={daemon} skiff compose import
          fails 'has data of this project' env DOCKER_HOST={daemon} skiff compose up
          old stop; DOCKER_HOST={daemon} skiff compose import
          skiff compose up; serves $1; sleep 1; [ "$(sort -u ~/answers)" = $1 ]
        }}"#,
        compose.display()
    )
}

#[test]
fn a_site_on_sqlite_moves_with_its_directory() {
    let mut developer = Developer::start(&[], 0);
    import_image(&developer, "php", 0..HOST);
    developer.join(0..2);
    let script = r#"cat >compose.yaml <<'END'
services:
  web:
    image: skiff-test/php:1
    command: [sh, -c, "trap exit TERM; php -S 0.0.0.0:80 /index.php & wait"]
    volumes: [./data:/data, ./index.php:/index.php:ro]
    x-skiff: {host: app.test, port: 80}
END
        echo '<?php $db = new PDO("sqlite:/data/site.db"); $db->exec("PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS orders (n)");
            if (PHP_SAPI == "cli") $db->exec("INSERT INTO orders VALUES (1), (2)");
            echo "orders-", $db->query("SELECT count(*) FROM orders")->fetchColumn(), "\n";' >index.php
        check_out; old exec -T web php /index.php
        move orders-2
        mkdir data; echo 'a developer has another' >data/site.db
        skiff compose up --force-recreate; serves orders-2"#;
    run(&developer, &format!("{}\n{script}", functions(&developer)));
}

#[test]
fn postgresql_moves_with_its_directory_and_keeps_its_rows_through_edits() {
    let mut developer = Developer::start(&[], 0);
    for host in [OLD_SERVER, HOST] {
        stand_ins::import(&developer.world.docker(host));
    }
    developer.join(0..2);
    let script = r#"cat >compose.yaml <<'END'
services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: secret}
    volumes: [./pgdata:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s}
    networks: {default: {aliases: [database]}}
  web:
    image: postgres:15
    environment: {PGPASSWORD: secret}
    command: [sh, -c, "trap exit INT; httpd -f -p 80 -h /www & wait"]
    volumes: [./www:/www:ro]
    depends_on: {db: {condition: service_healthy}}
    x-skiff: {host: app.test, port: 80, disposable: true}
END
        mkdir -p www/cgi-bin
        printf '%s\n' '#!/bin/sh' echo "psql -tA -h database -U postgres -c \"select 'rows-' || count(*) from orders\" 2>&1" >www/cgi-bin/index.cgi
        chmod +x www/cgi-bin/index.cgi; skiff image load postgres:15
        check_out; old exec -T db psql -U postgres -c 'create table orders as select generate_series(1, 140)'
        move rows-140
        sed -i 's/db:/postgres:/' compose.yaml; fails 'while db still does' skiff compose up
        skiff compose up --remove-orphans; serves rows-140
        sed -i 's|./pgdata:/var/lib/postgresql/data|./pgdata:/var/lib/postgresql|' compose.yaml
        fails --leave-data skiff compose up; serves rows-140"#;
    run(&developer, &format!("{}\n{script}", functions(&developer)));
}

#[test]
fn the_guide_to_a_new_postgresql_works_as_written() {
    let mut developer = Developer::start(&[], 0);
    developer.join(0..2);
    stand_ins::import(&developer.world.docker(HOST));
    let store = developer.world.cluster.temp_dir().join("developer/store");
    stand_ins::copy_example(&store);
    let shell = |script: &str| {
        let functions = fixture("data.sh");
        let curl = r#"curl() { command curl --connect-to "::$GATEWAY:" "$@"; }"#;
        developer.ok(&format!(". {}; {curl}; {script}", functions.display()))
    };
    shell(&format!(
        "{} {}
        skiff image load postgres:17 {}
        sed -i 's/^name: store/&\\nx-skiff: {{namespace: store}}/' compose.yaml
        skiff compose up --build; order tea; order bread",
        fixture("stand-ins/import-postgres-17.sh").display(),
        installed("postgres-17").display(),
        stand_ins::SERVERS
    ));
    for step in steps(&fs::read_to_string(root().join("docs/guides/postgres.md")).unwrap()) {
        match step {
            Step::Run { script, shown } => {
                let output = shell(&format!("set -o pipefail; {script}"));
                println!("$ {script}{output}");
                compare(&without_numbers(&shown), &without_numbers(&output)).unwrap();
            }
            Step::Edit(edit) => {
                let file = store.join(&edit.file);
                fs::write(&file, edit.apply(&fs::read_to_string(&file).unwrap())).unwrap();
            }
            Step::Text(_) => {}
        }
    }
    shell(
        r#"rows() { skiff compose exec -T $1 psql -tAU store -c 'select item from store_order order by item' | xargs; }
        order cake; [ "$(rows db)" = 'bread cake tea' ]; [ "$(rows db17)" = 'bread tea' ]
        skiff compose stop web worker
        skiff compose exec -T db pg_dump -Fc -U store | skiff compose exec -T db17 pg_restore -1c --if-exists -U store -d store
        skiff compose up --build; order soup
        [ "$(rows db)" = 'bread cake tea' ]; [ "$(rows db17)" = 'bread cake soup tea' ]
        sed -i '/^  db:/,/^$/d; s/^    db: /    db17: /' compose.yaml; skiff compose up --remove-orphans
        has bread cake soup tea; skiff get pvc store-database"#,
    );
}
