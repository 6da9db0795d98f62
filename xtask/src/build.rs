//! Builds Skiff. The demo and the tests share one build of the `dev` profile, so neither compiles anything twice.

use std::path::PathBuf;
use std::process::Command;

use crate::shell::{self, Done, cargo, run};
use crate::tools::{self, Need};

/// The packages of that build. Cargo unifies the features of their dependencies, so every command selects the same ones.
pub(crate) const PACKAGES: [&str; 3] = ["--workspace", "--exclude", "skiff-bench"];

/// The binary that the demo and the tests run.
pub(crate) fn binary() -> PathBuf {
    shell::target_dir().join("debug/skiff")
}

/// Builds [`binary`].
pub(crate) fn skiff() -> Done {
    tools::provide(Need::Compiler)?;
    // Cargo enables the features that tests need only if it builds a test, and `tidy` is the smallest.
    run(cargo("build --locked --bin skiff --test tidy").args(PACKAGES))
}

/// The command that builds all tests, and with them [`binary`].
pub(crate) fn tests() -> Command {
    let mut command = cargo("build --locked --tests");
    command.args(PACKAGES);
    command
}

/// What a user without root or Docker can do.
pub(crate) fn without_docker() -> String {
    let skiff = binary();
    let skiff = skiff
        .strip_prefix(shell::root())
        .unwrap_or(&skiff)
        .display();
    format!(
        "Without root or Docker, you can still try a server and the simulator:
  cargo xtask build
  {skiff} server --data-dir /tmp/skiff --listen 127.0.0.1:6443 &
  export KUBECONFIG=/tmp/skiff/admin.kubeconfig
  kubectl apply -f manifests/shop    # or {skiff} apply; pods stay Pending without a node
  {skiff} sim --seed 1 --nodes 5 --seconds 60    # a whole cluster with crashes and partitions"
    )
}
