//! The checks of `skiff doctor` and `skiff install`. They never change the machine, and never pass
//! what they could not observe.

use std::fs;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::Path;

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_network::catalog::Cidr;
use skiff_network::{floating, routes};
use skiff_node_agent::runtime::Runtime as _;
use skiff_node_agent::runtime::docker::{DockerConfig, DockerRuntime};
use skiff_util::Chain;
use skiff_util::disk::Space;
use skiff_util::layout::Role;

use self::Outcome::{Failed, Passed, Unknown, Warning};
use super::files::{self, find_program};
use super::firewall::{self, Port};
use super::plan::{Machine, Service};
use super::systemd::output;
use super::{ports, selinux};
use crate::args::AgentArgs;

/// The oldest supported Docker.
const DOCKER_MIN: (u32, u32) = (20, 10);
/// Free space below which a first installation is refused: the binary and the first segments of the log.
const DISK_MIN_MIB: u64 = 256;
/// Free space below which there is a warning, because few images fit.
const DISK_LOW_MIB: u64 = 2048;

/// Directories whose files systemd deletes by itself: at a boot, by their age, or after a logout.
const CLEANED: [&str; 4] = ["/dev/shm", "/run", "/tmp", "/var/tmp"];

/// The outcome of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    /// The check could not be made, or its result is not clear.
    Unknown,
    Warning,
    Failed,
}

/// One check, with what it found. A warning or a failure includes the remedy.
#[derive(Clone, Debug)]
pub(super) struct Check {
    pub name: &'static str,
    pub outcome: Outcome,
    pub detail: String,
}

impl Outcome {
    pub(super) fn of(self, name: &'static str, detail: impl Into<String>) -> Check {
        Check { name, outcome: self, detail: detail.into() }
    }
}

/// Prints the warnings and what is not known, and fails if a check has failed.
pub(super) fn require(checks: &[Check]) -> Result<(), CliError> {
    let details = |outcome| {
        let matching = checks.iter().filter(move |check| check.outcome == outcome);
        matching.map(|check| check.detail.as_str())
    };
    let failures: Vec<&str> = details(Failed).collect();
    if !failures.is_empty() {
        let failures = failures.join(". Also, ");
        return Err(CliError::Usage(format!("nothing was changed: {failures}")));
    }
    details(Warning).chain(details(Unknown)).for_each(print::warning);
    Ok(())
}

/// The checks that do not depend on settings.
pub(super) fn system() -> Vec<Check> {
    let root = if rustix::process::geteuid().is_root() {
        Passed.of("root", "running as root")
    } else {
        Failed.of("root", "this needs root; run it with sudo")
    };
    let systemd = if Path::new("/run/systemd/system").is_dir() {
        Passed.of("systemd", "running")
    } else {
        Failed.of(
            "systemd",
            "systemd is not running; start `skiff server` and `skiff agent` with this machine's init system",
        )
    };
    vec![root, systemd]
}

/// The checks for these services.
pub(super) async fn services(
    services: &[Service],
    machine: &Machine,
) -> Result<Vec<Check>, CliError> {
    let mut checks = Vec::new();
    let mut needed = Vec::new();
    for service in services {
        for listener in ports::listeners(service)? {
            checks.push(listener.check(machine));
            needed.push(listener.port());
        }
        checks.push(disk(service, machine.of(service.role).settings().is_none()));
        checks.extend(cleaned_by_the_system(&service.data_dir()));
        if service.role == Role::Agent {
            let args: AgentArgs = service.args().map_err(CliError::Usage)?;
            checks.extend(docker(&args.docker_host).await);
            checks.extend([programs().await, cgroups(), replication()]);
            let between_nodes = |number, protocol, remark| Port {
                number,
                protocol,
                addresses: vec![Ipv4Addr::UNSPECIFIED.into()],
                remark,
            };
            if service.settings.get("network") == Some("wireguard") {
                checks.push(wireguard());
                needed.push(between_nodes(routes::wireguard::PORT, "udp", ""));
            } else {
                let remark = " (from other nodes only)";
                needed.push(between_nodes(routes::VXLAN_PORT, "udp", remark));
            }
            let remark = " (for replicated volumes)";
            needed.push(between_nodes(args.replication_port, "tcp", remark));
        }
    }
    checks.extend(virtual_ip(services, floating::subnets().ok().as_deref()));
    checks.extend(selinux::check());
    checks.push(firewall::check(&needed).await);
    Ok(checks)
}

