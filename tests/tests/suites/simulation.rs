//! Tests that the simulator detects bugs. Each bug injected into servers, agents or clients must violate an invariant
//! within 200 seeds. Seeds that once exposed real bugs must now pass.

use std::process::Command;

use skiff_tests::skiff::{CommandOutput, binary, root, run};

// Unique fragments of the invariant descriptions in `sim/src/invariants/`.
const ACKNOWLEDGED: &str = "no acknowledged write is lost";
const AGREEMENT: &str = "all servers have the same state";
const ALIVE: &str = "a server does not stop by itself";
const HEALED: &str = "converges to the desired state";
const LEADERS: &str = "one leader per term";
const LINEARIZABLE: &str = "is linearizable";
const WATCHES: &str = "a watch shows every change once";

/// Runs a short `skiff sim` with a small cluster.
fn simulate(line: &str) -> CommandOutput {
    // Run at low priority, so that the simulation uses the CPU time that other suites leave idle.
    let mut command = Command::new("nice");
    command.arg(binary());
    command.args(["sim", "--nodes", "5", "--seconds", "60"]);
    run(command.args(line.split_whitespace()))
}

/// Injects the bug `mistake` into one seed after another, and asserts that one of the invariants in `by` detects it.
fn is_noticed(mistake: &str, flags: &str, by: &[&str]) {
    let said = simulate(&format!("--seeds 1..201 --mistake {mistake} {flags}"));
    let sentence = said.out.lines().find(|line| line.starts_with("violated: "));
    let sentence = sentence.unwrap_or_else(|| panic!("{mistake} was not noticed: {said:?}"));
    let is_expected = by.iter().any(|words| sentence.contains(words));
    assert!(is_expected, "{mistake} was noticed otherwise: {}", said.out);
    assert_eq!(said.code, 2, "{mistake}");
    // The same seed must pass without the injected bug.
    let (_, replay) = said.out.split_once("replay: skiff ").expect("a replay");
    let (replay, _) = replay.split_once(" (with").expect("the mistake");
    run(Command::new(binary()).args(replay.split(' '))).ok();
}

#[test]
fn pods_must_be_scheduled_once() {
    is_noticed("BindUnguarded", "", &["bound to one node only"]);
}

/// Asserts that the given seeds violate no invariant. The seeds are fixed, so a failure is always reproducible.
fn seeds_find_nothing(workload: &str, seeds: &str) {
    simulate(&format!("--workload {workload} --seeds {seeds}")).ok();
}

#[test]
fn the_first_seeds_of_the_shop_find_nothing() {
    seeds_find_nothing("shop", "1..3");
}

#[test]
fn the_first_seeds_of_the_stack_find_nothing() {
    seeds_find_nothing("stack", "501..502");
}

#[test]
fn the_first_seeds_of_the_volume_reach_failovers_and_find_nothing() {
    let run = |seed| {
        let said = simulate(&format!("--workload volume --seed {seed}"));
        assert_eq!(said.code, 0, "{said:?}");
        said.out
    };
    let summaries: Vec<String> = (1..=5).map(run).collect();
    for what in ["flushes", "failovers", "resyncs", "faults during resyncs", "expansions"] {
        let has_reached =
            |line: &String| line.contains(what) && !line.contains(&format!(" 0 {what}"));
        assert!(summaries.iter().any(has_reached), "no {what}: {summaries:#?}");
    }
    assert_eq!(run(1), summaries[0], "a seed must replay identically");
}

mod full {
    use super::*;

    #[test]
    fn servers_and_copies_that_boot_from_snapshots_lose_nothing() {
        for workload in ["shop", "volume"] {
            seeds_find_nothing(workload, "1..21 --faults rollback");
        }
    }

    #[test]
    fn pods_must_be_left_alone_and_not_forgotten() {
        is_noticed("ForgetTolerations", "", &["outage that it tolerates"]);
        is_noticed("ForgetWakeUp", "", &[HEALED]);
    }

