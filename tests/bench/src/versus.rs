//! Compares Skiff with Kubernetes: the API, scheduling, and starting pods. In every round each side starts a new
//! cluster and removes it again, so the two never run at the same time. The code that measures never knows the side.

mod deploy;
pub(crate) mod docker;
mod settle;
mod sides;

use std::time::Duration;

use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::wait;

use crate::api::{CONFIG_MAPS, create};
use crate::load::{self, Until};
use crate::report::Row;
use deploy::{Goal, deploy};
use settle::settle;
use sides::Side;

const LOAD: Until = Until::Elapsed(Duration::from_secs(2));
/// The objects that the warm-up creates. Gets and patches take them in turn, so that patches do not conflict.
const OBJECTS: u64 = 1000;
/// Kubernetes needs almost a minute for a round of scheduling.
const SCHEDULE_ROUNDS_MAX: u32 = 2;
/// How many single pods a round starts.
const SINGLE_PODS: u32 = 5;
/// How often kubelet lists its containers. Single pods start at evenly spread offsets within this period.
const RELIST_PERIOD: Duration = Duration::from_secs(1);
/// How long the machine must be idle before a control plane is measured.
const IDLE: Duration = Duration::from_millis(300);
/// The same for a node, where background work starts after a delay.
const NODE_IDLE: Duration = Duration::from_millis(1200);
/// The only unit of which more is better.
const RATE: &str = "/s";

/// A figure's name, its unit, and the target for its ratio.
type Figure = (&'static str, &'static str, Option<f64>);

/// Measures requests per second.
pub(crate) fn api(rounds: u32) -> Vec<Row> {
    let figures = [
        ("get, 64 clients", RATE, Some(15.0)),
        ("patch, 16 clients", RATE, None),
        ("create 1 KB, 1 client", RATE, None),
        ("create 1 KB, 64 clients", RATE, Some(10.0)),
    ];
    let path = |number: u64| format!("{CONFIG_MAPS}/warm-{}", number % OBJECTS);
    let get = move |number| Call::get(&path(number));
    let patch =
        move |number: u64| Call::merge(&path(number), &json!({"data": {"n": number.to_string()}}));
    compare(figures, rounds, |side| {
        side.with_control_plane(|server, _| {
            let servers = std::slice::from_ref(server);
            load::drive(servers, 16, Until::Sent(OBJECTS), 201, create("warm"));
            let rate = |clients, status, call: Box<dyn Fn(u64) -> Call + Send + Sync>| {
                settle(IDLE);
                load::drive(servers, clients, LOAD, status, call).rate
            };
            [
                rate(64, 200, Box::new(get)),
                rate(16, 200, Box::new(patch)),
                rate(1, 201, Box::new(create("one"))),
                rate(64, 201, Box::new(create("many"))),
            ]
        })
    })
}

/// Measures scheduling on nodes without agents, and the control plane's resident memory before and after.
pub(crate) fn schedule(rounds: u32) -> Vec<Row> {
    let figures = [
        ("3,000 pods bound to 1,000 nodes", "s", Some(100.0)),
        ("control plane memory, empty", "MB", None),
        ("control plane memory, 3,000 pods", "MB", None),
    ];
    compare(figures, rounds.min(SCHEDULE_ROUNDS_MAX), |side| {
        side.with_control_plane(|server, processes| {
            let memory = || {
                settle(IDLE);
                processes.iter().copied().map(crate::machine::resident_mb).sum::<f64>()
            };
            let empty = memory();
            let servers = std::slice::from_ref(server);
            load::drive(servers, 16, Until::Sent(1000), 201, crate::schedule::node);
            deploy(server, "warm", 1, Goal::Bound);
            settle(IDLE);
            [deploy(server, "many", 3000, Goal::Bound), empty, memory()]
        })
    })
}

/// Measures starting pods on one node that has their image.
pub(crate) fn pods(rounds: u32) -> Vec<Row> {
    let figures = [("1 pod ready", "s", None), ("20 pods ready", "s", Some(1.5))];
    let archive = sides::image_archive();
    compare(figures, rounds, |side| {
        side.with_node(&archive, |server| {
            deploy(server, "warm", 1, Goal::Ready);
            let single = |number| {
                settle(NODE_IDLE);
                wait::pause(RELIST_PERIOD * number / SINGLE_PODS);
                deploy(server, &format!("one-{number}"), 1, Goal::Ready)
            };
            let mut singles: Vec<f64> = (0..SINGLE_PODS).map(single).collect();
            singles.sort_by(f64::total_cmp);
            settle(NODE_IDLE);
            let many = deploy(server, "many", 20, Goal::Ready);
            [singles[singles.len() / 2], many]
        })
    })
}

/// Measures the sides in turn. Each figure gets a row for each side, and the ratio of their medians, which is above 1
/// if Skiff is better. The ratio's range is that of the rounds.
fn compare<const N: usize>(
    figures: [Figure; N],
    rounds: u32,
    measure: impl Fn(Side) -> [f64; N],
) -> Vec<Row> {
    let round = |number| {
        [Side::Skiff, Side::Kubernetes].map(|side| {
            let values = measure(side);
            eprintln!("round {number}, {side:?}: {values:.2?}");
            values
        })
    };
    let results: Vec<_> = (1..=rounds).map(round).collect();
    let mut rows = Vec::new();
    for (at, (name, unit, target)) in figures.into_iter().enumerate() {
        let ratio = |(ours, theirs): (f64, f64)| match unit {
            RATE => ours / theirs,
            _ => theirs / ours,
        };
        let pairs = results.iter().map(|[ours, theirs]| (ours[at], theirs[at]));
        let ratios: Vec<f64> = pairs.clone().map(ratio).collect();
        let (ours, theirs): (Vec<f64>, Vec<f64>) = pairs.unzip();
        let ours = Row::new(&format!("{name}: Skiff"), unit, &ours);
        let theirs = Row::new(&format!("{name}: Kubernetes"), unit, &theirs);
        let both = Row {
            value: ratio((ours.value, theirs.value)),
            target: target.map(crate::report::Target::AtLeast),
            ..Row::new(&format!("{name}: ratio"), "×", &ratios)
        };
        rows.extend([ours, theirs, both]);
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_rate_and_a_shorter_time_both_give_a_ratio_above_one() {
        let figures = [("rate", RATE, None), ("time", "s", None)];
        let rows = compare(figures, 1, |side| match side {
            Side::Skiff => [30.0, 2.0],
            Side::Kubernetes => [10.0, 8.0],
        });
        let values: Vec<f64> = rows.iter().map(|row| row.value).collect();
        assert_eq!(values, [30.0, 10.0, 3.0, 2.0, 8.0, 4.0]);
    }
}