/// Checks that the agent can hold the server's virtual IP, which replaces the cluster's as soon as the server starts.
/// With a hook any address may work, and without an agent another machine holds it.
fn virtual_ip(services: &[Service], subnets: Option<&[(Ipv4Addr, u8)]>) -> Option<Check> {
    let setting = |role, key: &str| {
        let service = services.iter().find(|service| service.role == role);
        service.map(|service| service.settings.get(key))
    };
    let address: Ipv4Addr = setting(Role::Server, "virtual-ip")??.trim().parse().ok()?;
    if setting(Role::Agent, "address-hook")?.is_some() {
        return None;
    }
    let Some(subnets) = subnets else {
        return Some(Unknown.of(
            "virtual-ip",
            format!("cannot list this machine's subnets to check --virtual-ip {address}"),
        ));
    };
    let ranges = subnets.iter().map(|(own, prefix)| Cidr::new((*own).into(), *prefix));
    if ranges.clone().any(|range| range.contains(address.into())) {
        return Some(Passed.of("virtual-ip", format!("{address} is in a subnet of this machine")));
    }
    let ranges: Vec<String> = ranges.map(|range| range.to_string()).collect();
    let why = format!(
        "--virtual-ip {address} is in no subnet of this machine [{}]; choose an unused address of the servers' subnet, \
         or route it with --address-hook",
        ranges.join(", ")
    );
    Some(Failed.of("virtual-ip", why))
}

/// Checks a service's data directory. A new service must not share its directory, because `uninstall --purge` deletes
/// all of it.
fn disk(service: &Service, is_new: bool) -> Check {
    let directory = service.data_dir();
    let shown = directory.display();
    if directory.exists() && !directory.is_dir() {
        return Failed.of("disk", format!("{shown} is not a directory"));
    }
    let listing = fs::read_dir(&directory);
    if let Err(error) = &listing
        && error.kind() != ErrorKind::NotFound
    {
        let why = format!("cannot read {shown}: {error}");
        return Unknown.of("disk", why);
    }
    let mut entries = listing.into_iter().flatten().flatten();
    if is_new
        && directory != service.role.data_dir()
        && !files::has_data(service.role, &directory)
        && entries.any(|entry| entry.file_name() != "lost+found")
    {
        let why = format!("{shown} holds other files; give Skiff a directory of its own");
        return Failed.of("disk", why);
    }

    let Some(space) = Space::nearest(&directory) else {
        return Unknown.of("disk", format!("cannot measure the free space of {shown}"));
    };
    let free_mib = space.free_bytes >> 20;
    let free = format!("{shown} has {free_mib} MiB free");
    let remedy = format!("{free}; free some space, or choose another data directory");
    match free_mib {
        ..DISK_MIN_MIB if is_new => Failed.of("disk", remedy),
        ..DISK_LOW_MIB => Warning.of("disk", remedy),
        _ => Passed.of("disk", free),
    }
}

/// Warns about a data directory that the system cleans.
fn cleaned_by_the_system(directory: &Path) -> Option<Check> {
    let real = directory.ancestors().find_map(|path| path.canonicalize().ok())?;
    let cleaned = CLEANED.into_iter().find(|parent| real.starts_with(parent))?;
    let why = format!(
        "{} is in {cleaned}, where the system deletes files; choose another data directory",
        directory.display()
    );
    Some(Warning.of("disk", why))
}

async fn docker(host: &str) -> Vec<Check> {
    let config = DockerConfig { host: host.to_owned(), ..DockerConfig::new("") };
    let found = async { DockerRuntime::connect(config)?.info().await };
    let version = match found.await {
        Ok(info) => info.version,
        Err(error) => {
            let why = format!(
                "Docker does not respond at {host} ({}); install it with `apt-get install docker.io`, or start it \
                 with `systemctl start docker`",
                Chain(&error)
            );
            return vec![Failed.of("docker", why)];
        }
    };
    let mut checks = vec![match is_too_old(&version) {
        Some(true) => {
            Failed.of("docker", format!("Docker {version} is too old; install 20.10 or later"))
        }
        Some(false) => Passed.of("docker", format!("version {version}")),
        None => Unknown.of(
            "docker",
            format!("Docker's version is {version:?}; check that it is 20.10 or later"),
        ),
    }];
    let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
    let settings = std::fs::read_to_string("/etc/docker/daemon.json").unwrap_or_default();
    let settings: serde_json::Value = serde_json::from_str(&settings).unwrap_or_default();
    if major >= Some(29) && settings.pointer("/default-ulimits/nofile").is_none() {
        let why = "since Docker 29, containers may open only 1,024 files; set \"default-ulimits\" in /etc/docker/daemon.json";
        checks.push(Warning.of("docker", why));
    }
    checks
}

/// Whether Docker is older than [`DOCKER_MIN`]; `None` for a development build without a version number.
fn is_too_old(version: &str) -> Option<bool> {
    let mut numbers = version.split('.').map(|part| part.parse::<u32>().ok());
    let found = numbers.next().flatten().zip(numbers.next().flatten());
    found.map(|found| found < DOCKER_MIN)
}

/// The programs that an agent runs, and whether the kernel has nftables.
async fn programs() -> Check {
    let needed = [("nft", "nftables"), ("iptables", "iptables"), ("modprobe", "kmod")];
    let (names, packages): (Vec<_>, Vec<_>) =
        needed.into_iter().filter(|(name, _)| find_program(name).is_none()).unzip();
    if !names.is_empty() {
        let (names, packages) = (names.join(", "), packages.join(" "));
        let why = format!("programs are missing ({names}); run `apt-get install {packages}`");
        return Failed.of("nftables", why);
    }
    match output("nft", &["list", "tables"]).await {
        Err(error) if rustix::process::geteuid().is_root() => {
            Failed.of("nftables", format!("{}; use a kernel with nf_tables", Chain(&error)))
        }
        Err(_) => Unknown.of("nftables", "only root can check that the kernel has nf_tables"),
        Ok(_) => Passed.of("nftables", "nft, iptables and modprobe are installed"),
    }
}

