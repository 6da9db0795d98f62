//! Compares the start of one pod with `docker run -d` on the same daemon, and with the two API calls inside that
//! command, which nothing that uses Docker can beat.

use std::time::Instant;

use bollard::Docker;
use skiff_tests::api::Identity;
use skiff_tests::docker::DockerCli;
use skiff_tests::given::{BUSYBOX, FOREVER};

use super::deploy::{Goal, deploy};
use super::settle::settle;
use super::{NODE_IDLE, sides};
use crate::report::Row;

const ROUNDS: u32 = 15;
const BRIDGE: &str = "bare";

/// The seconds that each way to start a container took.
struct Round {
    pod: f64,
    command: f64,
    calls: f64,
    /// The least that a design could take which connects the container without Docker.
    detached: f64,
}

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows() -> Vec<Row> {
    let rounds = sides::with_skiff_node(&sides::image_archive(), measure);
    let row = |name, unit, of: fn(&Round) -> f64| {
        Row::new(name, unit, &rounds.iter().map(of).collect::<Vec<_>>())
    };
    vec![
        row("1 pod ready", "s", |round| round.pod),
        row("docker run -d", "s", |round| round.command),
        row("pod / command", "×", |round| round.pod / round.command).at_most(0.8),
        row("its API calls / command", "×", |round| round.calls / round.command),
        row("those without a network / command", "×", |round| round.detached / round.command),
    ]
}

fn measure(server: &Identity, docker: &DockerCli) -> Vec<Round> {
    docker.invoke(&["network", "create", BRIDGE]).ok();
    let when_idle = |start: &dyn Fn() -> f64| {
        settle(NODE_IDLE);
        start()
    };
    let round = |number: u32| Round {
        pod: when_idle(&|| deploy(server, &format!("one-{number}"), 1, Goal::Ready)),
        command: when_idle(&|| by_command(docker)),
        calls: when_idle(&|| by_api(docker, BRIDGE)),
        detached: when_idle(&|| by_api(docker, "none")),
    };
    // The first round creates the sandbox image and fills the caches.
    round(0);
    (1..=ROUNDS).map(round).collect()
}

fn by_command(docker: &DockerCli) -> f64 {
    let began = Instant::now();
    let run = ["run", "-d", "--network", BRIDGE, BUSYBOX, "/bin/sh", "-c", FOREVER];
    docker.invoke(&run).ok();
    began.elapsed().as_secs_f64()
}

fn by_api(docker: &DockerCli, network: &str) -> f64 {
    let socket = docker.host.as_deref().expect("a daemon of the benchmark's own");
    crate::load::runtime().block_on(async {
        let docker = Docker::connect_with_unix(socket, 60, bollard::API_DEFAULT_VERSION);
        let docker = docker.expect("connect to Docker");
        let began = Instant::now();
        crate::pods::start(&docker, BUSYBOX, network).await;
        began.elapsed().as_secs_f64()
    })
}
