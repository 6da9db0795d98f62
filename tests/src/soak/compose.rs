//! The Compose campaign: the same commands take stacks of real programs through their life under Docker Compose on one
//! host, and under Skiff on three. What works under Docker must work under Skiff, except for the manual's list of
//! differences. Then Skiff alone loses machines. Docker is the oracle: no result of a probe is written down here.

mod options;
mod side;
mod steps;
mod table;

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use self::options::{LOSS, Turn};
pub use self::options::{Options, Usage};
pub use self::side::{Failure, import_image};
use self::side::{Lost, Side};
use self::steps::{Facts, Step};
use self::table::{Stack, UP};
use super::timeline::Timeline;
use crate::developer::{Developer, HOST};
use crate::wait;

/// The time within which Skiff does what Docker does, and within which a service returns after a loss.
const LIMIT: Duration = Duration::from_secs(60);
/// Docker's commands do not wait for a program to start.
const DOCKER_LIMIT: Duration = Duration::from_secs(180);
/// How long a probe that has a remedy may fail under Docker without it.
const REMEDY_AFTER: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(400);
/// The nodes that are lost in turn. `n1` has the volumes, and `n0` the only server.
const LOSSES: [usize; 2] = [2, 1];

struct Campaign<'a> {
    stacks: &'a [&'static Stack],
    timeline: Timeline,
    docker: Side,
    skiff: Side,
    developer: Developer,
}

/// The names of all steps, one on each line.
#[must_use]
pub fn table() -> String {
    steps::all().map(|step| format!("{step}\n")).chain([format!("{LOSS}\n")]).collect()
}

/// Runs the campaign, and prints its timeline.
///
/// # Errors
/// The first step after which Skiff is worse than Docker. The logs are then kept in `target/soak/compose-SEED/`.
///
/// # Panics
/// If the hosts cannot be set up, or a stack does not work under Docker.
pub fn run(options: &Options) -> Result<(), Failure> {
    let mut campaign = Campaign::start(options);
    let outcome = campaign.run(&options.turns);
    let (seed, timeline) = (options.seed, &campaign.timeline);
    match &outcome {
        Ok(()) => timeline.note(&format!("seed {seed} passed")),
        Err(Failure(why)) => {
            timeline.note(&format!("seed {seed} FAILED: {why}"));
            campaign.keep_logs();
        }
    }
    outcome
}

/// Repeats an attempt until it succeeds or the time is up.
fn retry<T>(
    limit: Duration,
    mut attempt: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < limit * wait::slowdown() => wait::pause(POLL),
            outcome => return outcome,
        }
    }
}

/// Docker's failure is one of the campaign.
fn oracle<T>(outcome: Result<T, Failure>) -> T {
    outcome.unwrap_or_else(|Failure(why)| panic!("under Docker, {why}"))
}

impl<'a> Campaign<'a> {
    fn start(options: &'a Options) -> Self {
        let timeline = Timeline::start(&format!("compose-{}", options.seed));
        // Two nodes have the containerd store, as a new machine has, and one has the classic store.
        let mut developer = Developer::start(&[0, 2], 0);
        let images: BTreeSet<_> = options.stacks.iter().flat_map(|stack| stack.images).collect();
        for image in images {
            import_image(&developer, image, 0..HOST);
        }
        developer.join(0..HOST);
        timeline.note(&format!("seed {}: the hosts have their images", options.seed));
        Self {
            stacks: &options.stacks,
            timeline,
            docker: Side::docker(&developer),
            skiff: Side::skiff(&developer),
            developer,
        }
    }

    fn run(&mut self, turns: &[Turn]) -> Result<(), Failure> {
        for stack in self.stacks {
            self.timeline.note(&format!("the first `up` of {}", stack.name));
            self.prepare(stack, "echo REPLICAS=2 >.env")?;
            self.compare(up(stack))?;
        }
        for (index, turn) in turns.iter().enumerate() {
            self.timeline.note(&format!("step {}: {turn}", index + 1));
            let outcome = match turn {
                Turn::Both(step) => self.take(*step),
                Turn::Loss => LOSSES.into_iter().try_for_each(|node| self.lose(node)),
            };
            outcome.inspect_err(|_| self.note_replay(&turns[..=index]))?;
        }
        Ok(())
    }

