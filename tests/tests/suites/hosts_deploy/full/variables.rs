//! Variables in the cluster: a password is rotated, and stays so.

use skiff_tests::developer::{Developer, HOST};
use skiff_tests::stand_ins;

use super::super::identity::{BASE, run, with_nodes};

/// The password is also the scheme, the user and the database of the URL.
const PROJECT: &str = r#"cat >compose.yaml <<'END'
services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: "${DB_PASSWORD:?}"}
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s}
  web:
    image: postgres:15
    environment: {URL: "postgres://postgres:${DB_PASSWORD}@db/postgres", VERSION: "${VERSION:-1}"}
    command: [sh, -c, "trap exit INT; sleep 9999 & wait"]
    depends_on: {db: {condition: service_healthy}}
    x-skiff: {disposable: true}
volumes: {data: }
END
    echo DB_PASSWORD=postgres >.env; skiff image load postgres:15
    works() { same "$(inside web 'psql -tA "$URL" -c "select $VERSION"')" $1; }
    skiff compose up; works 1
    skiff backup schedule main --to node/n0 --suspend --password-file <(echo a-long-phrase); skiff backup now"#;

const ROTATION: &str = r#"echo another-password >password.txt
    echo "ALTER USER postgres PASSWORD '$(cat password.txt)'" | skiff compose exec -T db psql -U postgres
    skiff env set DB_PASSWORD <password.txt; skiff compose up"#;

const AFTERWARDS: &str = r#"fails 'authentication failed' inside web 'psql postgres://postgres:postgres@db'
    works 1; says yes skiff env ls
    says 'hides the value in the env file' env VERSION=2 skiff compose up; works 2
    db=$(skiff compose ps -q db)
    says "today's values of DB_PASSWORD" skiff rollback 1 --yes; works 1; same $(skiff compose ps -q db) $db
    rm .env; skiff compose down; VERSION=3 skiff compose up; works 3
    fails 'former values: DB_PASSWORD' skiff backup restore project/app --restart-pods; works 3
    skiff compose down --purge --yes; says 'has no variables' skiff env ls"#;

#[test]
fn a_rotated_password_outlasts_an_old_checkout_and_a_rollback() {
    let mut developer = Developer::start(&[], 0);
    developer.join(0..1);
    stand_ins::import(&developer.world.docker(HOST));
    run(&developer, &[PROJECT, ROTATION, AFTERWARDS].join("\n"));
}

#[test]
fn the_cluster_ranks_between_the_files_and_the_shell_also_for_deploy() {
    let services = "services:
  all: {<<: *base, env_file: [{path: .env, required: false}]}
  some: {<<: *base, env_file: some.env, environment: {B: literal}}";
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"printf 'A=file\nC=file\n' >some.env
        printf '\357\273\277A="two words"\r\nB=b\r\n' | skiff env set
        fails 'single quotes' skiff env set <<<'A=pa$word'
        fails 'no value' skiff env set A </dev/null
        fails 'letters, digits' skiff env set 'a b=1'
        fails 'no variable D' skiff env unset D
        says 'with the next release' skiff env ls; says 'Nothing has changed' skiff env set B=b
        says 'hides the one from' skiff compose up
        same "$(inside all 'echo $A,$B,$C') $(inside some 'echo $A,$B,$C')" 'two words,b, two words,literal,file'
        says 'in this shell hides' env A=shell skiff compose up; same $(inside some 'echo $A') shell
        skiff env unset A; skiff compose up; same $(inside some 'echo $A') file
        skiff compose down --purge --yes; rm compose.yaml
        value() { skiff exec app -- /busybox sh -c 'echo $A,$B'; }
        skiff env set A=1; skiff deploy --env B=flag; same $(value) 1,flag
        skiff env set A=2; edit 2; skiff deploy; skiff rollback --yes; soon eval 'same $(value) 2,flag'
        skiff env unset A; skiff deploy; soon eval 'same $(value) ,flag'"#;
    run(&developer, script);
}
