//! What a machine uses while nothing happens. Processor time is that of its cgroup. Memory is the proportional set size
//! of all processes outside containers, except those of the operating system.

use std::time::Duration;

use skiff_tests::machines::Machines;
use skiff_tests::wait;

use super::Sample;
use super::contestant::{Contestant, MACHINES_EACH};
use crate::machine;
use crate::testbed::count;

/// The time for start-up work to end, and for allocators to return memory.
const SETTLE: Duration = Duration::from_secs(30);
const IDLE: Duration = Duration::from_secs(60);
const REPLICAS_EACH: usize = 10;
const OPERATING_SYSTEM: [&str; 4] = ["systemd", "dbus", "sshd", "(sd-pam)"];
const DOCKER: [&str; 2] = ["dockerd", "containerd"];
const MB_PER_MIB: f64 = 1.048_576;

pub(super) fn samples(machines: &Machines, all: &[Contestant]) -> Vec<Sample> {
    let mut samples = measure(machines, all, "empty");
    let deploy = |contestant: &Contestant| {
        contestant.deploy_and_settle(machines, REPLICAS_EACH * MACHINES_EACH)
    };
    let services: Vec<_> = all.iter().map(deploy).collect();
    samples.extend(measure(machines, all, &format!("{REPLICAS_EACH} replicas a machine")));
    for (contestant, census) in all.iter().zip(&services) {
        contestant.remove(machines, census);
    }
    samples
}

/// Each result is the mean of the leader and both followers.
fn measure(machines: &Machines, all: &[Contestant], state: &str) -> Vec<Sample> {
    let times = || (0..machines.count()).map(|n| machines.processor_time(n)).collect::<Vec<_>>();
    wait::pause(SETTLE);
    let before = times();
    wait::pause(IDLE);
    let after = times();
    let mut samples = Vec::new();
    for contestant in all {
        let mut add = |what: &str, unit, of_machine: &dyn Fn(usize) -> f64| {
            let sum: f64 = contestant.numbers.clone().map(of_machine).sum();
            let mean = sum / count(MACHINES_EACH as u64);
            samples.push(contestant.sample(&format!("{what}, {state}"), unit, mean));
        };
        let without_docker = [&OPERATING_SYSTEM[..], &DOCKER].concat();
        add("processor", "% of a core", &|n| 100.0 * (after[n] - before[n]).div_duration_f64(IDLE));
        add("memory", "MiB", &|n| memory_mib(machines, n, "Pss:", &OPERATING_SYSTEM));
        add("memory outside Docker", "MiB", &|n| memory_mib(machines, n, "Pss:", &without_docker));
        add("anonymous memory", "MiB", &|n| {
            memory_mib(machines, n, "Pss_Anon:", &OPERATING_SYSTEM)
        });
    }
    samples
}

/// The sum of a `field` over the processes whose names begin with none of `left_out`.
fn memory_mib(machines: &Machines, number: usize, field: &str, left_out: &[&str]) -> f64 {
    let is_counted = |name: String| !left_out.iter().any(|prefix| name.starts_with(prefix));
    let counted = machines
        .processes(number)
        .into_iter()
        .filter(|pid| machine::name(*pid).is_some_and(is_counted));
    let shares = counted.filter_map(|pid| machine::share_mb(pid, field));
    // `sum` of nothing is a negative zero, which prints with its sign.
    shares.fold(0.0, |sum, share| sum + share) / MB_PER_MIB
}