    /// Stacks do not affect each other, so the steps of the last one should be enough.
    fn note_replay(&self, taken: &[Turn]) {
        let stack_of = |turn: &Turn| match turn {
            Turn::Both(step) => Some(step.stack.name),
            Turn::Loss => None,
        };
        let failed = taken.last().and_then(stack_of);
        let steps: Vec<_> = taken
            .iter()
            .filter(|turn| stack_of(turn).zip(failed).is_none_or(|(own, failed)| own == failed))
            .map(Turn::to_string)
            .collect();
        let replay = format!("to repeat it: --compose --step {}", steps.join(","));
        self.timeline.note(&replay);
    }

    fn take(&mut self, step: Step) -> Result<(), Failure> {
        self.next_mark();
        self.prepare(step.stack, step.stack.write)?;
        self.compare(step)?;
        if step.stack.needs_up_after.contains(&step.action.name) {
            self.timeline.note("  then `up`");
            self.next_mark();
            self.prepare(step.stack, step.stack.write)?;
            self.compare(up(step.stack))?;
        }
        Ok(())
    }

    fn next_mark(&mut self) {
        self.docker.mark += 1;
        self.skiff.mark += 1;
    }

    /// Does the same on both sides at once.
    fn on_both<T: Send>(
        &self,
        work: impl Fn(&Side) -> Result<T, Failure> + Sync,
    ) -> Result<(T, T), Failure> {
        let (docker, skiff) = (&self.docker, &self.skiff);
        thread::scope(|scope| {
            let theirs = scope.spawn(|| work(docker));
            let ours = work(skiff);
            Ok((oracle(theirs.join().expect("the script ends")), ours?))
        })
    }

    fn prepare(&self, stack: &Stack, script: &str) -> Result<(), Failure> {
        self.on_both(|side| retry(LIMIT, || side.shell(stack, script))).map(drop)
    }

    /// Takes a step's action on both sides, and waits until Skiff has Docker's facts.
    fn compare(&self, step: Step) -> Result<(), Failure> {
        let began = Instant::now();
        let (mut theirs, printed) = self.on_both(|side| side.act(step))?;
        let commands = began.elapsed();
        theirs.extend(self.facts_of_docker(step.stack));
        let lag = self.await_skiff(step.stack, |mut ours| {
            ours.extend(printed.iter().cloned());
            step.judge(&theirs, &ours)
        })?;
        self.timeline.note(&format!(
            "  the commands took {commands:.1?}; {lag:.1?} after Docker, Skiff has its {} facts, less {} listed ones",
            theirs.len(),
            step.differences().count()
        ));
        Ok(())
    }

    fn facts_of_docker(&self, stack: &Stack) -> Facts {
        let mut facts = Facts::new();
        for probe in stack.probes {
            let attempt = || self.docker.probe(stack, probe);
            if let Some(remedy) = probe.remedy
                && retry(REMEDY_AFTER, attempt).is_err()
            {
                self.timeline.note(&format!("  Docker needs `{remedy}`"));
                oracle(self.docker.shell(stack, remedy));
            }
            facts.extend(oracle(retry(DOCKER_LIMIT, attempt)));
        }
        facts
    }

    /// Probes until `judge` finds no fault, and returns how long that took.
    fn await_skiff(
        &self,
        stack: &Stack,
        judge: impl Fn(Facts) -> Vec<String>,
    ) -> Result<Duration, Failure> {
        let began = Instant::now();
        retry(LIMIT, || {
            let mut facts = Facts::new();
            for probe in stack.probes {
                facts.extend(self.skiff.probe(stack, probe)?);
            }
            let faults = judge(facts);
            if faults.is_empty() {
                return Ok(began.elapsed());
            }
            Err(Failure(faults.join("; ")))
        })
    }

