//! `skiff uninstall`: removes the services, their pods and the binaries, and with `--purge` the settings and the data.
//! The settings and the binaries go last, so an interrupted run can be repeated.

use std::fs;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_node_agent::agent::cleanup::{self, AgentResources, AgentStatus};
use skiff_node_agent::host::record;
use skiff_node_agent::runtime::Runtime as _;
use skiff_node_agent::runtime::docker::{DockerConfig, DockerRuntime};
use skiff_node_contract::host::VOLUMES;
use skiff_upgrade::switch::supervisor_unit;
use skiff_util::Chain;
use skiff_util::layout::{self, Role};

use super::plan::{Machine, Service};
use super::systemd::systemctl;
use super::{checks, files};
use crate::admin::clean::incomplete;
use crate::args::UninstallArgs;

/// Directories that agents share with each other or with other programs. They are removed if they are empty.
const SHARED: [&str; 5] = [
    record::DIRECTORY,
    super::units::DOCKER_DROP_INS,
    "/run/wireguard",
    "/var/log/pods",
    "/var/log/containers",
];
/// The file with which agents take turns at changing iptables rules.
const FORWARD_LOCK: &str = "/run/skiff-forward.lock";
/// Directories that hold more than Skiff's data, even if a process used one as its data directory.
const SYSTEM: &str =
    "/ /etc /home /mnt /opt /root /srv /tmp /usr /usr/local /var /var/lib /var/tmp";

/// Runs `skiff uninstall`.
pub(crate) async fn run(args: &UninstallArgs) -> Result<(), CliError> {
    checks::require(&checks::system())?;
    let _lock = files::lock()?;
    let services = installed(&Machine::read().await?)?;
    if services.is_empty() && !Path::new(layout::LIB).exists() {
        return print::line("Skiff is not installed on this machine.");
    }
    let mut directories: Vec<PathBuf> = services.iter().map(Service::data_dir).collect();
    directories.extend(Some(PathBuf::from(VOLUMES)).filter(|dir| dir.exists()));
    let shown: Vec<_> = directories.iter().map(|dir| dir.to_string_lossy()).collect();
    let shown = shown.join(", ");
    if args.purge && !args.yes && !confirm(&shown)? {
        return print::line("Nothing was removed.");
    }
    let agent = services.iter().find(|service| service.role == Role::Agent);
    let docker = match agent {
        Some(agent) => docker(agent).await?,
        None => None,
    };
    for service in services.iter().rev() {
        remove_unit(service.role).await?;
    }
    if let Some(agent) = agent {
        remove_pods(agent, docker).await?;
    }
    if args.purge {
        directories.iter().try_for_each(|dir| remove_data(dir))?;
        files::remove(Path::new(layout::CONFIG))?;
    }
    let command = Path::new(layout::COMMAND);
    files::remove(&files::draft_of(command))?;
    files::remove(Path::new(layout::SELINUX_VERSIONS))?;
    files::remove(Path::new(layout::LIB))?;
    if fs::read_link(command).is_ok_and(|target| target.starts_with(layout::LIB)) {
        files::remove(command)?;
    }
    let is_server = services.iter().any(|service| service.role == Role::Server);
    report(args, is_server, &shown)
}

/// Says what is left on this machine and in the cluster.
fn report(args: &UninstallArgs, is_server: bool, directories: &str) -> Result<(), CliError> {
    print::line(&if args.purge {
        "Skiff and its data are removed.".to_owned()
    } else {
        format!(
            "Skiff is removed. Kept for the next `skiff install`: {}, {directories}",
            layout::CONFIG
        )
    })?;
    if is_server && !args.purge {
        print::warning(
            "the kept data includes the cluster's CA key, which gives full admin access; delete it before you give \
             this machine back",
        );
    }
    print::note(if is_server {
        "If another machine of the cluster still lists this node, wait until it is NotReady, and run there: \
             skiff node remove NAME --server-role --yes"
    } else {
        "If the cluster still lists this node, run on a server: skiff node remove NAME --yes"
    });
    Ok(())
}

/// The services that `skiff install` has set up.
fn installed(machine: &Machine) -> Result<Vec<Service>, CliError> {
    let mut services = Vec::new();
    for role in Role::ALL {
        let existing = machine.of(role);
        if let Some(process) = &existing.running {
            return Err(CliError::Usage(format!(
                "nothing was changed: the {role} (process {}) was not started by `skiff install`; stop it, or take \
                 it over with `skiff install {role}`",
                process.pid
            )));
        }
        let has_unit = role.unit_file().exists() && !existing.has_foreign_unit;
        if existing.stored.is_some() || has_unit {
            let settings = existing.stored.clone().unwrap_or_default();
            services.push(Service { role, settings });
        }
    }
    Ok(services)
}

