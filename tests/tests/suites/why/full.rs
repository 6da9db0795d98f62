//! The case files that the gate leaves out, or those that `SKIFF_WHY_CASES` names, and failures of machines.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use skiff_tests::cluster::{Cluster, free_address, text};
use skiff_tests::skiff::{root, skiff};
use skiff_tests::wait;

use super::answer::{Answer, Checked, Mismatch, require};
use super::objects::manifests;
use super::projects::run_projects;
use super::{GATE_FILES, LIMIT, run_cases};

#[test]
fn further_failures_are_named_and_unusual_setups_pass() {
    let files = match std::env::var("SKIFF_WHY_CASES") {
        Ok(files) => files.split(',').map(|file| root().join(file)).collect(),
        Err(_) => other_files(),
    };
    let only = std::env::var("SKIFF_WHY_ONLY").unwrap_or_default();
    run_cases(&files, |name| only.is_empty() || only.split(',').any(|part| part == name));
}

#[test]
fn failures_of_projects_are_still_named_ten_minutes_later() {
    let file = std::env::var("SKIFF_WHY_PROJECTS");
    let file = file.as_deref().unwrap_or("tests/why/projects/programs.yaml");
    run_projects(Path::new(file), Some(Duration::from_secs(600)));
}

fn other_files() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root().join("tests/why")).expect("the case files");
    entries
        .map(|entry| entry.expect("a file").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "yaml"))
        .filter(|path| !GATE_FILES.iter().any(|file| path.ends_with(file)))
        .collect()
}

/// Checks the first problem, given as `CAUSE KIND/NAME FIELD`; empty for a healthy object.
fn check(kubeconfig: &Path, question: &str, expected: &str, words: &str) -> Checked {
    let said = skiff(kubeconfig, &format!("why {question} -o json"));
    let answer = Answer::parse(&said)?;
    let code = if expected.is_empty() { 0 } else { 2 };
    require(answer.headline() == expected && said.code == code, said.out)?;
    let screen = skiff(kubeconfig, &format!("why {question}")).out;
    require(screen.contains(words), screen)
}

#[test]
fn failures_of_machines_are_named() {
    let mut cluster = Cluster::servers(3);
    let (node, kubeconfig) = (cluster.prefix.clone(), cluster.kubeconfig());
    let expect = |question: &str, expected: &str, words: &str| {
        wait::until(question, LIMIT, || {
            check(&kubeconfig, question, expected, words).map_err(|Mismatch(what)| what)
        })
    };
    cluster.add_agent_with(&node, &[&format!("--gateway={}", free_address())]);
    cluster.wait_for_nodes(1);
    cluster.apply(&manifests("default", &json!({"replicas": -1, "ingress": {}})));
    let label = "node-restriction.kubernetes.io/gateway";
    expect(
        "ingress/app",
        &format!("GatewayNotApproved Node/{node} metadata.labels.{label}"),
        "skiff label node",
    );
    assert!(cluster.skiff("gateway status").ok().contains("NotApproved"));
    cluster.skiff(&format!("label node {node} {label}=true")).ok();
    expect(&format!("node/{node}"), "", "");
    let server = text(&cluster.status().expect("a status")["members"][2]["name"]);
    expect(&format!("server/{server}"), "", "");
    cluster.agent(&node).kill();
    cluster.process(2).kill();
    expect(&format!("node/{node}"), &format!("NodeUnreachable Node/{node}"), "skiff node remove");
    expect(
        &format!("server/{server}"),
        &format!("QuorumAtRisk Server/{server} --advertise"),
        &cluster.address_of(2),
    );
}
