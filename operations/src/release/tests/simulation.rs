//! Runs the real state machines against the real engine in memory. Two commands work at once, and each may be killed or
//! stalled after any write. `SKIFF_SEED` repeats one sequence and prints it, or runs a range such as `500..5000`.

mod cluster;
mod command;
mod data;
mod invariants;
mod nodes;
mod replacing;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use self::cluster::{Behaviour, Cluster, Shape};
use self::command::{Command, Task};

/// The commands of one sequence.
const COMMANDS: u32 = 14;
/// No sequence needs this many seconds.
const SECONDS_MAX: u32 = 5000;

fn draw_task(random: &mut StdRng, version: u32) -> Task {
    let behaviour = match random.random_range(0..16) {
        0..3 => Behaviour::Good,
        3 => Behaviour::NoBoot,
        4..7 => Behaviour::BadMigration,
        7 => Behaviour::SlowMigration,
        8 => return Task::Rollback,
        9 => return Task::RollbackWithData,
        10 | 11 => return Task::Restore,
        12 => return Task::Import,
        13 => return Task::Convert,
        _ => return Task::Undo,
    };
    Task::Deploy { version, behaviour }
}

fn simulate(seed: u64) {
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let shape = Shape { starts_first: random.random(), retries_migration: random.random() };
    let mut cluster = Cluster::new(shape);
    let mut commands: Vec<Command> = Vec::new();
    let mut begun = 0;
    for _ in 0..SECONDS_MAX {
        if commands.is_empty() && cluster.is_quiet() {
            invariants::at_rest(&cluster);
            if begun == COMMANDS {
                return;
            }
            if cluster.backup.is_none() || random.random_ratio(1, 20) {
                cluster.back_up();
            }
            cluster.disk_is_short = random.random_ratio(1, 8);
        }
        let may_begin = commands.len() < 2 && begun < COMMANDS;
        if may_begin && random.random_ratio(1, if commands.is_empty() { 6 } else { 15 }) {
            begun += 1;
            commands.extend(Command::plan(begun, draw_task(&mut random, begun), &cluster));
        }
        commands.retain_mut(|command| command.run(&mut cluster, &mut random));
        cluster.pass_second();
    }
    panic!("the commands do not end");
}

fn simulate_all(seeds: std::ops::Range<u64>) {
    match std::env::var("SKIFF_SEED") {
        Ok(text) => match text.split_once("..") {
            Some((first, end)) => (first.parse().unwrap()..end.parse().unwrap()).for_each(simulate),
            None => simulate(text.parse().unwrap()),
        },
        Err(_) => seeds.for_each(simulate),
    }
}

#[test]
fn commands_that_overlap_or_are_interrupted_keep_the_invariants() {
    simulate_all(0..100);
}

mod full {
    #[test]
    fn many_more_sequences_keep_them_too() {
        super::simulate_all(100..500);
    }
}
