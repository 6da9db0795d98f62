//! Prerequisites of the tests and the demo. As root on Debian they are installed automatically; otherwise the error
//! tells the user what to do.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::shell::{self, Done, Failure, command, run};
use crate::{clients, counterparts, image};

/// How long a newly started Docker daemon may take to respond.
const DOCKER_START_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether this process has run `apt-get update`.
static ARE_LISTS_UPDATED: AtomicBool = AtomicBool::new(false);

/// A prerequisite of a test suite or an xtask command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// A C compiler, which also links.
    Compiler,
    /// nextest, the test runner.
    Nextest,
    /// A running Docker daemon.
    Docker,
    /// The demo shop's images.
    Shop,
    /// A real `kubectl`: the system's, or else that of [`Need::Clients`].
    Kubectl,
    /// Pinned versions of kubectl, Helm and the Python clients.
    Clients,
    /// [`Need::Clients`] and the oldest supported kubectl, which uses SPDY and `autoscaling/v1`.
    OldKubectl,
    /// [`Need::Clients`] and Helm 3.
    OldHelm,
    /// A Go program on client-go, which takes minutes to compile.
    ClientGo,
    /// Spark with the Java client, which is large.
    Spark,
    /// Dask.
    Dask,
    /// A QEMU virtual machine with a different kernel.
    Guest,
    /// A static BusyBox, from which test images are built.
    Busybox,
    /// Permission to mount file systems, and the ext4 tools.
    Mounts,
    /// Permission to run a second Docker daemon.
    SecondDocker,
    /// `faketime`, to run a program with a wrong clock.
    Faketime,
    /// `dig`, to query a DNS server.
    Dig,
    /// `curl`, as a standard HTTP client.
    Curl,
    /// `jq`, which the manual's examples use.
    Jq,
    /// Permission to create network namespaces, and the tools to configure them.
    Hosts,
    /// Permission to change nftables rules, and `nft`.
    Network,
    /// Test hosts that run pods, each with Debian's newest Docker.
    Nodes,
    /// [`Need::Nodes`], and test hosts that boot systemd and run sshd.
    Machines,
    /// Docker 26, from Debian 13.
    Docker26,
    /// Pebble, Let's Encrypt's ACME server for tests.
    Pebble,
    /// Docker Compose, as a reference.
    DockerCompose,
    /// Docker's plugin for building images.
    Buildx,
    /// `MinIO`, an S3 server.
    S3,
    /// `OpenTofu` with its Kubernetes provider.
    OpenTofu,
    /// restic, which judges backup repositories, and Python for a process that maps a file.
    Restic,
    /// Chromium and its WebDriver.
    Chromium,
    /// The reference image registry.
    Registry,
    /// rsyslog, as a log collector.
    Rsyslog,
    /// Prometheus and `promtool`.
    Prometheus,
    /// kube-apiserver and etcd, as a reference.
    KubeApiserver,
    /// Traefik, `CoreDNS` and the Dask operator.
    Controllers,
    /// The CNI plugins, for the pods of a kubelet.
    Cni,
    /// PostgreSQL with its client programs.
    Postgres,
    /// Redis, from a package that starts no service.
    Redis,
    /// [`Need::Mounts`], and `xfs_io`, which shuts a file system down as a power cut does.
    PowerCuts,
    /// The ufw firewall.
    Ufw,
    /// `wireguard-go`, and `wg` to inspect devices.
    WireguardGo,
    /// Released versions of Skiff, to upgrade from.
    Releases,
    /// nginx, as a benchmark baseline.
    Nginx,
    /// `HAProxy`, as a benchmark baseline.
    Haproxy,
}

/// Ensures that a prerequisite is met, installing it if that is possible without user interaction.
///
/// # Errors
/// [`Failure::Missing`] with instructions for the user, or another failure if the installation fails.
pub(crate) fn provide(need: Need) -> Done {
    match need {
        Need::Compiler => installed("cc", "build-essential"),
        Need::Nextest => counterparts::nextest(),
        Need::Docker => docker(),
        Need::Shop => image::shop(),
        Need::Kubectl => installed("kubectl", "kubernetes-client").or_else(|_| clients::common()),
        Need::Clients => clients::common(),
        Need::OldKubectl => clients::with(clients::OLD_KUBECTL),
        Need::OldHelm => clients::with(clients::OLD_HELM),
        Need::ClientGo => counterparts::client_go(),
        Need::Spark => clients::spark(),
        Need::Dask => clients::dask(),
        Need::Guest => clients::guest(),
        Need::Busybox => busybox(),
        Need::Mounts => mounts(),
        Need::SecondDocker => root("starting a second Docker daemon"),
        Need::Faketime => installed("faketime", "faketime"),
        Need::Chromium => installed("chromedriver", "chromium-driver"),
        Need::Restic => {
            installed("restic", "restic").and_then(|()| installed("python3", "python3"))
        }
        Need::Dig => installed("dig", "dnsutils"),
        Need::Curl => installed("curl", "curl"),
        Need::Jq => installed("jq", "jq"),
        Need::Hosts => hosts(),
        Need::Network => network(),
        Need::Nodes => nodes(),
        Need::Machines => nodes().and_then(|()| counterparts::machine()),
        Need::Docker26 => counterparts::docker("26", "trixie"),
        Need::Pebble => counterparts::pebble(),
        Need::DockerCompose => counterparts::docker_compose(),
        Need::S3 => counterparts::minio(),
        Need::Buildx => counterparts::docker_buildx(),
        Need::Registry => counterparts::registry(),
        Need::OpenTofu => counterparts::opentofu(),
        Need::Rsyslog => counterparts::rsyslog(),
        Need::Prometheus => counterparts::prometheus(),
        Need::KubeApiserver => counterparts::kube_apiserver(),
        Need::Controllers => counterparts::controllers(),
        Need::Cni => counterparts::cni(),
        Need::Postgres => postgres(),
        Need::Redis => installed("redis-check-rdb", "redis-tools"),
        Need::PowerCuts => mounts().and_then(|()| installed("xfs_io", "xfsprogs")),
        Need::Ufw => counterparts::ufw(),
        Need::WireguardGo => counterparts::wireguard_go(),
        Need::Releases => counterparts::releases(),
        Need::Nginx => installed("nginx", "nginx-light"),
        Need::Haproxy => installed("haproxy", "haproxy"),
    }
}

