//! How soon replicas run: new ones, the successors in a rolling update, and one that has crashed. Times include the
//! orchestrator's command.

use std::time::Instant;

use skiff_tests::machines::Machines;
use skiff_tests::wait;

use super::Sample;
use super::census::CHANGE_MAX;
use super::contestant::Contestant;
use crate::testbed::count;

const ROUNDS: usize = 5;
const SIZES: [usize; 2] = [1, 20];
const UPDATED_REPLICAS: usize = 6;

pub(super) fn samples(machines: &Machines, all: &[Contestant]) -> Vec<Sample> {
    let mut samples = Vec::new();
    for replicas in SIZES {
        let turns = all.iter().cycle().take(ROUNDS * all.len());
        samples.extend(turns.map(|contestant| start(machines, contestant, replicas)));
    }
    samples.extend(all.iter().flat_map(|contestant| update_and_crash(machines, contestant)));
    samples
}

fn start(machines: &Machines, contestant: &Contestant, replicas: usize) -> Sample {
    let began = Instant::now();
    let census = contestant.deploy(machines, replicas);
    census.wait_for(replicas);
    let seconds = began.elapsed().as_secs_f64();
    contestant.remove(machines, &census);
    contestant.sample(&format!("{replicas} replica(s) run"), "s", seconds)
}

fn update_and_crash(machines: &Machines, contestant: &Contestant) -> [Sample; 3] {
    let old = contestant.deploy_and_settle(machines, UPDATED_REPLICAS);
    let began = Instant::now();
    let new = contestant.deploy(machines, UPDATED_REPLICAS);
    let mut fewest = UPDATED_REPLICAS;
    wait::closely("only new replicas run", CHANGE_MAX, || {
        let counts = [old.count(), new.count()];
        fewest = fewest.min(counts.iter().sum());
        let is_updated = counts == [0, UPDATED_REPLICAS];
        is_updated.then_some(()).ok_or(format!("{counts:?}"))
    });
    let update = began.elapsed();
    contestant.wait_until_quiet(machines);
    let began = Instant::now();
    new.crash_one();
    new.wait_for(UPDATED_REPLICAS);
    let restart = began.elapsed();
    contestant.remove(machines, &new);
    [
        contestant.sample("rolling update of 6", "s", update.as_secs_f64()),
        contestant.sample("fewest that ran meanwhile", "", count(fewest as u64)),
        contestant.sample("a crashed replica runs again", "s", restart.as_secs_f64()),
    ]
}