    #[test]
    fn clients_must_be_told_the_truth() {
        is_noticed("CallUnknownFailed", "--faults partition,transfer", &[LINEARIZABLE]);
        is_noticed("StaleRead", "", &[LINEARIZABLE, WATCHES]);
        // With this bug, a deposed leader tells an agent that its pod no longer exists, and the agent never retries.
        is_noticed("RefuseUnsure", "--faults pause", &[HEALED, ACKNOWLEDGED]);
        is_noticed("DropWatchEvent", "", &[WATCHES]);
        is_noticed("ResumeFromNow", "", &[WATCHES]);
    }

    #[test]
    fn the_other_seeds_of_the_shop_find_nothing() {
        seeds_find_nothing("shop", "3..501");
    }

    #[test]
    fn the_other_seeds_of_the_stack_find_nothing() {
        seeds_find_nothing("stack", "502..1001");
    }

    #[test]
    fn the_other_seeds_of_the_volume_find_nothing() {
        seeds_find_nothing("volume", "6..201");
    }

    #[test]
    fn workloads_must_keep_their_promises() {
        for (mistake, faults, by) in [
            ("IgnoreLease", "partition", "never runs in two places"),
            ("EvictUnguarded", "slow-disk", "eviction never violates"),
            ("AllocateUnguarded", "slow-disk", "Services share no address"),
            ("ForgetIndexes", "loss", "completes only once"),
            ("ForgetSchedule", "loss", "one Job per scheduled time"),
            ("ForgetOrder", "loss", "in ascending order"),
            ("ForgetClaims", "loss", "a claim is never bound twice"),
            ("ShareClaims", "crash", "never has two writers"),
            ("PreemptEquals", "loss", "equal or higher priority"),
        ] {
            is_noticed(mistake, &format!("--workload stack --faults {faults}"), &[by]);
        }
    }

    #[test]
    fn acknowledged_writes_must_be_durable_and_consistent() {
        is_noticed("AcknowledgeBeforeSync", "", &[ALIVE, AGREEMENT, ACKNOWLEDGED]);
        // The log may detect the missing frame, and stop the server, before the server votes twice.
        is_noticed("ForgetVote", "--faults crash,torn-write", &[ALIVE, LEADERS]);
        is_noticed("ForgetDisk", "", &[ALIVE, AGREEMENT, LEADERS, ACKNOWLEDGED]);
        // Agents also act on uncommitted writes, so this bug can violate `HEALED` too.
        is_noticed("AcknowledgeBeforeCommit", "", &[ACKNOWLEDGED, LINEARIZABLE, HEALED]);
        is_noticed("SkipEntry", "", &[AGREEMENT, "the resourceVersion grows"]);
    }

    #[test]
    fn a_replicated_volume_must_keep_its_promises() {
        for (mistake, faults, by) in [
            ("SkipVolumeSync", "loss", "write to a volume is lost"),
            ("ConfirmOldEpoch", "partition", "a volume never has two writers"),
            ("SkipResyncBlock", "crash", "called in sync is identical"),
            ("IgnoreVolumeHistory", "rollback,crash", "a disk snapshot lacks"),
        ] {
            is_noticed(mistake, &format!("--workload volume --faults {faults}"), &[by]);
        }
    }

    #[test]
    fn a_run_of_the_default_size_finds_nothing() {
        run(Command::new(binary()).args(["sim", "--seed", "1"])).ok();
    }

    #[test]
    fn more_seeds_of_one_server_find_nothing() {
        simulate("--seeds 3..6 --servers 1 --faults crash,torn-write,disk-full,slow-disk").ok();
    }

    #[test]
    fn no_violation_is_found_without_an_injected_bug() {
        let seeds = std::fs::read_to_string(root().join("sim/seeds.txt")).unwrap();
        let found_once = seeds.lines().filter_map(|line| line.split('#').next());
        let lines = found_once
            .filter(|line| !line.is_empty())
            .chain(["--seeds 1..3 --servers 1 --faults crash,torn-write,disk-full,slow-disk"]);
        for line in lines {
            simulate(line).ok();
        }
    }
}