fn replication() -> Check {
    match skiff_node_agent::volumes::replicated::missing_prerequisite() {
        None => Passed.of("replication", "FUSE, loop devices and e2fsprogs are present"),
        Some(why) => {
            Warning.of("replication", format!("this node cannot hold replicated volumes: {why}"))
        }
    }
}

fn cgroups() -> Check {
    let root = Path::new("/sys/fs/cgroup");
    let unified = fs::read_to_string(root.join("cgroup.controllers")).ok();
    let has = |name: &&str| match &unified {
        Some(listed) => listed.split_whitespace().any(|word| word == *name),
        // The directory alone may be an unused mount point.
        None => root.join(name).join("cgroup.procs").exists(),
    };
    let missing: Vec<&str> =
        ["cpu", "memory", "pids"].into_iter().filter(|name| !has(name)).collect();
    match missing.as_slice() {
        [] if unified.is_some() => Passed.of("cgroups", "version 2"),
        [] => Passed.of("cgroups", "version 1"),
        _ => Warning.of(
            "cgroups",
            format!(
                "limits of pods have no effect without the cgroup controllers {}; enable them on the kernel's \
                 command line, as in cgroup_enable=memory",
                missing.join(", ")
            ),
        ),
    }
}

/// Whether the module is loaded, or can be.
pub(super) fn kernel_has_wireguard() -> bool {
    let asked =
        || std::process::Command::new("modprobe").args(["--show-depends", "wireguard"]).output();
    Path::new("/sys/module/wireguard").exists()
        || asked().is_ok_and(|steps| loads_module(&String::from_utf8_lossy(&steps.stdout)))
}

fn wireguard() -> Check {
    if kernel_has_wireguard() {
        return Passed.of("wireguard", "in the kernel");
    }
    match find_program("wireguard-go") {
        Some(program) => Passed.of("wireguard", program.display().to_string()),
        None => Failed.of(
            "wireguard",
            "the kernel has no WireGuard; run `apt-get install wireguard-go`, or choose unencrypted pod traffic with --network auto",
        ),
    }
}

/// Whether the output of `modprobe --show-depends` ends with loading the module. Hardening guides disable a module with
/// an `install` command in its place, and modprobe then succeeds too.
fn loads_module(steps: &str) -> bool {
    let last = steps.lines().last().unwrap_or_default();
    last.starts_with("insmod ") || last.starts_with("builtin ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_that_the_system_cleans_is_a_warning() {
        let cases = [
            ("/var/lib/skiff", false),
            ("/tmpfiles/skiff", false),
            ("/tmp/new/skiff", true),
            ("/var/tmp/skiff", true),
            ("/var/run/skiff-data", true),
        ];
        for (directory, is_cleaned) in cases {
            let check = cleaned_by_the_system(Path::new(directory));
            assert_eq!(check.is_some(), is_cleaned, "{directory}");
        }
    }

    #[test]
    fn a_virtual_ip_needs_a_subnet_or_a_hook() {
        let service = |role, key: &str, value: &str| {
            let mut settings = crate::args::config::Settings::default();
            settings.set(key, value);
            Service { role, settings }
        };
        let cases = [
            ("in the subnet", "192.0.2.9", Some("name"), Some(Passed)),
            ("outside it", "192.0.3.9", Some("name"), Some(Failed)),
            ("with a hook", "192.0.3.9", Some("address-hook"), None),
            ("without an agent", "192.0.3.9", None, None),
        ];
        for (name, address, agent, expected) in cases {
            let mut services = vec![service(Role::Server, "virtual-ip", address)];
            services.extend(agent.map(|key| service(Role::Agent, key, "x")));
            let check = virtual_ip(&services, Some(&[(Ipv4Addr::new(192, 0, 2, 1), 24)]));
            assert_eq!(check.map(|check| check.outcome), expected, "{name}");
        }
    }

    #[test]
    fn a_disabled_module_is_not_available() {
        for (steps, expected) in [
            ("insmod /m/udp_tunnel.ko \ninsmod /m/wireguard.ko \n", true),
            ("builtin wireguard\n", true),
            ("insmod /m/udp_tunnel.ko \ninstall /bin/false \n", false),
            ("", false),
        ] {
            assert_eq!(loads_module(steps), expected, "{steps}");
        }
    }

    #[test]
    fn docker_versions_are_compared_by_number() {
        let cases = [
            ("19.03.15", Some(true)),
            ("20.9.0", Some(true)),
            ("20.10.24+dfsg1", Some(false)),
            ("28.5.2", Some(false)),
            ("dev", None),
        ];
        for (version, expected) in cases {
            assert_eq!(is_too_old(version), expected, "{version}");
        }
    }
}
