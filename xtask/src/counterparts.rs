//! Installs the real programs that Skiff is tested against in `target/clients/`: Docker, an ACME server, an S3 server,
//! a registry and a firewall. Packages are only unpacked, so the machine's own programs and services stay as they are.

use crate::clients::install;
use crate::shell::{self, Done, Failure};
use crate::tools;

/// Defines `unpack SUITE PACKAGE…`.
const UNPACK: &str = include_str!("unpack.sh");

/// The commit of the last release.
const PREVIOUS: &str = "5d3b3d4";

/// dockerd and containerd of a Debian suite, in `docker-NAME/bin`. They use the machine's runc, since a newer one
/// needs a newer libc.
pub(crate) fn docker(name: &str, suite: &str) -> Done {
    let script = format!(
        "{UNPACK} unpack {suite} docker.io containerd
        link containerd containerd-shim-runc-v2 docker-proxy dockerd
        bin/dockerd --version"
    );
    install(&format!("docker-{name}"), &script)
}

/// `pebble/bin/pebble` and its DNS server. Debian 12's version has no renewal information (ARI).
pub(crate) fn pebble() -> Done {
    let script = format!(
        "{UNPACK} unpack sid pebble
        link pebble pebble-challtestsrv
        bin/pebble -version"
    );
    install("pebble", &script)
}

/// `registry/bin/docker-registry`.
pub(crate) fn registry() -> Done {
    let script = format!("{UNPACK} unpack bookworm docker-registry; link docker-registry");
    install("registry", &script)
}

/// ufw's files, in `ufw/root`.
pub(crate) fn ufw() -> Done {
    tools::installed("python3", "python3")?;
    tools::installed("iptables", "iptables")?;
    install("ufw", &format!("{UNPACK} unpack bookworm ufw"))
}

/// `minio/bin/minio`. Debian has no S3 server with Object Lock and temporary credentials.
pub(crate) fn minio() -> Done {
    if !tools::on_path("micromamba") {
        let why = "MinIO comes from conda-forge: install `micromamba` and put it on the PATH";
        return Err(Failure::Missing(why.to_owned()));
    }
    let script = r#"micromamba create -qy -p "$PWD/env" -c conda-forge minio-server
        ln -s env/bin"#;
    install("minio", script)
}

/// `previous/skiff`: the last release, built from this repository's history.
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