fn confirm(directories: &str) -> Result<bool, CliError> {
    if !io::stdin().is_terminal() {
        return Ok(true);
    }
    print::text(&format!(
        "Delete {directories}, with the cluster's state and the volumes on this machine? [y/N] "
    ))?;
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    read.map_err(|source| CliError::process("cannot read the confirmation", source))?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

fn docker_config(agent: &Service) -> DockerConfig {
    let mut config = DockerConfig::new("");
    if let Some(host) = agent.settings.get("docker-host") {
        host.clone_into(&mut config.host);
    }
    config
}

/// The agent's Docker; `None` if Docker has been uninstalled. A stopped Docker would keep the containers for ever.
async fn docker(agent: &Service) -> Result<Option<DockerRuntime>, CliError> {
    let found = match DockerRuntime::connect(docker_config(agent)) {
        Ok(docker) => docker.info().await.map(drop).map(|()| docker),
        Err(error) => Err(error),
    };
    let unit = systemctl(&["cat", "docker.service"]).await;
    match found {
        Ok(docker) => Ok(Some(docker)),
        Err(_) if unit.is_err() && files::find_program("dockerd").is_none() => Ok(None),
        Err(source) => Err(CliError::process(
            "nothing was changed: removing the pods needs Docker; run `systemctl start docker`",
            source,
        )),
    }
}

async fn remove_unit(role: Role) -> Result<(), CliError> {
    let (name, file) = (role.unit(), role.unit_file());
    // An upgrade in progress would start the service again. This fails if there is none.
    systemctl(&["stop", &supervisor_unit(role)]).await.ok();
    if file.exists() {
        print::note(&format!("Stopping {name}"));
        let request = cleanup::halt_request(super::systemd::Unit::read(&name).await?.pid);
        if role == Role::Agent {
            fs::write(&request, "").map_err(CliError::file("write", &request))?;
        }
        let stopped = systemctl(&["disable", "--now", &name]).await;
        files::remove(&request)?;
        stopped?;
        // This fails if the unit has not failed.
        systemctl(&["reset-failed", &name]).await.ok();
    }
    files::remove(&files::draft_of(&file))?;
    files::remove(&file.with_extension("service.d"))?;
    // This fails if there is no such unit.
    systemctl(&["stop", super::units::PODS_UNIT]).await.ok();
    super::units::all(role).iter().rev().try_for_each(|(path, _)| files::remove(path))?;
    systemctl(&["daemon-reload"]).await.map(drop)
}

/// Removes the agent's containers, networks, rules and routes. Those of other agents, such as `skiff dev`, stay.
async fn remove_pods(agent: &Service, docker: Option<DockerRuntime>) -> Result<(), CliError> {
    print::note("Removing the pods and their network");
    let all = match cleanup::scan(&docker_config(agent).host).await {
        Ok(all) => all,
        Err(source) => return Err(CliError::process("cannot list the pods", source)),
    };
    let directory = Some(agent.data_dir());
    let is_own = |found: &AgentResources| match found.status {
        AgentStatus::Running(_) => false,
        AgentStatus::Gone => true,
        AgentStatus::Stopped | AgentStatus::Unknown => found.data_dir == directory,
    };
    let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_own);
    // What this cannot stop, the removal kills.
    cleanup::halt(&own.iter().filter_map(|agent| agent.note.clone()).collect::<Vec<_>>()).await;
    cleanup::remove(&own, &others).await.map_err(incomplete)?;
    if !others.is_empty() {
        print::note("Other agents have resources on this machine; see `skiff node clean`");
        return Ok(());
    }
    if let Some(docker) = docker
        && let Err(error) = docker.remove_pause_image().await
    {
        print::warning(&format!("cannot remove an image: {}", Chain(&error)));
    }
    for directory in SHARED {
        fs::remove_dir(directory).ok();
    }
    files::remove(Path::new(FORWARD_LOCK))
}

/// Runs `skiff halt-pods`.
pub(crate) async fn halt_pods() -> Result<(), CliError> {
    if !cleanup::is_host_shutting_down().await {
        return Ok(());
    }
    let failures = cleanup::halt(&record::all()).await;
    if failures.is_empty() { Ok(()) } else { Err(incomplete(failures)) }
}

/// Deletes a data directory. If it is a mount point or a symbolic link, its contents are deleted.
fn remove_data(directory: &Path) -> Result<(), CliError> {
    let Ok(real) = fs::canonicalize(directory) else {
        return Ok(());
    };
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    if let Some(why) = reason_to_keep(&real, &mounts) {
        let shown = directory.display();
        print::warning(&format!(
            "{shown} {why}, so it is kept; delete Skiff's files in it yourself"
        ));
        return Ok(());
    }
    let failed = CliError::file("read", directory);
    for entry in fs::read_dir(&real).map_err(failed)? {
        files::remove(&entry.map_err(failed)?.path())?;
    }
    match files::remove(directory) {
        Err(CliError::File { source, .. }) if source.kind() == io::ErrorKind::ResourceBusy => {
            Ok(())
        }
        removed => removed,
    }
}

/// Why deleting a directory could delete more than Skiff's data. `mounts` is the text of `/proc/self/mounts`.
fn reason_to_keep(directory: &Path, mounts: &str) -> Option<String> {
    let is_home = directory.parent() == Some(Path::new("/home"));
    if is_home || SYSTEM.split(' ').any(|part| directory == Path::new(part)) {
        return Some("is a directory of the system".to_owned());
    }
    let mut points = mounts
        .lines()
        .filter_map(|line| line.split(' ').nth(1))
        .map(|point| PathBuf::from(point.replace("\\040", " ")));
    let inside = points.find(|point| point.starts_with(directory) && point != directory)?;
    Some(format!("has a file system mounted at {}", inside.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_with_other_data_are_kept() {
        let mounts = "a /data ext4 rw 0 0\nb /srv/my\\040skiff/nfs nfs rw 0 0\n";
        let cases = [
            ("/var/lib/skiff", false),
            ("/data", false),
            ("/srv/my skiff", true),
            ("/home/ann", true),
            ("/var/lib", true),
        ];
        for (directory, is_kept) in cases {
            let reason = reason_to_keep(Path::new(directory), mounts);
            assert_eq!(reason.is_some(), is_kept, "{directory}");
        }
    }
}
