//! Compares Skiff with Docker Swarm and Nomad. Each has three machines that are servers and workers, and all nine run
//! at once. They rest during the same minute, and take turns at everything else.

mod census;
mod contestant;
mod failures;
mod rest;
mod starts;

use skiff_tests::docker::DockerCli;
use skiff_tests::given::BUSYBOX;
use skiff_tests::hosts::Hosts;
use skiff_tests::installed;
use skiff_tests::machines::Machines;

use crate::report::Row;
use contestant::{Contestant, MACHINES_EACH, Orchestrator};

/// How the peers are configured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Settings {
    Defaults,
    /// With short delays, a network between the hosts, and a gateway.
    Tuned,
}

/// One result of one contestant.
struct Sample {
    orchestrator: Orchestrator,
    what: String,
    unit: &'static str,
    value: f64,
}

/// Skiff's targets, as the highest ratios to Swarm with its defaults.
const TARGETS: [(&str, f64); 4] = [
    ("20 replica(s) run", 0.9),
    ("processor, 10 replicas a machine", 0.9),
    ("memory, 10 replicas a machine", 1.08),
    ("follower lost: all replicas run", 0.17),
];

/// Runs the benchmark with this many power cuts of a follower, and returns its result rows.
pub(crate) fn rows(settings: Settings, cuts: u32) -> Vec<Row> {
    let mut machines = Machines::boot(Hosts::new(Orchestrator::ALL.len() * MACHINES_EACH));
    DockerCli::default().busybox_image(BUSYBOX);
    installed::load_image(&machines, BUSYBOX);
    let all = Orchestrator::ALL
        .map(|orchestrator| Contestant::install(&machines, orchestrator, settings));
    let mut samples = rest::samples(&machines, &all);
    samples.extend(starts::samples(&machines, &all));
    samples.extend(failures::samples(&mut machines, &all, cuts));
    summarize(&samples, settings)
}

/// For each measurement, a row for each contestant, and Skiff's ratio to Swarm.
fn summarize(samples: &[Sample], settings: Settings) -> Vec<Row> {
    let mut rows = Vec::new();
    for (at, first) in samples.iter().enumerate() {
        if samples[..at].iter().any(|earlier| earlier.what == first.what) {
            continue;
        }
        let what = &first.what;
        let [ours, swarm, nomad] = Orchestrator::ALL.map(|orchestrator| {
            let alike = samples.iter().filter(|sample| sample.what == *what);
            let own = alike.filter(|sample| sample.orchestrator == orchestrator);
            let values: Vec<_> = own.map(|sample| sample.value).collect();
            Row::new(&format!("{what}: {orchestrator}"), first.unit, &values)
        });
        let ratio = Row::new(&format!("{what}: of Swarm's"), "×", &[ours.value / swarm.value]);
        rows.extend([ours, swarm, nomad]);
        let target = TARGETS.iter().find(|(name, _)| name == what);
        rows.extend(target.map(|(_, limit)| match settings {
            Settings::Defaults => ratio.at_most(*limit),
            Settings::Tuned => ratio,
        }));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_defaults_have_targets_and_those_compare_medians() {
        let sample = |(orchestrator, value)| Sample {
            orchestrator,
            what: TARGETS[0].0.to_owned(),
            unit: "s",
            value,
        };
        let [skiff, swarm, nomad] = Orchestrator::ALL;
        let samples =
            [(skiff, 1.0), (swarm, 4.0), (nomad, 7.0), (skiff, 2.0), (skiff, 9.0)].map(sample);
        let rows = summarize(&samples, Settings::Defaults);
        assert_eq!(rows.iter().map(|row| row.value).collect::<Vec<_>>(), [2.0, 4.0, 7.0, 0.5]);
        assert!(rows[3].target.is_some());
        assert!(summarize(&samples, Settings::Tuned)[3].target.is_none());
    }
}
