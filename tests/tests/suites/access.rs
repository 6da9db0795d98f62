//! Tests of users, roles, tokens and the audit log with real kubectl. The cases are in `tests/clients/access/`.

use std::fs;
use std::process::Command;

use skiff_tests::clients::{fixture, installed, run_table, shell};
use skiff_tests::cluster::{Cluster, PODS_MAX};
use skiff_tests::given::BUSYBOX;
use skiff_tests::process::Process;
use skiff_tests::wait;

const KUBECTL: &str = "kubectl-1.37";

fn holds(cluster: &Cluster, table: &str) {
    let mut rows = run_table(cluster, KUBECTL, &format!("access/{table}.txt"));
    rows.retain(|row| !row.ends_with("| works"));
    assert!(rows.is_empty(), "{}", rows.join("\n"));
}

fn audit(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.data().join("audit").join(name)).unwrap_or_default()
}

#[test]
fn rbac_is_enforced_through_a_follower() {
    let cluster = Cluster::servers(3);
    cluster.skiff("cluster transfer").ok();
    holds(&cluster, "roles");
    let refused = audit(&cluster, "refused.log");
    for words in [
        r#""impersonatedUser":{"username":"bob""#,
        "the certificate was revoked",
        r#"\"ann\" cannot list"#,
    ] {
        assert!(refused.contains(words), "{words}: {refused}");
    }
    assert!(!audit(&cluster, "audit.log").contains("deployments"), "the leader records changes");
}

#[test]
fn pods_reach_the_api_as_their_accounts() {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    holds(&cluster, "pods");
}

#[test]
fn roles_grant_skiffs_own_commands() {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    let mut rows = run_table(&cluster, KUBECTL, "access/commands.txt");
    // Remove the tag that every loaded image gets.
    let id = cluster.docker.inspect(BUSYBOX, "{{.Id}}");
    let tag = format!("skiff.io/loaded:{}", &id.trim_start_matches("sha256:")[..12]);
    cluster.docker.invoke(&["rmi", &tag]);
    rows.retain(|row| !row.ends_with("| works"));
    assert!(rows.is_empty(), "{}", rows.join("\n"));
}

#[test]
fn an_issuer_logs_users_in_and_a_policy_says_what_is_recorded() {
    let folder = tempfile::tempdir().unwrap();
    let mut serve = Command::new(installed("python/bin/python"));
    serve.arg(fixture("access/issuer.py")).arg("serve").current_dir(&folder);
    let _issuer = Process::start("issuer", &mut serve, folder.path());
    let url = wait::until("the issuer listens", PODS_MAX, || {
        fs::read_link(folder.path().join("url")).map_err(|err| err.to_string())
    });
    let cluster = Cluster::server_with(&[
        &format!("--oidc-issuer-url={}", url.display()),
        &format!("--oidc-ca-file={}/tls.crt", folder.path().display()),
        "--oidc-client-id=skiff",
        "--oidc-username-claim=email",
        "--oidc-groups-claim=groups",
        "--oidc-required-claim=hd=example.org",
        &format!("--audit-policy-file={}", fixture("access/policy.yaml").display()),
    ]);
    shell(&cluster, KUBECTL, &format!("ln -s {:?} issuer", folder.path())).ok();
    holds(&cluster, "oidc");
    let log = audit(&cluster, "audit.log");
    let found = [r#""k":"plain""#, r#""verb":"list""#, "secrets", "aGlkZGVu", "rolebindings"]
        .map(|words| log.contains(words));
    assert_eq!(found, [true, true, true, false, false], "{log}");
}
