//! Chooses the binary for a new machine, and checks that it has that machine's architecture. Changes nothing.

use std::path::Path;

use skiff_commands::admin::upgrade::package::{Binary, package_names};
use skiff_commands::output::error::CliError;
use skiff_upgrade::build;

use super::ask;
use crate::args::AddNodeArgs;

/// The binary in `--package`, or else the running one.
pub(super) async fn choose(args: &AddNodeArgs) -> Result<Binary, CliError> {
    let package = args.package.as_deref();
    let binary = Binary::open(package.unwrap_or(Path::new(build::OWN_BINARY)))?;
    let machine = ask(args, "uname -m").await?;
    check(&args.destination, &machine, package, &binary.architecture)?;
    Ok(binary)
}

/// Fails unless a binary for `offered` runs on a machine whose `uname -m` prints `machine`.
fn check(
    destination: &str,
    machine: &str,
    package: Option<&Path>,
    offered: &str,
) -> Result<(), CliError> {
    let needed = match machine.trim() {
        "" => {
            return Err(CliError::Usage(format!(
                "{destination} did not run `uname -m`; check that its user has a shell"
            )));
        }
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    if needed == offered {
        return Ok(());
    }
    let file = package.map_or("this binary".into(), Path::to_string_lossy);
    let remedy = match needed {
        "amd64" | "arm64" => package_names(build::VERSION, needed),
        _ => "a binary that was built for it".to_owned(),
    };
    Err(CliError::Usage(format!(
        "{destination} is {needed}, but {file} is for {offered}; nothing was changed. Pass --package with {remedy}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_of_another_architecture_is_told_its_package() {
        let arm = format!("--package with skiff_{}_arm64.deb or", build::VERSION);
        #[rustfmt::skip]
        let cases = [
            ("the same", "x86_64", None, "amd64", "Ok"),
            ("its package", "aarch64", Some("a.deb"), "arm64", "Ok"),
            ("no package", "aarch64", None, "amd64", &arm),
            ("the wrong package", "x86_64", Some("a.deb"), "arm64", "host is amd64, but a.deb is for arm64"),
            ("not packaged", "armv7l", None, "arm64", "a binary that was built for it"),
            ("no shell", "", None, "amd64", "did not run"),
        ];
        for (name, machine, package, offered, expected) in cases {
            let outcome = check("host", machine, package.map(Path::new), offered)
                .map_err(|why| why.to_string());
            let outcome = format!("{outcome:?}");
            assert!(outcome.contains(expected), "{name}: {outcome}");
        }
    }
}
