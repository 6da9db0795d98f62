//! Installs the real programs that Skiff is tested against into `target/clients/`: Docker, an ACME server, an S3
//! server, a registry and a firewall. Packages are only unpacked, so the machine's own programs and services are not
//! changed.

use std::path::PathBuf;
use std::process::Command;

use crate::clients::{self, CONDA, install};
use crate::shell::{self, Done};
use crate::tools;

/// Shell code that defines the function `unpack SUITE PACKAGE…`.
const UNPACK: &str = include_str!("unpack.sh");

/// The version of nextest that is installed where there is none.
const NEXTEST: &str = "0.9.100";

/// The releases that the full run upgrades from: each one's storage format and commit.
const RELEASES: [(u16, &str); 2] = [(8, "5d3b3d4"), (11, "6ef8b6d0")];

/// Installs dockerd and containerd from a Debian suite into `docker-NAME/bin`. Both use the machine's own runc, because
/// the suite's runc would need a newer libc.
pub(crate) fn docker(name: &str, suite: &str) -> Done {
    let script = format!(
        "{UNPACK} unpack {suite} docker.io containerd
        link containerd containerd-shim-runc-v2 docker-proxy dockerd
        bin/dockerd --version"
    );
    install(&format!("docker-{name}"), &script)
}

/// Installs `pebble/bin/pebble` and its DNS server from sid, because Debian 12's version lacks ACME renewal information
/// (ARI).
pub(crate) fn pebble() -> Done {
    let script = format!(
        "{UNPACK} unpack sid pebble
        link pebble pebble-challtestsrv
        bin/pebble -version"
    );
    install("pebble", &script)
}

/// Installs `prometheus/bin/prometheus` and `promtool` from Debian 13, because Debian 12's build lacks Kubernetes
/// service discovery.
pub(crate) fn prometheus() -> Done {
    let script = format!("{UNPACK} unpack trixie prometheus promtool; link prometheus promtool");
    install("prometheus", &script)
}

/// Installs `docker-compose/bin/docker-compose` from conda-forge, or else Debian's older one.
pub(crate) fn docker_compose() -> Done {
    let script = format!(
        "{CONDA}{UNPACK} conda docker-compose=5.5.1 && exit
        unpack sid docker-compose
        mkdir bin
        find root -type f -name docker-compose -perm -u+x -exec cp {{}} bin/ ';'
        bin/docker-compose version"
    );
    clients::install_from_conda("docker-compose", &script)
}

/// Installs `docker-buildx/docker-buildx` from Debian. Docker Compose refuses conda-forge's, which reports no version.
pub(crate) fn docker_buildx() -> Done {
    let script = format!(
        "{UNPACK} unpack sid docker-buildx
        ln -s \"$(find . -type f -name docker-buildx -perm -u+x -print -quit)\" docker-buildx
        ./docker-buildx version"
    );
    install("docker-buildx", &script)
}

/// Installs `registry/bin/docker-registry`.
pub(crate) fn registry() -> Done {
    let script = format!("{UNPACK} unpack bookworm docker-registry; link docker-registry");
    install("registry", &script)
}

