//! `check` and `fix`: static checks to run before the tests. `check` never modifies files.

use crate::deny::CargoDeny;
use crate::shell::{self, Done, cargo, command, run};
use crate::{build, tools};

/// Shell scripts that are older than the `shellcheck` rule. Do not add to this list.
const UNCHECKED_SCRIPTS: [&str; 9] = [
    "tests/clients/functions.sh",
    "tests/clients/guest/boot.sh",
    "tests/clients/guest/install.sh",
    "tests/clients/guest/systemd.sh",
    "tests/clients/images.sh",
    "tests/clients/late_reader.sh",
    "tests/formats/make.sh",
    "xtask/src/demo/spark/entrypoint.sh",
    "xtask/src/demo/spark/image.sh",
];

/// Checks formatting, lints, dependency rules and the `tidy` rules.
///
/// # Errors
/// The failure of the first tool that fails.
pub(crate) fn check() -> Done {
    tools::provide(tools::Need::Compiler)?;
    run(&mut cargo("fmt --all --check"))?;
    shellcheck()?;
    javascript()?;
    dependencies()?;
    run(&mut cargo(
        "clippy --quiet --workspace --all-targets -- --deny warnings",
    ))?;
    run(cargo("test --quiet --test tidy").args(build::PACKAGES))
}

/// Checks the dependencies' licences, sources and bans. Only CI fails if cargo-deny cannot be installed.
fn dependencies() -> Done {
    // The warnings about duplicate versions take thousands of lines.
    const CHECK: &str = "--log-level error check bans licenses sources";
    match CargoDeny::provide() {
        Ok(deny) => run(&mut deny.command(CHECK)),
        Err(failure) if shell::on_ci() => Err(failure),
        Err(failure) => {
            shell::say(&format!(
                "WARNING: the dependencies are not checked, because cargo-deny cannot be installed: {failure}"
            ));
            Ok(())
        }
    }
}

fn shellcheck() -> Done {
    tools::installed("shellcheck", "shellcheck")?;
    let folders = ["tests", "xtask", "manifests", "-name", "*.sh"];
    let found = shell::read(&mut command("find", folders))?;
    let scripts = found
        .lines()
        .filter(|name| !UNCHECKED_SCRIPTS.contains(name));
    run(command("shellcheck", ["--shell=sh"]).args(scripts))
}

/// Applies the automatic fixes of clippy and rustfmt.
///
/// # Errors
/// The failure of the first tool that fails.
pub(crate) fn fix() -> Done {
    run(&mut cargo(
        "clippy --quiet --fix --allow-dirty --allow-staged --workspace --all-targets",
    ))?;
    run(&mut cargo("fmt --all"))?;
    run(&mut command("git", ["diff", "--stat"]))
}

/// Checks the types and lints of the web UI's scripts.
fn javascript() -> Done {
    tools::installed("tsc", "node-typescript")?;
    tools::installed("eslint", "eslint")?;
    run(&mut command("tsc", ["--project", "cli/ui"]))?;
    let mut eslint = command("eslint", ["--format", "unix", "cli/ui/assets"]);
    // Only Debian's own build of Node.js searches the directories of Debian's modules.
    run(eslint.env("NODE_PATH", "/usr/share/nodejs:/usr/lib/nodejs"))
}
