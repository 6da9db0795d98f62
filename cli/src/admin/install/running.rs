//! Finds a server or an agent that `skiff install` did not start, reads its settings from `/proc`, and stops it.
//! Processes in containers or in other network namespaces are never touched.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Arg, Command};
use rustix::process::{Pid, Signal, kill_process};
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_util::layout::Role;
use tokio::time::{Instant, sleep};

use super::systemd::{self, Unit};
use crate::args::config::{self, CONFIG, Settings};

/// Time for a process to exit after SIGTERM. A gateway finishes its requests first.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Environment variables without a flag that Skiff reads, in upper case.
const INHERITED: [&str; 6] =
    ["ALL_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_DIR", "SSL_CERT_FILE"];

/// A process that was started by hand, or by a unit that was written by hand.
#[derive(Clone, Debug)]
pub(super) struct Running {
    /// Its role.
    pub role: Role,
    /// Its process ID.
    pub pid: u32,
    /// Its settings from all sources, with absolute paths.
    pub settings: Settings,
    /// Its values of the [`INHERITED`] variables.
    pub environment: BTreeMap<String, String>,
}

/// The process with this role, if there is one.
pub(super) fn find(role: Role) -> Result<Option<Running>, CliError> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let found: Vec<u32> = pids.filter(|pid| is_hand_started(role, *pid)).collect();
    // Until a child executes its program, it has its parent's command line.
    let is_own = |pid: &u32| parent(*pid).is_some_and(|parent| !found.contains(&parent));
    let pids: Vec<u32> = found.iter().copied().filter(is_own).collect();
    match pids.as_slice() {
        [] => Ok(None),
        [pid] => read(role, *pid).map(Some),
        [..] => Err(CliError::Usage(format!(
            "several {role}s are running (processes {pids:?}), and only one can be installed; stop the others"
        ))),
    }
}

fn proc(pid: u32, file: &str) -> PathBuf {
    PathBuf::from(format!("/proc/{pid}/{file}"))
}

/// `None` if the process has ended.
fn parent(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(proc(pid, "status")).ok()?;
    let field = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    field.trim().parse().ok()
}

/// The NUL-terminated strings in a file of `/proc/PID`.
fn strings(pid: u32, file: &str) -> Vec<String> {
    let bytes = fs::read(proc(pid, file)).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    text.split_terminator('\0').map(str::to_owned).collect()
}

/// Whether a process has the command line of the installed service.
pub(super) fn is_installed(role: Role, pid: u32) -> bool {
    strings(pid, "cmdline").join(" ") == systemd::command_line(role)
}

fn is_hand_started(role: Role, pid: u32) -> bool {
    let line = strings(pid, "cmdline");
    let [program, subcommand, ..] = line.as_slice() else {
        return false;
    };
    let name = program.rsplit('/').next().unwrap_or_default();
    let shares = |namespace: &str| {
        let own = fs::read_link(format!("/proc/self/{namespace}")).ok();
        fs::read_link(proc(pid, namespace)).ok() == own
    };
    *subcommand == role.to_string()
        && (name.starts_with("skiff") || Path::new(program) == role.link())
        && !is_installed(role, pid)
        && ["ns/net", "ns/pid"].into_iter().all(shares)
        && is_trusted(pid)
}

/// Whether the process belongs to root or to a system service. Any user can start a process with any flags, and
/// taking those over would run them as root.
fn is_trusted(pid: u32) -> bool {
    let status = fs::read_to_string(proc(pid, "status")).unwrap_or_default();
    let uids = status.lines().find_map(|line| line.strip_prefix("Uid:"));
    let real = uids.and_then(|uids| uids.split_whitespace().next());
    let invoker = std::env::var("SUDO_UID").ok();
    real.is_some_and(|uid| uid == "0" || Some(uid) == invoker.as_deref())
        || unit_of(pid).is_some_and(|unit| unit.starts_with("skiff"))
}

/// The system service whose cgroup contains the process.
fn unit_of(pid: u32) -> Option<String> {
    let cgroups = fs::read_to_string(proc(pid, "cgroup")).ok()?;
    let unit = cgroups.lines().find_map(|line| Some(line.split_once(":/system.slice/")?.1))?;
    unit.ends_with(".service").then(|| unit.to_owned())
}

fn read(role: Role, pid: u32) -> Result<Running, CliError> {
    let doing = format!("cannot take over the {role} (process {pid})");
    let directory = fs::read_link(proc(pid, "cwd"));
    let directory = directory.map_err(|source| CliError::process(&doing, source))?;
    let variables = strings(pid, "environ");
    let pairs = variables.iter().filter_map(|pair| pair.split_once('='));
    let mut environment: BTreeMap<String, String> =
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let command = config::flags_of(role);
    let lenient = crate::args::help::without_env(command.clone()).mut_args(|arg| {
        let none = clap::builder::Resettable::<clap::Id>::Reset;
        arg.required(false).requires(none)
    });
    let matches = lenient.try_get_matches_from(strings(pid, "cmdline").into_iter().skip(2));
    let matches = matches.map_err(|error| CliError::process(&doing, config::summary(&error)))?;
    let mut given = from_environment(&command, &environment);
    given.merge(Settings::given(&command, &matches));
    let mut settings = match given.take(CONFIG) {
        Some(file) => config::read(role, &directory.join(file))?,
        None => Settings::default(),
    };
    settings.merge(given);
    settings.resolve_paths(&command, &directory);
    let docker = environment.get("DOCKER_HOST").filter(|url| !url.is_empty());
    if let (Role::Agent, Some(url)) = (role, docker) {
        settings.set_default("docker-host", url);
    }
    environment.retain(|name, _| INHERITED.contains(&name.to_uppercase().as_str()));
    Ok(Running { role, pid, settings, environment })
}

/// The flags that another process has in its environment.
fn from_environment(command: &Command, environment: &BTreeMap<String, String>) -> Settings {
    let setting = |arg: &Arg| {
        let value = environment.get(arg.get_env()?.to_str()?)?;
        Some((arg.get_long()?.to_owned(), vec![value.clone()]))
    };
    Settings(command.get_arguments().filter_map(setting).collect())
}

impl Running {
    /// Stops the process, and disables its unit if it has one. Containers keep running.
    pub(super) async fn stop(&self) -> Result<(), CliError> {
        let Self { role, pid, .. } = *self;
        if let Some(unit) = unit_of(pid)
            && Unit::read(&unit).await?.pid == pid
        {
            if unit == role.unit() {
                return systemd::systemctl(&["stop", &unit]).await.map(drop);
            }
            systemd::systemctl(&["disable", "--now", &unit]).await?;
            print::note(&format!("Disabled {unit}; its file can be deleted"));
            return Ok(());
        }
        let target = i32::try_from(pid).ok().and_then(Pid::from_raw);
        if let Some(target) = target
            && is_hand_started(role, pid)
        {
            // This fails only if the process has just exited.
            kill_process(target, Signal::TERM).ok();
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while is_hand_started(role, pid) {
            if Instant::now() > deadline {
                return Err(CliError::Usage(format!(
                    "the {role} (process {pid}) did not exit; stop it, and repeat this command"
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
