//! One side of the Compose campaign: Docker Compose on the developer's host, or Skiff on the three nodes. Each has its own
//! copy of the stacks, and runs the same scripts on the developer's host.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::steps::{Facts, Step};
use super::table::{Probe, Stack};
use crate::clients::{fixture, installed};
use crate::developer::{Developer, HOST};
use crate::skiff::{binary, run, target_dir};

/// Longer than the timeouts of the commands, so that they can say what they wait for.
const SCRIPT_TIMEOUT: &str = "400s";

/// A script that has failed, with its last words, or what is wrong with its facts.
#[derive(Debug)]
pub struct Failure(pub String);

/// The node that is cut off.
pub(super) struct Lost {
    pub daemon: String,
    pub address: String,
}

pub(super) struct Side {
    pub name: &'static str,
    /// The number of the present step.
    pub mark: usize,
    pub lost: Option<Lost>,
    directory: PathBuf,
    /// The developer's network namespace.
    namespace: PathBuf,
    daemons: Vec<String>,
    variables: Vec<(&'static str, PathBuf)>,
    entry: String,
}

impl Side {
    pub(super) fn docker(developer: &Developer) -> Self {
        Self::new("docker", developer, &[HOST])
    }

    pub(super) fn skiff(developer: &Developer) -> Self {
        Self::new("skiff", developer, &[0, 1, 2])
    }

    fn new(name: &'static str, developer: &Developer, hosts: &[usize]) -> Self {
        let world = &developer.world;
        let directory = world.cluster.temp_dir().join(format!("{name}-side"));
        let stacks = fixture("soak/compose");
        run(Command::new("cp").arg("-rL").args([&stacks, &directory])).ok();
        let daemon = |host| world.docker(host).host.expect("a daemon of the test");
        Self {
            name,
            mark: 0,
            lost: None,
            namespace: world.hosts().namespace_file(HOST),
            daemons: hosts.iter().copied().map(daemon).collect(),
            entry: world.hosts().address(hosts[0]),
            variables: vec![
                ("BASH_ENV", directory.join("functions.bash")),
                ("CLIENTS", target_dir().join("clients")),
                ("DOCKER_COMPOSE", installed("docker-compose/bin/docker-compose")),
                ("DOCKER_HOST", daemon(HOST).into()),
                ("HOME", directory.clone()),
                ("KUBECONFIG", world.cluster.kubeconfig()),
                ("SKIFF_BIN", binary()),
            ],
            directory,
        }
    }

    /// Runs a script in a stack's directory, and returns the lines that it prints.
    pub(super) fn shell(&self, stack: &Stack, script: &str) -> Result<Vec<String>, Failure> {
        self.run(stack, None, script)
    }

    /// Runs a step's action.
    pub(super) fn act(&self, step: Step) -> Result<Facts, Failure> {
        let lines = self.run(step.stack, step.service, step.action.script)?;
        Ok(lines.into_iter().collect())
    }

    pub(super) fn probe(&self, stack: &Stack, probe: &Probe) -> Result<Facts, Failure> {
        Ok(self.shell(stack, probe.script)?.into_iter().collect())
    }

    /// The service and the daemon of each running container that can be reached.
    pub(super) fn containers(&self, stack: &Stack) -> Vec<(String, String)> {
        let lines = self.shell(stack, "containers").expect("Docker responds");
        let parse = |line: &String| {
            let mut words = line.split(' ').map(str::to_owned);
            words.next().zip(words.next())
        };
        lines.iter().filter_map(parse).collect()
    }

    /// Each script so far, with its output.
    pub(super) fn transcript(&self) -> String {
        fs::read_to_string(self.directory.join("transcript")).unwrap_or_default()
    }

    fn run(
        &self,
        stack: &Stack,
        service: Option<&str>,
        script: &str,
    ) -> Result<Vec<String>, Failure> {
        let mut daemons = self.daemons.clone();
        let mut shell = Command::new("nsenter");
        shell.arg(format!("--net={}", self.namespace.display()));
        shell.args(["timeout", SCRIPT_TIMEOUT, "bash", "-ec", script]);
        if let Some(lost) = &self.lost {
            daemons.retain(|daemon| *daemon != lost.daemon);
            shell.env("LOST", &lost.address);
        }
        shell
            .current_dir(self.directory.join(stack.name))
            .stdin(Stdio::null())
            .envs(self.variables.iter().cloned())
            .env("CALL", stack.call)
            .env("DAEMONS", daemons.join(" "))
            .env("ENTRY", &self.entry)
            .env("MARK", self.mark.to_string())
            .env("SERVICE", service.unwrap_or_default())
            .env("SERVICES", service.unwrap_or(&stack.services.join(" ")))
            .env("SIDE", self.name)
            .env("STACK", stack.name);
        let output = run(&mut shell);
        let (code, out, err) = (output.code, &output.out, &output.err);
        let entry = format!("--- {} {}: {script}: exit {code}\n{err}{out}", self.mark, stack.name);
        fs::File::options()
            .create(true)
            .append(true)
            .open(self.directory.join("transcript"))
            .and_then(|mut file| file.write_all(entry.as_bytes()))
            .expect("write the transcript");
        if code == 0 {
            return Ok(out.lines().map(str::to_owned).collect());
        }
        let last = err.lines().last().unwrap_or_default();
        Err(Failure(format!("`{script}` exits with {code}: {last}")))
    }
}

/// Gives the developer and these hosts an image of `install.sh`, as `skiff-test/NAME:1`.
///
/// # Panics
/// If it is not installed, or Docker refuses it.
pub fn import_image(developer: &Developer, name: &str, hosts: impl IntoIterator<Item = usize>) {
    let directory = installed(&format!("image-{name}"));
    let instructions =
        fs::read_to_string(directory.join("instructions")).expect("read the instructions");
    let archive = directory.join("image.tar").display().to_string();
    let tag = format!("skiff-test/{name}:1");
    let mut import = vec!["import"];
    import.extend(instructions.lines().flat_map(|line| ["--change", line]));
    import.extend([archive.as_str(), &tag]);
    let own = developer.world.docker(HOST);
    own.invoke(&import).ok();
    // Another import would have another ID.
    let saved = developer.world.cluster.file("image.tar", "");
    own.invoke(&["save", "--output", &saved, &tag]).ok();
    for host in hosts {
        let docker = developer.world.docker(host);
        docker.invoke(&["load", "--input", &saved]).ok();
    }
}
