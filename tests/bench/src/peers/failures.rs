//! Cuts the power of a follower's machine, and of the leader's. With a gateway, a visitor uses the service meanwhile
//! through a machine that stays up.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use skiff_tests::machines::Machines;
use skiff_tests::steady::{Steady, Stream, StreamStats};
use skiff_tests::wait;

use super::census::CHANGE_MAX;
use super::contestant::Contestant;
use super::{Sample, Settings};
use crate::testbed::count;

const REPLICAS: usize = 30;
/// Each client sends a request this often, but waits up to three seconds for the one before.
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
const CLIENTS: usize = 10;
/// How long the visitor continues after the replicas are back.
const AFTERWARDS: Duration = Duration::from_secs(5);

/// The leader is lost only once, because Nomad then waits five minutes by default.
pub(super) fn samples(machines: &mut Machines, all: &[Contestant], cuts: u32) -> Vec<Sample> {
    let mut samples = Vec::new();
    for is_leader in (0..=cuts).map(|round| round == cuts) {
        for contestant in all {
            samples.extend(cut(machines, contestant, is_leader));
        }
    }
    samples
}

fn cut(machines: &mut Machines, contestant: &Contestant, is_leader: bool) -> Vec<Sample> {
    let census = contestant.deploy_and_settle(machines, REPLICAS);
    let leader = contestant.leader(machines);
    let mut numbers = contestant.numbers.clone();
    let entry = numbers.find(|number| *number != leader).expect("a follower");
    let other = numbers.find(|number| *number != leader).expect("another");
    let lost = if is_leader { leader } else { other };
    let has_gateway = contestant.settings == Settings::Tuned;
    let visitor = has_gateway.then(|| open_gateway(machines, contestant, entry));
    let address = machines.hosts().address(lost).parse().expect("an address");
    let began = Instant::now();
    let moved = census.forget(address);
    machines.power_off(lost);
    census.wait_for(REPLICAS);
    let seconds = began.elapsed().as_secs_f64();
    let role = if is_leader { "leader" } else { "follower" };
    let sample =
        |what, unit, value| contestant.sample(&format!("{role} lost: {what}"), unit, value);
    let mut samples = vec![
        sample("all replicas run", "s", seconds),
        sample("replicas moved", "", count(moved as u64)),
    ];
    if let Some(visitor) = visitor {
        wait::pause(AFTERWARDS);
        samples.push(sample("failed requests", "", count(stop(visitor).failed)));
        contestant.call(machines, entry, "close_gateway").ok();
    }
    machines.power_on(lost);
    contestant.wait_until_ready(machines);
    contestant.remove(machines, &census);
    samples
}

/// Waits until a machine's gateway serves without a failure, and returns a visitor that uses it.
fn open_gateway(machines: &Machines, contestant: &Contestant, number: usize) -> Steady {
    contestant.call(machines, number, "open_gateway").ok();
    let streams = [Stream {
        name: "visitor".to_owned(),
        keep: true,
        address: format!("{}:80", machines.hosts().address(number)),
        path: "/".to_owned(),
        host: None,
    }];
    let visit = || {
        Steady::start(|program: &Path| Command::new(program), &streams, CLIENTS, REQUEST_INTERVAL)
    };
    wait::until("the gateway serves", CHANGE_MAX, || {
        let visitor = visit();
        wait::pause(Duration::from_secs(1));
        stop(visitor).failures.pop().map_or(Ok(()), |failure| Err(failure.why))
    });
    visit()
}

fn stop(visitor: Steady) -> StreamStats {
    visitor.stop().into_values().next().expect("one stream")
}
