//! Runs tables of commands with third-party clients.
//!
//! A table row is `SHELL COMMAND => EXPECTED OUTPUT`, where the expected output is optional. A row that starts with `>`
//! is a setup step or check: it is retried until it succeeds, and is not reported.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::{Cluster, PODS_MAX};
use crate::given::BUSYBOX;
use crate::skiff::{CommandOutput, root, run, target_dir};
use crate::wait;

/// The timeout for a client command, so that the test can name a hanging command and clean up.
const COMMAND_TIMEOUT: &str = "150s";

/// The path of a client file that `cargo xtask test` has installed.
///
/// # Panics
/// If the file is missing.
#[must_use]
pub fn installed(name: &str) -> PathBuf {
    let path = target_dir().join("clients").join(name);
    assert!(path.exists(), "{name} is not installed: run `cargo xtask test`");
    path
}

/// The path of a script, table or manifest in `tests/clients/`.
#[must_use]
pub fn fixture(name: impl AsRef<Path>) -> PathBuf {
    root().join("tests/clients").join(name)
}

/// Runs a command as the admin, in a copy of `tests/clients/`, with `client` first on the `PATH`.
///
/// # Panics
/// If the command times out.
pub fn shell(cluster: &Cluster, client: &str, line: &str) -> CommandOutput {
    let home = cluster.temp_dir().join("home");
    if !home.exists() {
        run(Command::new("cp").arg("-r").args([&fixture(""), &home])).ok();
    }
    let ours = [client, "kubectl-1.37", "python"]
        .map(|name| format!("{}/bin:", installed(name).display()));
    let output = run(Command::new("timeout")
        .args([COMMAND_TIMEOUT, "bash", "-o", "pipefail", "-c", line])
        .env("PATH", ours.concat() + &std::env::var("PATH").unwrap_or_default())
        .env("KUBECONFIG", cluster.kubeconfig())
        .env("IMAGE", BUSYBOX)
        .env("SKIFF_BIN", crate::skiff::binary())
        .env("BASH_ENV", fixture("functions.sh"))
        .env("HOME", &home)
        .current_dir(&home));
    assert!(output.code != 124, "timed out: {output:?}");
    output
}

/// Runs a table, and returns its steps as [`crate::compatibility`] takes them.
///
/// # Panics
/// If a row with `>` never succeeds.
#[must_use]
pub fn run_table(cluster: &Cluster, client: &str, table: &str) -> Vec<String> {
    let table = fs::read_to_string(fixture(table)).expect("read the table");
    let mut rows = Vec::new();
    for row in table.lines().filter(|row| !row.is_empty() && !row.starts_with('#')) {
        let (line, words) = row.split_once(" => ").unwrap_or((row, ""));
        let attempt = |line| verdict(&shell(cluster, client, line), words);
        if let Some(line) = line.strip_prefix("> ") {
            wait::until(row, PODS_MAX, || attempt(line));
        } else {
            let result = attempt(line).err().unwrap_or_else(|| "works".to_owned());
            println!("{line}: {result}");
            rows.push(format!("`{}` | {result}", line.replace('|', "\\|")));
        }
    }
    rows
}

fn verdict(output: &CommandOutput, words: &str) -> Result<(), String> {
    let all = format!("{}\n{}", output.out, output.err);
    let squeezed = all.split_whitespace().collect::<Vec<_>>().join(" ");
    if output.code == 0 && squeezed.contains(words) {
        return Ok(());
    }
    let how = if output.code == 0 { "differs" } else { "refused" };
    Err(format!("{how}: {}", all.trim().lines().last().unwrap_or_default()))
}