    /// Cuts a node off. Each movable service returns, and each stack that has no other service there works.
    fn lose(&mut self, node: usize) -> Result<(), Failure> {
        self.next_mark();
        let mut placements = Vec::new();
        for stack in self.stacks {
            self.prepare(stack, stack.write)?;
            placements.push((*stack, self.skiff.containers(stack)));
        }
        let world = &self.developer.world;
        let daemon = world.docker(node).host.expect("a daemon of the test");
        world.hosts().plug(node, "down");
        let began = Instant::now();
        self.timeline.note(&format!("  n{node} is lost"));
        self.skiff.lost =
            Some(Lost { daemon: daemon.clone(), address: world.hosts().address(node) });
        for (stack, before) in &placements {
            self.await_services(stack, before)?;
            let (moved, waiting): (Vec<&str>, Vec<&str>) = before
                .iter()
                .filter(|(_, place)| *place == daemon)
                .map(|(service, _)| service.as_str())
                .partition(|service| stack.movable.contains(service));
            self.forget_addresses(stack, before, &daemon)?;
            if waiting.is_empty() {
                self.await_same(stack)?;
            }
            let (name, time) = (stack.name, began.elapsed());
            self.timeline.note(&format!(
                "  {name} after {time:.1?}: {moved:?} have returned, and {waiting:?} wait for the node"
            ));
        }
        world.hosts().plug(node, "up");
        self.skiff.lost = None;
        world.cluster.wait_for_nodes(HOST);
        for (stack, before) in &placements {
            self.await_services(stack, before)?;
            self.forget_addresses(stack, before, &daemon)?;
            self.await_same(stack)?;
        }
        self.timeline.note(&format!("  n{node} is back, and all stacks work"));
        Ok(())
    }

    /// A published port moves with its service: away from a lost node, and back if its pod has survived there.
    fn forget_addresses(
        &self,
        stack: &Stack,
        before: &[(String, String)],
        lost: &str,
    ) -> Result<(), Failure> {
        for (service, daemon) in before {
            if daemon == lost && stack.movable.contains(&service.as_str()) {
                self.skiff.shell(stack, &format!("rm -f address-{service}"))?;
            }
        }
        Ok(())
    }

    /// Waits until each movable service has as many containers as before.
    fn await_services(&self, stack: &Stack, before: &[(String, String)]) -> Result<(), Failure> {
        let movable = |containers: &[(String, String)]| {
            let mut services: Vec<_> =
                containers.iter().map(|(service, _)| service.clone()).collect();
            services.retain(|service| stack.movable.contains(&service.as_str()));
            services.sort();
            services
        };
        retry(LIMIT, || {
            let (wanted, running) = (movable(before), movable(&self.skiff.containers(stack)));
            if running == wanted {
                return Ok(());
            }
            Err(Failure(format!("{} runs {running:?} instead of {wanted:?}", stack.name)))
        })
    }

    fn await_same(&self, stack: &Stack) -> Result<(), Failure> {
        let theirs = self.facts_of_docker(stack);
        self.await_skiff(stack, |ours| steps::judge_loss(&theirs, &ours)).map(drop)
    }

    fn keep_logs(&self) {
        for side in [&self.docker, &self.skiff] {
            self.timeline.keep(&format!("{}.txt", side.name), &side.transcript());
        }
        let mut script = "for line in 'status --all' 'get pods -A -o wide' 'get events -A' 'get services,endpointslices,pods -A -o yaml'
            do timeout 20 skiff $line || true; done"
            .to_owned();
        for stack in self.stacks {
            script += &format!(
                "\ncd ~/../skiff-side/{}; timeout 20 skiff compose logs --tail 50 || true",
                stack.name
            );
        }
        let output = self.developer.shell(&script);
        self.timeline.keep("cluster.txt", &(output.out + &output.err));
        let logs = format!("cp ~/../*.log '{}'", self.timeline.directory.display());
        self.developer.shell(&logs);
        self.timeline.note(&format!("the logs are in {}", self.timeline.directory.display()));
    }
}

const fn up(stack: &'static Stack) -> Step {
    Step { stack, action: &UP, service: None }
}

impl Drop for Campaign<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.keep_logs();
        }
    }
}
