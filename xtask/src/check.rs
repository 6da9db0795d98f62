//! `check` and `fix`: static checks to run before the tests. `check` never modifies files.

use crate::deny::CargoDeny;
use crate::shell::{self, Done, TaskError, cargo, command, run};
use crate::{build, counterparts, notices, plan, tools};

/// Shell scripts that are older than the `shellcheck` rule. Do not add to this list.
const UNCHECKED_SCRIPTS: [&str; 8] = [
    "tests/clients/functions.sh",
    "tests/clients/guest/boot.sh",
    "tests/clients/guest/install.sh",
    "tests/clients/images.sh",
    "tests/clients/late_reader.sh",
    "tests/formats/make.sh",
    "xtask/src/demo/spark/entrypoint.sh",
    "xtask/src/demo/spark/image.sh",
];

/// The directories whose Python is linted. The other scripts are older than that rule.
const PYTHON: [&str; 4] =
    [EXAMPLE, "tests/clients/applications", "tests/clients/ledger", "tests/clients/soak"];
/// The Python whose types are checked too.
const EXAMPLE: &str = "manifests/django";

/// Checks formatting, lints, dependency rules and the `tidy` rules.
///
/// # Errors
/// The failure of the first tool that fails.
pub(crate) fn check() -> Done {
    plan::announced(install)?;
    run(&mut cargo("fmt --all --check"))?;
    shellcheck()?;
    javascript()?;
    python()?;
    workflows()?;
    dependencies()?;
    notices::verify()?;
    run(&mut cargo("clippy --quiet --workspace --all-targets -- --deny warnings"))?;
    run(cargo("test --quiet --test tidy").args(build::PACKAGES))
}

fn install() -> Done {
    tools::provide(tools::Need::Compiler)?;
    tools::installed("shellcheck", "shellcheck")?;
    tools::installed("tsc", "node-typescript")?;
    tools::installed("eslint", "eslint")?;
    if plan::is_dry_run() {
        // Their checks install them, and may do without.
        CargoDeny::provide()?;
        actionlint()?;
        python_tools()?;
    }
    Ok(())
}

/// Checks the dependencies' licences, sources and bans.
fn dependencies() -> Done {
    // The warnings about duplicate versions take thousands of lines.
    const CHECK: &str = "--log-level error check bans licenses sources";
    match CargoDeny::provide() {
        Ok(deny) => run(&mut deny.command(CHECK)),
        Err(failure) => unchecked("dependencies", failure),
    }
}

/// Checks the workflows for GitHub.
fn workflows() -> Done {
    if let Err(failure) = actionlint() {
        return unchecked("workflows", failure);
    }
    let files = shell::read(&mut command("find", [".github/workflows", "-type", "f"]))?;
    let program = counterparts::programs("actionlint").join("actionlint");
    run(command(&program.to_string_lossy(), []).args(files.lines()))
}

fn actionlint() -> Done {
    counterparts::conda_forge("actionlint", "actionlint=1.7.12")
}

/// Lints the Python, and checks the example's types. Its libraries are not installed, so they count as untyped.
fn python() -> Done {
    if let Err(failure) = python_tools() {
        return unchecked("Python programs", failure);
    }
    let tool = |name: &str| {
        let program = counterparts::programs("python-checks").join(name);
        command(&program.to_string_lossy(), [])
    };
    run(tool("ruff").args(["check", "--quiet", "--no-cache"]).args(PYTHON))?;
    let rules = ["--disallow-untyped-defs", "--ignore-missing-imports"];
    run(tool("mypy").args(rules).args(["--cache-dir=/dev/null", EXAMPLE]))
}

fn python_tools() -> Done {
    counterparts::conda_forge("python-checks", "ruff=0.16 mypy=2.3")
}

/// Only CI fails if a tool from conda-forge cannot be installed.
fn unchecked(what: &str, failure: TaskError) -> Done {
    if shell::on_ci() {
        return Err(failure);
    }
    shell::say(&format!("WARNING: the {what} are not checked: {failure}"));
    Ok(())
}

fn shellcheck() -> Done {
    for dialect in ["sh", "bash"] {
        let pattern = format!("*.{dialect}");
        let search = ["tests", "xtask", "manifests", "-name", &pattern];
        let found = shell::read(&mut command("find", search))?;
        let scripts = found.lines().filter(|name| !UNCHECKED_SCRIPTS.contains(name));
        run(command("shellcheck", ["--shell", dialect]).args(scripts))?;
    }
    Ok(())
}

/// Applies the automatic fixes of clippy and rustfmt.
///
/// # Errors
/// The failure of the first tool that fails.
pub(crate) fn fix() -> Done {
    run(&mut cargo("clippy --quiet --fix --allow-dirty --allow-staged --workspace --all-targets"))?;
    run(&mut cargo("fmt --all"))?;
    run(&mut command("git", ["diff", "--stat"]))
}

/// Checks the types and lints of the web UI's scripts.
fn javascript() -> Done {
    run(&mut command("tsc", ["--project", "cli/ui"]))?;
    let mut eslint = command("eslint", ["--format", "unix", "cli/ui/assets"]);
    // Only Debian's own build of Node.js searches the directories of Debian's modules.
    run(eslint.env("NODE_PATH", "/usr/share/nodejs:/usr/lib/nodejs"))
}
