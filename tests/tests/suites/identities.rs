//! Tests of node identity and lockout: node names bound to keys, removed nodes, and expired certificates.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;
use skiff_tests::api::{Api, Call, Identity};
use skiff_tests::cluster::Cluster;
use skiff_tests::process::Process;
use skiff_tests::skiff::binary;
use skiff_tests::wait;

/// Timeout for an agent to notice that it was rejected, on a loaded machine.
const SOON: Duration = Duration::from_secs(20);
/// The exit code of an agent that the cluster rejects.
const REFUSED: i32 = 4;

/// Runs an agent, asserts that it exits as rejected, and returns its log.
fn refused(cluster: &Cluster, name: &str, args: &[String], limit: Duration) -> String {
    let mut process = Process::start(name, Command::new(binary()).args(args), cluster.temp_dir());
    assert_eq!(process.ended(limit).code(), Some(REFUSED), "{}", process.log());
    process.log()
}

/// Replaces the value of `flag` in an agent's arguments. Removes the flag if `value` is `None`.
fn with(mut args: Vec<String>, flag: &str, value: Option<&Path>) -> Vec<String> {
    let at = args.iter().position(|arg| arg == flag).expect("a flag of agents");
    let new = value.map(|value| [flag.to_owned(), value.display().to_string()]);
    args.splice(at..at + 2, new.into_iter().flatten());
    args
}

#[test]
fn a_name_belongs_to_the_machine_that_joined_first() {
    let mut cluster = Cluster::with_agents(1);
    let name = format!("{}-1", cluster.prefix);
    let args = cluster.agent_args(&name);
    let (own, copy) = (cluster.temp_dir().join(&name), cluster.temp_dir().join("copy"));
    std::fs::create_dir(&copy).expect("make a directory");
    for file in ["agent.pem", "ca.crt"] {
        std::fs::copy(own.join(file), copy.join(file)).expect("copy an agent's identity");
    }
    let log = refused(&cluster, "copy", &with(args.clone(), "--data-dir", Some(&copy)), SOON * 2);
    assert!(log.contains("was the data directory copied?"), "{log}");

    cluster.agent(&name).kill();
    let other = with(args, "--data-dir", Some(&cluster.temp_dir().join("other")));
    let log = refused(&cluster, "other", &other, SOON);
    assert!(log.contains(&format!("skiff node remove {name} --yes")), "{log}");
    cluster.add_agent(&name);
    cluster.wait_for_nodes(1);
    cluster.agent(&name).kill();
    cluster.skiff(&format!("node remove {name} --yes")).ok();
    let mut freed =
        Process::start("other", Command::new(binary()).args(&other), cluster.temp_dir());
    cluster.wait_for_nodes(1);
    assert!(freed.runs());
}

#[test]
fn a_node_that_was_offline_too_long_rejoins_or_reports_the_remedy() {
    const LIFE: Duration = Duration::from_secs(4);
    let life = format!("{}s", LIFE.as_secs());
    let mut cluster = Cluster::server_with(&["--node-certificate-life", &life]);
    let name = format!("{}-1", cluster.prefix);
    cluster.add_agent(&name);
    cluster.wait_for_nodes(1);
    cluster.agent(&name).kill();
    let agent = Api::new(Identity::of_agent(&cluster.temp_dir().join(&name), &cluster.address));
    wait::until("the certificate has expired", LIFE * 2, || {
        let answer = agent.send(&Call::get("/api/v1/nodes"));
        match answer.message() {
            message if message.contains("has expired") => Ok(()),
            message => Err(message),
        }
    });
    let without = with(cluster.agent_args(&name), "--token", None);
    let log = refused(&cluster, "without", &without, SOON);
    assert!(log.contains("has expired") && log.contains("with a new token"), "{log}");
    assert!(log.lines().count() < 30, "{log}");
    cluster.add_agent(&name);
    wait::until("it has joined again", SOON, || {
        let log = cluster.agent(&name).log();
        match log.matches("joined the cluster").count() {
            2.. => Ok(()),
            _ => Err(log),
        }
    });
    cluster.wait_for_nodes(1);
}

mod full {
    use super::*;

    #[test]
    fn a_removed_node_is_locked_out_and_comes_back_with_a_token_only() {
        let mut cluster = Cluster::with_agents(1);
        let name = format!("{}-1", cluster.prefix);
        let path = format!("/api/v1/nodes/{name}");
        let thief =
            || Api::new(Identity::of_agent(&cluster.temp_dir().join(&name), &cluster.address));
        assert_eq!(thief().send(&Call::get(&path)).status, 200);
        let stolen = Identity::of_agent(&cluster.temp_dir().join(&name), &cluster.address);
        let watching = std::thread::spawn({
            let thief = thief();
            move || thief.try_send(&Call::get("/api/v1/services?watch=true")).is_ok()
        });

        let said = cluster.skiff(&format!("node remove {name}")).ok();
        assert!(said.contains("would be removed"), "{said}");
        assert_eq!(thief().send(&Call::get(&path)).status, 200, "nothing was changed");
        cluster.skiff(&format!("node remove {name} --yes")).ok();
        let removed = Instant::now();
        for call in [
            Call::get(&path),
            Call::get("/skiff/v1/network/pods"),
            Call::post("/api/v1/nodes", &json!({"metadata": {"name": name}})),
            Call::post("/skiff/v1/renew", &json!({"csr": ""})),
        ] {
            let answer = thief().send(&call);
            assert_eq!(answer.status, 401, "{} {}", call.path, answer.text());
            assert!(answer.message().contains("the node was removed"), "{}", answer.message());
        }
        watching.join().expect("the watch has ended");
        assert!(removed.elapsed() < SOON, "{:?}", removed.elapsed());
        let ended = cluster.agent(&name).ended(SOON);
        assert_eq!(ended.code(), Some(REFUSED));
        let log = cluster.agent(&name).log();
        assert!(log.contains("was removed from the cluster"), "{log}");
        let told = cluster.server.log();
        let told = told.lines().filter(|line| line.contains("rejected a certificate"));
        assert_eq!(told.count(), 1, "the server says it once");

        let without = with(cluster.agent_args(&name), "--token", None);
        let log = refused(&cluster, "without", &without, SOON);
        assert!(log.contains("with a new token"), "{log}");
        assert!(log.lines().count() < 30, "{log}");
        cluster.add_agent(&name);
        cluster.wait_for_nodes(1);
        assert_eq!(Api::new(stolen).send(&Call::get(&path)).status, 401, "for good");
    }
}
