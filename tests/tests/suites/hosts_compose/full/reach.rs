//! Who reaches whom in two projects, over TCP and UDP and by name. Docker Compose is the oracle.

use std::collections::BTreeSet;

use skiff_tests::clients::{fixture, installed};
use skiff_tests::cluster::PODS_MAX;
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::given::BUSYBOX;
use skiff_tests::wait;

type Facts = BTreeSet<String>;

fn run(developer: &Developer, script: &str) -> Facts {
    let compose = installed("docker-compose/bin/docker-compose");
    let functions = fixture("reach.sh");
    let start = format!(
        "export IMAGE={BUSYBOX} DOCKER_COMPOSE={}; . {}",
        compose.display(),
        functions.display()
    );
    developer.shell(&format!("{start}; {script}")).ok().lines().map(str::to_owned).collect()
}

/// A policy's peers reach the other nodes a moment after their pods have started.
fn await_facts(
    developer: &Developer,
    side: &str,
    is_right: impl Fn(&Facts, &Facts) -> bool,
    docker: &Facts,
) {
    let outside = developer.world.hosts().address(HOST);
    wait::until(side, PODS_MAX, || {
        let found = run(developer, &format!("{side}; serve; facts {outside} 8000"));
        let [more, fewer] = [&found - docker, docker - &found];
        is_right(&more, &fewer)
            .then_some(())
            .ok_or(format!("only under Skiff: {more:?}; only under Docker: {fewer:?}"))
    });
}

#[test]
fn skiff_admits_what_docker_admits_and_no_more() {
    let mut developer = Developer::start(&[], 0);
    for host in 0..=HOST {
        developer.world.docker(host).busybox_image(BUSYBOX);
    }
    developer.join(0..HOST);
    let server = developer.world.hosts().address(0);
    run(&developer, "under_docker; docker network create shared; compose a up -d; compose b up -d");
    let docker = run(&developer, &format!("under_docker; facts {server} 6443"));
    println!("{docker:#?}");
    for (fact, holds) in [
        ("a-edge udp b-edge", true),
        ("a-edge name b-edge", true),
        ("a-app tcp outside", true),
        ("a-db tcp outside", false),
    ] {
        assert_eq!(docker.contains(fact), holds, "the probes work: {fact}");
    }
    let is_same = |more: &Facts, fewer: &Facts| more.is_empty() && fewer.is_empty();

    let side = "under_skiff default default";
    run(&developer, &format!("{side}; on n0 compose a up; on n0 compose b up"));
    await_facts(&developer, side, is_same, &docker);
    run(&developer, &format!("{side}; compose a down; compose b down"));

    let side = "under_skiff one two";
    run(&developer, &format!("{side}; spread"));
    await_facts(&developer, side, is_same, &docker);
    run(&developer, &format!("{side}; compose a down; compose b down"));

    let side = "under_skiff both both";
    run(&developer, &format!("{side}; spread"));
    let is_between_projects = |fact: &String| fact.contains("a-") && fact.contains("b-");
    let adds_only_those = |more: &Facts, fewer: &Facts| {
        fewer.is_empty() && more.contains("a-app udp b-app") && more.iter().all(is_between_projects)
    };
    await_facts(&developer, side, adds_only_those, &docker);
}
