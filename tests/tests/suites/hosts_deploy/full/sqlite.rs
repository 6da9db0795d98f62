//! Releases of a PHP site on SQLite, on three hosts, of which the one with its data has a small disk.

use std::os::unix::fs::symlink;

use skiff_tests::developer::Developer;
use skiff_tests::disk::Disk;
use skiff_tests::soak::compose::import_image;

use crate::hosts_deploy::releases::run;
use crate::hosts_deploy::requests;

const DISK_MB: u64 = 600;

const PROJECT: &str = r#"printf 'FROM skiff-test/php:1\nCOPY *.php /www/\nCMD ["sh", "-c", "trap exit TERM; php /www/boot.php && php -S 0.0.0.0:80 -t /www & wait $!"]\n' >Dockerfile
    cat >compose.yaml <<'END'
services:
  web:
    build: .
    volumes: [data:/data]
    pre_start: [{command: php /www/migrate.php}]
    x-skiff: {host: app.test, port: 80}
volumes: {data: }
END
    echo '<?php $db = new PDO("sqlite:/data/site.db"); $db->exec("PRAGMA journal_mode = WAL");' >boot.php
    echo '<?php require "boot.php"; $db->exec("CREATE TABLE IF NOT EXISTS orders AS SELECT 42 AS n");' >migrate.php
    echo '<?php require "boot.php"; echo "v1-", $db->query("SELECT n FROM orders")->fetchColumn();' >index.php
    skiff compose up --build --node n1; serves v1-42"#;

#[test]
fn a_bad_version_and_a_short_disk_leave_the_site_and_its_data() {
    let disk = Disk::new(DISK_MB);
    let mut developer = Developer::start(&[], 0);
    symlink(disk.path(), developer.world.cluster.temp_dir().join("n1")).unwrap();
    import_image(&developer, "php", []);
    developer.join(0..3);
    run(&developer, PROJECT);
    run(
        &developer,
        r#"cp -a . ../good; sed -i 's/exit TERM; /&php -l \/www\/missing.php || exit 1; /' Dockerfile
        exits 2 'The previous version keeps serving' skiff compose up --build; cat ~/output
        grep 'Took a restore point' ~/output; serves v1-42; cp ../good/Dockerfile .
        echo 'services: {web: {deploy: {update_config: {order: start-first}}}}' >compose.override.yaml
        skiff compose up --build"#,
    );
    let traffic = requests(&developer, "app.test");
    run(
        &developer,
        "mv index.php home.php; exits 2 'gets 404' skiff compose up --build; mv home.php index.php",
    );
    traffic.assert_no_failure("the version without a first page");
    let fill = disk.path().join("fill").display().to_string();
    run(
        &developer,
        &format!(
            r#"fallocate -l $(df -B1 --output=size,avail "$(dirname {fill})" | awk 'END {{ print int($2 - $1 * 0.09) }}') {fill}
            echo '$db->exec("UPDATE orders SET n = 0");' >>migrate.php
            fails 'not enough space on node n1' skiff compose up --build; cat ~/output; serves v1-42
            rm {fill}
            for _ in $(seq 30); do skiff compose up --build && break; sleep 2; done; serves v1-0
            skiff rollback --with-data --yes; serves v1-42"#
        ),
    );
}
