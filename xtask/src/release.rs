//! `release-check`: the steps of the full run that check what is released, and other ways to build it. Packages are
//! only unpacked into a temporary directory, and never installed on this machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::architecture::Architecture;
use crate::demo::{self, Installation, Tour};
use crate::deny::CargoDeny;
use crate::phases::timed;
use crate::shell::{self, Done, TaskError, cargo, command, read, run};
use crate::toolchain::Toolchain;
use crate::tools::{self, Need};
use crate::{build, clients, counterparts, dist, sudo};

/// The target for which the command line alone is compiled.
const MACOS: &str = "aarch64-apple-darwin";

/// A step's name, and its function, which gets the temporary directory.
type ReleaseCheck = (&'static str, fn(&Path) -> Done<Outcome>);

/// The steps, the quickest first.
pub(crate) const STEPS: [ReleaseCheck; 10] = [
    ("advisories", |_| advisories()),
    ("doctests", |_| doctests()),
    ("interfaces", |_| interfaces()),
    ("macos", |_| macos()),
    ("minimum-rust", |_| minimum_rust()),
    ("deb", deb),
    ("tarball", tarball),
    ("demo", shipped_demo),
    ("arm64", arm64),
    ("cargo-install", cargo_install),
];

/// The steps that run no demo.
const WITHOUT_ROOT: [&str; 5] = ["advisories", "doctests", "interfaces", "macos", "minimum-rust"];

/// The result of a step that did not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    /// The step could not check anything, for this reason.
    Unchecked(&'static str),
}

/// Runs the named steps, or all of them, even after a failure.
///
/// # Errors
/// If a name is unknown, or a step fails.
pub(crate) fn check(names: &[String]) -> Done<Outcome> {
    let steps = select(names)?;
    if steps.iter().any(|(name, _)| !WITHOUT_ROOT.contains(name)) {
        sudo::ask_early();
    }
    tools::provide(Need::Compiler)?;
    let scratch = std::env::temp_dir().join(format!("skiff-release-{}", std::process::id()));
    fs::create_dir(&scratch).map_err(TaskError::file(&scratch))?;
    let run_step = |(name, step): ReleaseCheck| (name, timed(name, || step(&scratch)));
    let outcomes: Vec<_> = steps.into_iter().map(run_step).collect();
    let removed = fs::remove_dir_all(&scratch).map_err(TaskError::file(&scratch));
    let mut failed = Vec::new();
    let mut overall = Outcome::Passed;
    for (name, outcome) in outcomes {
        let verdict = match outcome {
            Ok(Outcome::Passed) => "passed".to_owned(),
            Ok(Outcome::Unchecked(why)) => {
                overall = Outcome::Unchecked(why);
                format!("WARNING: NOT CHECKED: {why}")
            }
            Err(failure) => {
                failed.push(name);
                format!("FAILED: {failure}")
            }
        };
        shell::say(&format!("release check {name}: {verdict}"));
    }
    if failed.is_empty() {
        return removed.map(|()| overall);
    }
    Err(TaskError::Broken(format!(
        "to repeat what failed: cargo xtask release-check {}",
        failed.join(" ")
    )))
}

fn select(names: &[String]) -> Done<Vec<ReleaseCheck>> {
    if names.is_empty() {
        return Ok(STEPS.to_vec());
    }
    let find = |name: &String| {
        let found = STEPS.into_iter().find(|(known, _)| known == name);
        found.ok_or_else(|| {
            let known = STEPS.map(|(known, _)| known).join(", ");
            TaskError::Usage(format!("unknown step `{name}`; the steps are {known}"))
        })
    };
    names.iter().map(find).collect()
}

/// No dependency has a security advisory that `deny.toml` does not excuse.
fn advisories() -> Done<Outcome> {
    let deny = CargoDeny::provide()?;
    if let Err(failure) = read(&mut deny.command("fetch db")) {
        shell::say(&failure.to_string());
        return Ok(Outcome::Unchecked("the advisory database cannot be fetched"));
    }
    run(&mut deny.command("check advisories"))?;
    Ok(Outcome::Passed)
}

/// The examples in doc comments pass. nextest does not run them.
fn doctests() -> Done<Outcome> {
    run(cargo("test --locked --quiet --doc").args(build::PACKAGES))?;
    Ok(Outcome::Passed)
}

/// Programs that compile against the last release's `skiff-api` and `skiff-client` still do.
fn interfaces() -> Done<Outcome> {
    let script = "cargo install --quiet --locked --debug --root . cargo-semver-checks@0.51.0";
    clients::install("cargo-semver-checks", script)?;
    let program = counterparts::programs("cargo-semver-checks").join("cargo-semver-checks");
    // A version 0.x may break anything, so demand what a minor release of 1.x would.
    let released = counterparts::PREVIOUS_RELEASE;
    let args = format!(
        "semver-checks --package skiff-api --package skiff-client --release-type minor --baseline-rev {released}"
    );
    run(&mut shell::cargo_tool(&program, &args))?;
    Ok(Outcome::Passed)
}

/// The command line alone compiles for macOS. Zig compiles the dependencies' C code, without Apple's SDK.
fn macos() -> Done<Outcome> {
    let toolchain = Toolchain::with_target(MACOS)?;
    clients::zig()?;
    let programs = counterparts::programs("zig");
    let args = format!("check --locked --package skiff --no-default-features --target {MACOS}");
    let mut check = toolchain.cargo_tool(&programs.join("cargo-zigbuild"), &args);
    check.env("CARGO_ZIGBUILD_PYTHON_PATH", programs.join("python3"));
    run(check.env("CARGO_INCREMENTAL", "0"))?;
    Ok(Outcome::Passed)
}

/// Everything compiles with the `rust-version` of `Cargo.toml`.
fn minimum_rust() -> Done<Outcome> {
    let toolchain = Toolchain::of_version(env!("CARGO_PKG_RUST_VERSION"))?;
    let mut check = toolchain.cargo("check --locked --workspace --all-targets");
    run(check.env("CARGO_INCREMENTAL", "0"))?;
    Ok(Outcome::Passed)
}

/// The Debian package's binary runs the package's shop.
fn deb(scratch: &Path) -> Done<Outcome> {
    let native = Architecture::native()?;
    let package = packages(scratch, native)?.join(dist::deb(native));
    let root = scratch.join("deb");
    read(command("dpkg-deb", ["--extract"]).args([&package, &root]))?;
    demo::passes(Tour::Shop, installed_in(&root.join("usr"))?)?;
    Ok(Outcome::Passed)
}

/// The tarball's binary runs the tarball's shop.
fn tarball(scratch: &Path) -> Done<Outcome> {
    demo::passes(Tour::Shop, unpack(scratch, Architecture::native()?)?)?;
    Ok(Outcome::Passed)
}

/// The demo passes on the tarball's binary.
fn shipped_demo(scratch: &Path) -> Done<Outcome> {
    demo::passes(Tour::Whole, unpack(scratch, Architecture::native()?)?)?;
    Ok(Outcome::Passed)
}

/// The arm64 tarball's binary works as a server and as the command line.
fn arm64(scratch: &Path) -> Done<Outcome> {
    demo::passes(Tour::Server, unpack(scratch, Architecture::Arm64)?)?;
    Ok(Outcome::Passed)
}

/// The binary that `cargo install --git` builds from the last commit runs the shop.
fn cargo_install(scratch: &Path) -> Done<Outcome> {
    let root = scratch.join("cargo-install");
    let mut install = cargo("install --locked skiff --git");
    install.arg(format!("file://{}", shell::root().display()));
    install.arg("--root").arg(&root);
    // A later run reuses the compiled dependencies.
    let build = shell::target_dir().join("install");
    clean_own_crates(&build)?;
    run(install.arg("--target-dir").arg(build).current_dir(scratch))?;
    read(command("cp", ["-r", "manifests"]).arg(&root))?;
    demo::passes(Tour::Shop, Installation::new(&root.join("bin/skiff"), root)?)?;
    Ok(Outcome::Passed)
}

/// Removes this workspace's crates from `build`. `cargo install --git` would reuse those of another commit.
fn clean_own_crates(build: &Path) -> Done {
    if !build.exists() {
        return Ok(());
    }
    let members = read(&mut cargo("tree --locked --workspace --depth 0"))?;
    let mut clean = cargo("clean --locked --release --target-dir");
    clean.arg(build);
    for (name, _) in members.lines().filter_map(|line| line.split_once(' ')) {
        clean.args(["--package", name]);
    }
    run(&mut clean)
}

/// Packs the binary for `architecture`, unless an earlier step has, and returns the directory with the packages.
fn packages(scratch: &Path, architecture: Architecture) -> Done<PathBuf> {
    let directory = scratch.join("packages");
    if !directory.join(dist::deb(architecture)).exists() {
        dist::package(&binary(architecture)?, &directory)?;
    }
    let mut verify = Command::new("sha256sum");
    read(verify.args(["--check", "SHA256SUMS"]).current_dir(&directory))?;
    Ok(directory)
}

/// The binary that the environment names, or else the one that is shipped.
fn binary(architecture: Architecture) -> Done<PathBuf> {
    let variable = if architecture.is_native() { "SKIFF_BIN" } else { "SKIFF_ARM64_BIN" };
    let Some(given) = std::env::var_os(variable).map(PathBuf::from) else {
        return dist::build(architecture);
    };
    if Architecture::of(&given)? != architecture {
        let name = architecture.name();
        return Err(TaskError::Usage(format!("${variable} is not for {name}")));
    }
    shell::say(&format!("${variable} replaces the shipped binary"));
    Ok(given)
}

/// Unpacks the tarball as the manual does.
fn unpack(scratch: &Path, architecture: Architecture) -> Done<Installation> {
    let tarball = packages(scratch, architecture)?.join(dist::tarball(architecture));
    let prefix = scratch.join(architecture.name());
    fs::create_dir_all(&prefix).map_err(TaskError::file(&prefix))?;
    let mut tar = command("tar", ["--strip-components=1", "-xf"]);
    read(tar.arg(tarball).arg("-C").arg(&prefix))?;
    installed_in(&prefix)
}

fn installed_in(prefix: &Path) -> Done<Installation> {
    Installation::new(&prefix.join("bin/skiff"), prefix.join(dist::DOCUMENTATION))
}