fn docker() -> Done {
    installed("docker", "docker.io")?;
    if docker_responds() {
        return Ok(());
    }
    if !is_root() {
        return Err(Failure::Missing(
            "Docker is not responding: start it (systemctl start docker) and make sure that you have \
                 access (`docker info` must work)"
                .to_owned(),
        ));
    }
    start_docker()
}

/// Starts Docker through systemd, or directly if there is no systemd (as in a container).
fn start_docker() -> Done {
    if Path::new("/run/systemd/system").exists() {
        run(&mut command("systemctl", ["start", "docker"]))?;
    } else {
        let path = std::env::temp_dir().join("dockerd.log");
        let file = Failure::file(&path);
        let log = File::create(&path).map_err(file)?;
        let errors = log.try_clone().map_err(file)?;
        shell::say(&format!("starting dockerd; its log is {}", path.display()));
        let mut dockerd = command("dockerd", []);
        dockerd
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .process_group(0);
        dockerd.spawn().map_err(Failure::start("dockerd"))?;
    }
    let began = Instant::now();
    while !docker_responds() {
        if began.elapsed() > DOCKER_START_TIMEOUT {
            return Err(Failure::Missing(format!(
                "Docker did not respond within {} s of starting",
                DOCKER_START_TIMEOUT.as_secs()
            )));
        }
        shell::pause(Duration::from_millis(200));
    }
    Ok(())
}

fn docker_responds() -> bool {
    shell::works(&mut command(
        "docker",
        ["version", "--format", "{{.Server.Version}}"],
    ))
}

fn busybox() -> Done {
    if shell::works(&mut command("busybox", ["true"])) {
        return Ok(());
    }
    installed("busybox", "busybox-static")
}

fn mounts() -> Done {
    root("mounting a file system")?;
    installed("mkfs.ext4", "e2fsprogs")?;
    if shell::works(&mut command("losetup", ["--find"])) {
        return Ok(());
    }
    Err(Failure::Missing(
        "this machine has no loop devices (`losetup --find` fails)".to_owned(),
    ))
}

fn hosts() -> Done {
    root("creating network namespaces")?;
    installed("ip", "iproute2")?;
    installed("sysctl", "procps")?;
    installed("nft", "nftables")
}

fn nodes() -> Done {
    [Need::Hosts, Need::Docker, Need::Busybox, Need::Curl]
        .into_iter()
        .try_for_each(provide)?;
    counterparts::docker("newest", "sid")
}

fn postgres() -> Done {
    let mut versions = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten();
    if versions.any(|version| version.path().join("bin/postgres").exists()) {
        return Ok(());
    }
    install("postgres", "postgresql")
}

fn network() -> Done {
    root("setting up nftables rules for Services")?;
    installed("nft", "nftables")
}

/// Installs the Debian `package` if `program` is not found.
pub(crate) fn installed(program: &str, package: &str) -> Done {
    if on_path(program) {
        return Ok(());
    }
    install(program, package)
}

/// Installs the Debian `package` that provides the missing `program`.
pub(crate) fn install(program: &str, package: &str) -> Done {
    if !is_root() || !on_path("apt-get") {
        return Err(Failure::Missing(format!(
            "`{program}` is not installed: on Debian, run `sudo apt-get install {package}`"
        )));
    }
    if !ARE_LISTS_UPDATED.swap(true, Ordering::Relaxed) {
        // One unreachable source fails the update, but the package may come from another.
        if let Err(failure) = apt_get(&["update"]) {
            shell::say(&failure.to_string());
        }
    }
    apt_get(&["install", "--no-install-recommends", package]).map_err(|failure| {
        Failure::Missing(format!("`{program}` could not be installed: {failure}"))
    })
}

fn apt_get(args: &[&str]) -> Done {
    let mut apt = command("apt-get", ["--yes", "--quiet"]);
    apt.args(args).env("DEBIAN_FRONTEND", "noninteractive");
    run(apt.stdout(Stdio::null()))
}

pub(crate) fn on_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    // The sbin directories are not on every user's PATH, but their programs can still be run.
    let more = ["/usr/sbin", "/sbin"].map(PathBuf::from);
    std::env::split_paths(&path)
        .chain(more)
        .any(|dir| dir.join(program).is_file())
}

fn root(what: &str) -> Done {
    if is_root() {
        return Ok(());
    }
    Err(Failure::Missing(format!("{what} requires root")))
}

pub(crate) fn is_root() -> bool {
    shell::read(Command::new("id").arg("-u")).is_ok_and(|uid| uid == "0")
}
