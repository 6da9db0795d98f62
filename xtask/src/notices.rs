//! `notices`: regenerates the licence notices of what is linked into the binary. The result is committed, so that packing
//! needs neither cargo-about nor the network.

use std::fs;

use crate::shell::{self, Done, TaskError, cargo, read, run};
use crate::{clients, counterparts};

/// The notices, relative to the repository's root.
pub(crate) const FILE: &str = "THIRD-PARTY.txt";

/// Regenerates [`FILE`] with cargo-about, which is built from source the first time.
///
/// # Errors
/// If a tool fails, or a crate's licence is not accepted.
pub(crate) fn generate() -> Done {
    let script = "export CARGO_PROFILE_RELEASE_LTO=false CARGO_PROFILE_RELEASE_OPT_LEVEL=1
        cargo install --quiet --locked --features cli --root . cargo-about@0.9.1";
    clients::install("cargo-about", script)?;
    run(&mut cargo("fetch --locked"))?;
    let program = counterparts::programs("cargo-about").join("cargo-about");
    let args = "generate --frozen --fail --manifest-path cli/Cargo.toml \
                --config xtask/src/notices/about.toml xtask/src/notices/template.hbs";
    let text = read(&mut shell::cargo_tool(&program, args))?;
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    shell::write(FILE, &lines.join("\n"))?;
    verify()
}

/// Checks that [`FILE`] names every crate in the binary.
pub(crate) fn verify() -> Done {
    let tree = "tree --locked --package skiff --edges normal,no-proc-macro --prefix none \
                --target x86_64-unknown-linux-gnu --target aarch64-unknown-linux-gnu";
    let tree = read(&mut cargo(tree))?;
    let path = shell::root().join(FILE);
    let notices = fs::read_to_string(&path).map_err(TaskError::file(&path))?;
    let lacking = lacking(&tree, &notices);
    if lacking.is_empty() {
        return Ok(());
    }
    Err(TaskError::Broken(format!(
        "{FILE} lacks {}: run `cargo xtask notices`",
        lacking.join(", ")
    )))
}

/// The third-party crates in the output of `cargo tree` that have no notice.
fn lacking(tree: &str, notices: &str) -> Vec<String> {
    // Skiff's own crates have their path in brackets, and repeated ones an asterisk.
    let foreign = tree.lines().filter(|line| line.contains(" v") && !line.contains('('));
    let mut crates: Vec<String> = foreign.map(|line| line.replacen(" v", " ", 1)).collect();
    crates.retain(|name| !notices.contains(&format!("\n- {name},")));
    crates.sort();
    crates.dedup();
    crates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_crate_or_version_lacks_its_notice() {
        let tree =
            "skiff v0.2.0 (/src/cli)\nhex v0.4.3\nring v0.17.1\nhex v0.4.3 (*)\n\nurl v2.5.0";
        let notices = "MIT\n- hex 0.4.3, by someone\n- ring 0.17.14,\n- data-url 2.5.0,";
        assert_eq!(lacking(tree, notices), ["ring 0.17.1", "url 2.5.0"]);
    }
}
