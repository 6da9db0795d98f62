//! Embeds the commit hash and commit time for `/version`. Builds of the same commit are reproducible.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// File in which `git archive` substitutes the commit; see `.gitattributes`.
const ARCHIVED: &str = "commit.txt";

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed={ARCHIVED}");
    let archived = fs::read_to_string(ARCHIVED).unwrap_or_default();
    println!("cargo:rerun-if-env-changed=CI");
    // Development builds get no commit: they contain uncommitted changes, and every commit would trigger a rebuild.
    let is_release = env::var("PROFILE").as_deref() == Ok("release") || env::var_os("CI").is_some();
    let commit = match archived.trim() {
        line if !line.starts_with('$') => Some(line.to_owned()),
        _ if is_release => head_commit(),
        _ => None,
    };
    let commit = commit.unwrap_or_default();
    let (hash, time) = commit.split_once(' ').unwrap_or_default();
    println!("cargo:rustc-env=SKIFF_COMMIT={hash}");
    println!("cargo:rustc-env=SKIFF_COMMIT_TIME={time}");
}

/// The hash and Unix time of `HEAD`. `None` if git is missing or the source is vendored in another repository.
fn head_commit() -> Option<String> {
    if git(&["rev-parse", "--show-prefix"])? != "control-plane/" {
        return None;
    }
    for file in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", file])?;
        // Watching a missing file would make Cargo rebuild every time.
        if Path::new(&path).exists() {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    git(&["log", "-1", "--no-show-signature", "--format=%H %ct"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