/// Installs `rsyslog/bin/rsyslogd`, with its modules and libraries in `rsyslog/lib`.
pub(crate) fn rsyslog() -> Done {
    let script = format!(
        "{UNPACK} unpack bookworm rsyslog libestr0 libfastjson4 liblognorm5
        link rsyslogd
        ln -s root/usr/lib/*-linux-gnu* lib
        LD_LIBRARY_PATH=lib bin/rsyslogd -v"
    );
    install("rsyslog", &script)
}

/// Unpacks ufw into `ufw/root`.
pub(crate) fn ufw() -> Done {
    tools::installed("python3", "python3")?;
    tools::installed("iptables", "iptables")?;
    install("ufw", &format!("{UNPACK} unpack bookworm ufw"))
}

/// Installs `wireguard-go/bin/wireguard-go` and `wg`.
pub(crate) fn wireguard_go() -> Done {
    let script =
        format!("{UNPACK} unpack bookworm wireguard-go wireguard-tools; link wireguard-go wg");
    install("wireguard-go", &script)
}

/// Builds `machine/root`, the file system of test machines with systemd and sshd.
pub(crate) fn machine() -> Done {
    tools::installed("debootstrap", "debootstrap")?;
    let script = include_str!("../../tests/clients/machine/install.sh");
    install("machine", &format!("{UNPACK}{script}"))
}

/// Installs `minio/bin/minio` from conda-forge. Debian has no S3 server with Object Lock and temporary credentials.
pub(crate) fn minio() -> Done {
    conda_forge("minio", "minio-server")
}

/// Installs `kube-apiserver/bin/kube-apiserver`, Kubernetes' other components and `etcd` from conda-forge.
pub(crate) fn kube_apiserver() -> Done {
    conda_forge("kube-apiserver", "kubernetes-server=1.34.3 etcd")
}

/// Installs `traefik/bin/traefik` and `coredns/bin/coredns` from conda-forge, and the Dask operator from PyPI.
pub(crate) fn controllers() -> Done {
    conda_forge("traefik", "traefik=3.7.1")?;
    conda_forge("coredns", "coredns=1.8.4")?;
    clients::dask_operator()
}

/// Unpacks the CNI plugins into `cni/root/usr/lib/cni`.
pub(crate) fn cni() -> Done {
    install(
        "cni",
        &format!("{UNPACK} unpack bookworm containernetworking-plugins"),
    )
}

/// Installs `opentofu/bin/tofu`, with the Kubernetes provider in `opentofu/env/plugins`.
pub(crate) fn opentofu() -> Done {
    conda_forge("opentofu", "opentofu terraform-provider-kubernetes")
}

/// Builds `go/client` from `tests/clients/go`, with Go from conda-forge and the newest client-go that Debian has. The
/// toolchain and its cache are installed apart from the program, so that a change to the program compiles little.
pub(crate) fn client_go() -> Done {
    let libraries = include_str!("../../tests/clients/go/packages.txt").replace('\n', " ");
    let script = format!("{CONDA}{UNPACK} conda go-nocgo; unpack sid {libraries}");
    clients::install_from_conda("go-toolchain", &script)?;
    let sources = [
        include_str!("../../tests/clients/go/main.go"),
        include_str!("../../tests/clients/go/operate.go"),
        include_str!("../../tests/clients/go/record.go"),
    ];
    // The script contains the sources, so that a change to them repeats it.
    let files = sources.iter().enumerate();
    let files = files.map(|(number, text)| format!("cat >file{number}.go <<'END'\n{text}END\n"));
    let script = format!(
        r#"{}tools=$PWD/../go-toolchain
        export GO111MODULE=off CGO_ENABLED=0 GOPATH="$tools/root/usr/share/gocode" GOCACHE="$tools/cache"
        "$tools/bin/go" build -gcflags='all=-N -l' -ldflags=-w -o client ."#,
        String::from_iter(files)
    );
    install("go", &script)
}

/// Installs nextest into `nextest/bin`, unless cargo already finds it. Without conda-forge, it is built from source.
pub(crate) fn nextest() -> Done {
    if shell::works(&mut shell::cargo("nextest --version")) {
        return Ok(());
    }
    let from_source = format!("cargo install --quiet --locked --root . cargo-nextest@{NEXTEST}");
    let script = format!("{CONDA} conda cargo-nextest={NEXTEST} || {from_source}");
    clients::install_from_conda("nextest", &script)
}

/// The command that runs nextest, after [`nextest`].
pub(crate) fn nextest_command() -> Command {
    let installed = programs("nextest").join("cargo-nextest");
    if installed.exists() {
        return shell::cargo_tool(&installed, "nextest");
    }
    shell::cargo("nextest")
}

/// Installs conda-forge packages, with their programs in `NAME/bin`.
pub(crate) fn conda_forge(name: &str, packages: &str) -> Done {
    clients::install_from_conda(name, &format!("{CONDA} conda {packages}"))
}

/// The directory with the programs of the installation `name`.
pub(crate) fn programs(name: &str) -> PathBuf {
    shell::target_dir().join("clients").join(name).join("bin")
}

/// Builds each release from this repository's history as `release-FORMAT/skiff`.
pub(crate) fn releases() -> Done {
    for (format, commit) in RELEASES {
        let script = format!(
            r#"git -C {:?} archive --prefix source/ {commit} >source.tar
            tar -xf source.tar
            export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
            (cd source && cargo build --quiet --locked --target-dir target)
            mv source/target/debug/skiff .
            rm -r source source.tar"#,
            shell::root()
        );
        install(&format!("release-{format}"), &script)?;
    }
    Ok(())
}
