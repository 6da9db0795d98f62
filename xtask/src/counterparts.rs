//! Installs the real programs that Skiff is tested against into `target/clients/`: Docker, an ACME server, an S3
//! server, a registry and a firewall. Packages are only unpacked, so the machine's own programs and services are not
//! changed.

use crate::clients::install;
use crate::shell::{self, Done, Failure};
use crate::tools;

/// Shell code that defines the function `unpack SUITE PACKAGE…`.
const UNPACK: &str = include_str!("unpack.sh");

/// The commit of the last release.
const PREVIOUS: &str = "5d3b3d4";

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

/// Installs `docker-compose/bin/docker-compose` from conda-forge.
pub(crate) fn docker_compose() -> Done {
    conda_forge("docker-compose", "docker-compose=5.5.1")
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

/// Installs conda-forge packages, with their programs in `NAME/bin`.
fn conda_forge(name: &str, packages: &str) -> Done {
    if !tools::on_path("micromamba") {
        let why =
            format!("{name} comes from conda-forge: install `micromamba` and put it on the PATH");
        return Err(Failure::Missing(why));
    }
    let script = format!(
        r#"micromamba create -qy -p "$PWD/env" -c conda-forge {packages}
        ln -s env/bin"#
    );
    install(name, &script)
}

/// Builds the last release from this repository's history as `previous/skiff`.
pub(crate) fn previous_skiff() -> Done {
    let script = format!(
        r#"git -C {:?} archive --prefix source/ {PREVIOUS} >source.tar
        tar -xf source.tar
        (cd source && CARGO_PROFILE_DEV_DEBUG=false cargo build --quiet --locked --target-dir target)
        mv source/target/debug/skiff .
        rm -r source source.tar"#,
        shell::root()
    );
    install("previous", &script)
}
