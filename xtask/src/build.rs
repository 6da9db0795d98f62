//! Builds Skiff. The demo and the tests share one build of the `dev` profile, so neither compiles anything twice.

use std::path::PathBuf;
use std::process::Command;

use crate::shell::{self, Done, TaskError, cargo, read, run};
use crate::tools::{self, Need};

/// The packages of that build. Cargo unifies the features of their dependencies, so every command selects the same ones.
pub(crate) const PACKAGES: [&str; 3] = ["--workspace", "--exclude", "skiff-bench"];

/// A package without code that depends on everything, so that a smaller selection with it has the same features.
const FEATURES: &str = "skiff-features";
/// The package of the end-to-end suites.
pub(crate) const SUITES_PACKAGE: &str = "skiff-tests";

/// Which test binaries are built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    /// The end-to-end suites, and the binary that they run.
    Suites,
    /// All but the end-to-end suites.
    Units,
    /// The tests of these packages.
    Packages(Vec<String>),
}

impl Scope {
    /// The arguments with which cargo and nextest select these tests.
    pub(crate) fn targets(&self) -> Vec<&str> {
        match self {
            Self::All => [&PACKAGES[..], &["--tests"]].concat(),
            Self::Suites => [&PACKAGES[..], &["--test", "suites"]].concat(),
            Self::Units => [&PACKAGES[..], &["--exclude", SUITES_PACKAGE, "--tests"]].concat(),
            Self::Packages(names) => {
                let names = names.iter().map(String::as_str).chain([FEATURES]);
                names.flat_map(|name| ["--package", name]).chain(["--tests"]).collect()
            }
        }
    }

    /// The command that builds these tests, and [`binary`] if they run it.
    pub(crate) fn command(&self) -> Command {
        let mut command = cargo("build --locked");
        command.args(self.targets());
        if *self == Self::Suites {
            command.args(["--bin", "skiff"]);
        }
        command
    }
}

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

/// The host's target triple, whose standard library is always installed.
pub(crate) fn host_triple() -> Done<String> {
    let about = read(Command::new("rustc").arg("-vV"))?;
    about
        .lines()
        .find_map(|line| line.strip_prefix("host: "))
        .map(str::to_owned)
        .ok_or_else(|| TaskError::Missing("`rustc -vV` did not print a host triple".to_owned()))
}

/// What a user without root or Docker can do.
pub(crate) fn without_docker() -> String {
    let skiff = binary();
    let skiff = skiff.strip_prefix(shell::root()).unwrap_or(&skiff).display();
    format!(
        "Without root or Docker, you can still run the unit tests, a server and the simulator:
  cargo xtask test --unit
  cargo xtask build
  {skiff} server --data-dir /tmp/skiff --listen 127.0.0.1:6443 &
  export KUBECONFIG=/tmp/skiff/admin.kubeconfig
  kubectl apply -f manifests/shop    # or {skiff} apply; pods stay Pending without a node
  {skiff} sim --seed 1 --nodes 5 --seconds 60    # a whole cluster with crashes and partitions"
    )
}
