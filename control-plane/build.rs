//! Finds out which commit is built and of when it is, for `/version`. The same commit gives the same binary.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// Holds the commit in archives that git makes; see `.gitattributes`.
const ARCHIVED: &str = "commit.txt";

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed={ARCHIVED}");
    let archived = fs::read_to_string(ARCHIVED).unwrap_or_default();
    println!("cargo:rerun-if-env-changed=CI");
    // A developer's build holds changes that no commit has, and each commit would build it again.
    let is_release = env::var("PROFILE").as_deref() == Ok("release") || env::var_os("CI").is_some();
    let commit = match archived.trim() {
        line if !line.starts_with('$') => Some(line.to_owned()),
        _ if is_release => of_checkout(),
        _ => None,
    };
    let commit = commit.unwrap_or_default();
    let (hash, time) = commit.split_once(' ').unwrap_or_default();
    println!("cargo:rustc-env=SKIFF_COMMIT={hash}");
    println!("cargo:rustc-env=SKIFF_COMMIT_TIME={time}");
}

/// The commit that is checked out, and its time in seconds since 1970; `None` without git, and in somebody else's repository.
fn of_checkout() -> Option<String> {
    if git(&["rev-parse", "--show-prefix"])? != "control-plane/" {
        return None;
    }
    for file in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", file])?;
        // Cargo would build each time again because of a file that is not there.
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
