//! Reads what the pods of the reference stack have logged: who has written when, and which calls between pods have failed.

use std::collections::BTreeSet;
use std::fs;

use super::checks::{Check, require};
use super::lab::Lab;

impl Lab {
    /// What the machine's pod of `slow` has logged to its claim: each run's ID, and its step.
    pub(super) fn steps(&self, machine: usize) -> Vec<(String, String)> {
        let mut volumes = self.volumes(machine);
        let log = volumes.find_map(|path| fs::read(path.join("steps")).ok());
        let log = log.expect("the claim of `slow` has its log");
        // A full disk or a power cut tears lines.
        let parse = |line: &str| {
            let (run, step) = line.split_once(' ').filter(|(run, _)| run.len() == 36)?;
            Some((run.to_owned(), step.to_owned()))
        };
        String::from_utf8_lossy(&log).lines().filter_map(parse).collect()
    }

    /// Whether no run has written after its successor: to a local claim, to the replicated one, or as the fenced pod.
    pub(super) fn has_single_writers(&self) -> Check {
        for machine in self.numbers() {
            let runs = self.steps(machine).into_iter().map(|(run, _)| run);
            are_consecutive(&format!("the claim on m{machine}"), runs.collect())?;
        }
        for name in ["db", "fenced"] {
            let lines = self
                .numbers()
                .flat_map(|number| self.record(number, "writers"))
                .filter_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()));
            // No lease can stop a machine from running on for a moment after a pause. Its volume can.
            let excused = if name == "fenced" { self.resumptions.as_slice() } else { &[] };
            are_consecutive(&format!("the pod {name}-0"), by_time(lines, excused))?;
        }
        Ok(())
    }

    /// For each call that a machine's `worker` has made: `ok`, or the name that did not answer.
    pub(super) fn calls(&self, machine: usize) -> Vec<String> {
        self.record(machine, "calls")
    }

    fn record(&self, machine: usize, name: &str) -> Vec<String> {
        let text = fs::read_to_string(self.machines.path(machine, &format!("/soak/{name}")));
        text.unwrap_or_default().lines().map(Into::into).collect()
    }
}

/// The runs in the lines of `writer.sh`, in the order of their times. Leaves out the second after each of `excused`.
fn by_time(lines: impl Iterator<Item = String>, excused: &[f64]) -> Vec<String> {
    let parse = |line: String| {
        let (time, run) = line.split_once(' ')?;
        Some((time.parse::<f64>().ok()?, run.to_owned()))
    };
    let mut writes: Vec<_> = lines.filter_map(parse).collect();
    writes.retain(|(time, _)| !excused.iter().any(|start| (0.0..1.0).contains(&(time - start))));
    writes.sort_by(|write, other| write.0.total_cmp(&other.0));
    writes.into_iter().map(|(_, run)| run).collect()
}

fn are_consecutive(what: &str, mut runs: Vec<String>) -> Check {
    require(!runs.is_empty(), || format!("{what} has logged nothing"))?;
    runs.dedup();
    require(runs.iter().collect::<BTreeSet<_>>().len() == runs.len(), || {
        format!("{what} had two writers")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_of_two_machines_reveal_a_second_writer() {
        let rows = [
            ("a failover", "9.5 a,10.0 a,12.5 b", true),
            ("an overlap", "9.5 a,13.0 a,12.5 b", false),
            ("no log", "", false),
        ];
        for (name, lines, is_single) in rows {
            let runs = by_time(lines.split(',').map(str::to_owned), &[]);
            assert_eq!(are_consecutive("it", runs).is_ok(), is_single, "{name}");
        }
    }
}
