//! Releases of real programs: the Django example, PostgreSQL, and servers that do not answer `GET /` with 200.

use skiff_tests::clients::{fixture, installed};
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::stand_ins::{self, HOST_NAME};
use skiff_tests::traffic::Traffic;

/// A developer whose Docker has the stand-ins for the official images.
fn developer(nodes: usize) -> Developer {
    let mut developer = Developer::start(&[], 0);
    developer.join(0..nodes);
    stand_ins::import(&developer.world.docker(HOST));
    developer
}

/// A developer in the directory of `tests/clients/applications/servers.py`.
fn developer_of_servers() -> Developer {
    let developer = developer(1);
    developer.ok(&format!(
        "rm -r ./*; cp {}/* .; cp -r {} libraries; echo v0 >version; docker buildx build -qt client .",
        fixture("applications").display(),
        installed("python-servers/root").display()
    ));
    developer
}

/// Deploys a version of one kind of server, and returns the command's output.
fn deploy(developer: &Developer, kind: &str, version: &str, flags: &str) -> String {
    developer.ok(&format!(
        "echo {version} >version; skiff deploy --name {kind} --env KIND={kind} {flags}"
    ))
}

fn visit(developer: &Developer, host: &str) -> Traffic {
    let gateway = format!("{}:80", developer.world.hosts().address(0));
    let traffic = Traffic::new().gateway(&gateway, host);
    traffic.wait_for_progress();
    traffic
}

#[test]
fn servers_without_a_plain_page_deploy_and_update() {
    const ASK: &str = "docker run --rm --network host client python ask.py";
    const CURL: &str =
        "curl -sSm 5 -w ' %{http_code}' --cacert ~/root.pem --connect-to ::$GATEWAY:";
    let developer = developer_of_servers();
    let _pebble = super::super::start_pebble(&developer);
    let use_http2 = "skiff annotate ingress grpc nginx.ingress.kubernetes.io/backend-protocol=GRPC";
    // The kind, its flags, what its owner does after the first release, a client, and what follows the version.
    #[rustfmt::skip]
    let cases = [
        ("grpc", "--no-https", use_http2, format!("{ASK} grpc $GATEWAY"), ""),
        ("websocket", "--no-https", ":", format!("{ASK} websocket $GATEWAY"), ""),
        ("login", "--no-https", "fails 401 get login.test", format!("{CURL} -u ann:secret login.test"), " 200"),
        ("secure", "--acme-email ann@example.org", ":", format!("{CURL} -L secure.test"), " 200"),
        ("installer", "--no-https", ":", format!("{CURL} installer.test"), " 503"),
    ];
    for (kind, flags, setup, client, status) in cases {
        deploy(&developer, kind, "v1", &format!("--host {kind}.test {flags}"));
        developer.ok(setup);
        developer.eventually(&format!("says 'v1{status}' {client}"));
        let output = deploy(&developer, kind, "v2", "");
        developer.ok(&format!("says 'v2{status}' {client}"));
        let has_warning = output.contains("no running version does better");
        let answers_badly = kind == "installer";
        assert_eq!(has_warning, answers_badly, "{kind}: {output}");
    }
    deploy(&developer, "installer", "v2", "--env INSTALLED=yes");
    developer.ok("says v2 get installer.test");
}

#[test]
fn a_server_that_takes_a_minute_to_start_is_updated_without_a_failed_request() {
    let developer = developer_of_servers();
    deploy(&developer, "slow", "v1", "--host slow.test");
    developer.eventually("says v1 get slow.test");
    let traffic = visit(&developer, "slow.test");
    deploy(&developer, "slow", "v2", "");
    developer.ok("says v2 get slow.test");
    traffic.assert_no_failure("the update");
}

#[test]
fn a_postgresql_with_start_first_and_a_backup_sidecar_never_runs_twice() {
    let developer = developer(2);
    let starts = developer.ok(&format!(
        "cp {} compose.yaml; skiff image load postgres:15
        in_db() {{ skiff exec deploy/db -- \"$@\"; }}
        ROUND=1 skiff compose up
        in_db psql -U postgres -c 'create table orders as select 42 as total'
        ROUND=2 skiff compose up
        skiff rollback
        skiff rollout restart deploy/db; skiff rollout status deploy/db --timeout 2m
        skiff delete pod -l app=db --wait=false; ROUND=3 skiff compose up
        says 42 in_db psql -U postgres -c 'select total from orders'
        in_db cat /var/lib/postgresql/data/starts",
        fixture("applications/database.yaml").display()
    ));
    let count = |word| starts.lines().filter(|line| *line == word).count();
    assert!(count("alone") >= 5 && count("twice") == 0, "{starts}");
    developer
        .eventually("says orders skiff exec deploy/db -- cat /var/lib/postgresql/data/backup.sql");
}

#[test]
fn twenty_good_releases_of_the_example_fail_no_request_and_none_is_taken_back() {
    let developer = developer(3);
    stand_ins::copy_example(&developer.world.cluster.temp_dir().join("developer/store"));
    developer.ok(&format!(
        "cd ~/store; skiff image load {}; skiff compose up --build -n store",
        stand_ins::SERVERS
    ));
    developer.eventually(&format!("says Bakery get {HOST_NAME}"));
    for release in 2..=21 {
        let traffic = visit(&developer, HOST_NAME);
        developer.ok(&format!(
            "cd ~/store; echo '<p>Release {release}</p>' >>store/templates/index.html
            says 'Release {release} of store is current' skiff compose up --build -n store
            says '<p>Release {release}</p>' get {HOST_NAME}"
        ));
        traffic.assert_no_failure(&format!("in release {release}"));
    }
    let releases = developer.ok("skiff releases -n store");
    assert!(!releases.contains("failed"), "{releases}");
}
