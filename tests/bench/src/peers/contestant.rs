//! An orchestrator on its three machines. The commands that differ are in `tests/clients/peers/`.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

use skiff_tests::clients::{fixture, installed};
use skiff_tests::given::BUSYBOX;
use skiff_tests::machines::Machines;
use skiff_tests::skiff::{CommandOutput, run};
use skiff_tests::wait;

use super::census::{CHANGE_MAX, Census};
use super::{Sample, Settings};

pub(super) const MACHINES_EACH: usize = 3;
/// An orchestrator has finished its work once its machines use less processor time than this in a second.
const QUIET: Duration = Duration::from_millis(300);

/// Replaces Docker's programs by copies. The machines would otherwise share their pages, and each count a ninth.
const UNSHARE_DOCKER: &str = r#"systemctl stop docker containerd
for program in dockerd containerd containerd-shim-runc-v2; do touch "$(command -v $program)"; done
systemctl start docker"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Orchestrator {
    Skiff,
    Swarm,
    Nomad,
}

impl Orchestrator {
    pub(super) const ALL: [Self; 3] = [Self::Skiff, Self::Swarm, Self::Nomad];
}

impl fmt::Display for Orchestrator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

pub(super) struct Contestant {
    orchestrator: Orchestrator,
    pub(super) settings: Settings,
    /// The numbers of its machines.
    pub(super) numbers: Range<usize>,
    /// The shell code that defines its commands.
    functions: String,
}

impl Contestant {
    /// Installs an orchestrator, and waits until it is ready.
    pub(super) fn install(
        machines: &Machines,
        orchestrator: Orchestrator,
        settings: Settings,
    ) -> Self {
        let first = orchestrator as usize * MACHINES_EACH;
        let numbers = first..first + MACHINES_EACH;
        let addresses: Vec<_> = numbers.clone().map(|n| machines.hosts().address(n)).collect();
        let contestant = Self {
            orchestrator,
            settings,
            numbers,
            functions: functions(orchestrator, settings, &addresses),
        };
        for number in contestant.numbers.clone() {
            contestant.prepare(machines, number);
        }
        for (index, number) in contestant.numbers.clone().enumerate() {
            contestant.call(machines, number, &format!("install {index}")).ok();
        }
        contestant.wait_until_ready(machines);
        contestant
    }

    fn prepare(&self, machines: &Machines, number: usize) {
        let copy = |program: &Path| {
            let name = program.file_name().expect("a file name");
            let target = machines.path(number, "/usr/local/bin").join(name);
            fs::copy(program, target).expect("copy a program");
        };
        machines.shell(number, UNSHARE_DOCKER).ok();
        match self.orchestrator {
            Orchestrator::Skiff => return machines.download_skiff(number),
            Orchestrator::Swarm => {
                let client = run(std::process::Command::new("which").arg("docker")).ok();
                copy(Path::new(client.trim()));
                let save_id = format!("docker inspect --format '{{{{.Id}}}}' {BUSYBOX} >image-id");
                machines.shell(number, &save_id).ok();
            }
            Orchestrator::Nomad => copy(&installed("nomad/bin/nomad")),
        }
        if self.settings == Settings::Tuned {
            copy(&installed("traefik/bin/traefik"));
        }
    }

    /// Runs one of the orchestrator's shell functions on a machine.
    pub(super) fn call(&self, machines: &Machines, number: usize, line: &str) -> CommandOutput {
        machines.shell(number, &format!("{}\n{line}", self.functions))
    }

    fn call_first(&self, machines: &Machines, line: &str) -> CommandOutput {
        self.call(machines, self.numbers.start, line)
    }

    pub(super) fn wait_until_ready(&self, machines: &Machines) {
        wait::until(&format!("{} is ready", self.orchestrator), CHANGE_MAX, || {
            self.call_first(machines, "ready").result()
        });
    }

    /// The number of the leader's machine.
    pub(super) fn leader(&self, machines: &Machines) -> usize {
        let name = self.call_first(machines, "leader").ok();
        let number = name.trim().trim_start_matches('m').parse();
        number.expect("the name of a machine")
    }

    /// Asks for a new version of the service, and does not wait for it.
    pub(super) fn deploy(&self, machines: &Machines, replicas: usize) -> Census {
        let census = Census::start(&machines.hosts().own_address());
        let line = format!("deploy {replicas} {} {}", census.address.ip(), census.address.port());
        self.call_first(machines, &line).ok();
        census
    }

    /// Deploys the service, and waits until the orchestrator has nothing left to do.
    pub(super) fn deploy_and_settle(&self, machines: &Machines, replicas: usize) -> Census {
        let census = self.deploy(machines, replicas);
        census.wait_for(replicas);
        self.wait_until_quiet(machines);
        census
    }

    pub(super) fn remove(&self, machines: &Machines, census: &Census) {
        self.call_first(machines, "remove").ok();
        census.wait_for(0);
        self.wait_until_quiet(machines);
    }

    pub(super) fn wait_until_quiet(&self, machines: &Machines) {
        let used =
            || -> Duration { self.numbers.clone().map(|n| machines.processor_time(n)).sum() };
        wait::closely("the machines are quiet", CHANGE_MAX, || {
            let before = used();
            wait::pause(Duration::from_secs(1));
            let spent = used() - before;
            (spent < QUIET).then_some(()).ok_or(format!("{spent:?}"))
        });
    }

    /// Records a result, and logs it as progress.
    pub(super) fn sample(&self, what: &str, unit: &'static str, value: f64) -> Sample {
        eprintln!("{what}: {}: {value:.2} {unit}", self.orchestrator);
        Sample { orchestrator: self.orchestrator, what: what.to_owned(), unit, value }
    }
}

fn functions(orchestrator: Orchestrator, settings: Settings, addresses: &[String]) -> String {
    let [common, own] = ["common", &orchestrator.to_string().to_lowercase()].map(|name| {
        fs::read_to_string(fixture(format!("peers/{name}.sh"))).expect("read the script")
    });
    let tuned = match settings {
        Settings::Defaults => "",
        Settings::Tuned => "yes",
    };
    format!("ADDRESSES='{}' TUNED={tuned}\n{common}{own}", addresses.join(" "))
}
