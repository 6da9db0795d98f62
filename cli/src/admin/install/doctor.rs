//! `skiff doctor`: runs the checks of `skiff install`, and lists what the machine exposes. Never changes the machine.

use std::fs;
use std::path::{Path, PathBuf};

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_commands::output::table::Table;
use skiff_upgrade::build;
use skiff_util::layout::Role;

use super::checks::Outcome::{Failed, Passed, Unknown, Warning};
use super::checks::{Check, services, system};
use super::exposure;
use super::plan::{self, Machine, Request, Service};
use crate::args::{DoctorArgs, DoctorRole};

/// Runs `skiff doctor`.
pub(crate) async fn doctor(args: &DoctorArgs) -> Result<(), CliError> {
    let mut checks = system();
    checks.extend(binaries());
    let mut exposed = String::new();
    match planned(args.role).await {
        Ok((planned, machine)) => {
            checks.extend(services(&planned, &machine).await?);
            checks.extend(super::live_restore::check(&planned).await);
            exposed = exposure::report(&machine).await;
        }
        Err(error) => {
            let line = error.line();
            checks.push(Failed.of("settings", line.trim_start_matches("error: ")));
        }
    }
    let mut table = Table::new(&["CHECK", "RESULT", "DETAIL"]);
    for check in &checks {
        let result = match check.outcome {
            Passed => "ok",
            Unknown => "not known",
            Warning => "warning",
            Failed => "FAILED",
        };
        let row = [check.name, result, &check.detail];
        table.row(row.map(str::to_owned).into());
    }
    print::text(&table.text(true))?;
    print::text(&exposed)?;
    if checks.iter().any(|check| check.outcome == Failed) {
        Err(CliError::Reported)
    } else {
        Ok(())
    }
}

/// Warns of binaries that the user may take for the one that runs.
fn binaries() -> Vec<Check> {
    let mut checks = Vec::new();
    if Role::ALL.into_iter().any(build::is_package_unused) {
        let why = "the services do not run the binary of the package that was installed after them; run `skiff upgrade /usr/bin/skiff` on a server that has it";
        checks.push(Warning.of("binary", why));
    }
    let installed = Role::ALL.map(Role::link).into_iter().find(|link| link.exists());
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut commands = std::env::split_paths(&path).map(|directory| directory.join("skiff"));
    if let Some(command) = commands.find(|command| command.is_file()) {
        checks.extend(shadowed(&command, installed));
    }
    checks
}

/// Warns if the first `skiff` in `PATH` is neither the services' binary nor, without services, this one.
fn shadowed(command: &Path, installed: Option<PathBuf>) -> Option<Check> {
    let shown = command.display();
    let why = match installed {
        Some(_) => format!(
            "`skiff` in PATH is {shown}, which the services do not run; if it is newer, run `skiff upgrade {shown}`, and otherwise remove it"
        ),
        None => {
            format!("`skiff` in PATH is {shown}, which hides this binary; remove it if it is older")
        }
    };
    let wanted = installed.or_else(|| std::env::current_exe().ok())?;
    let is_same = fs::canonicalize(command).ok()? == fs::canonicalize(&wanted).ok()?
        || build::sha256(command).ok()? == build::sha256(&wanted).ok()?;
    (!is_same).then(|| Warning.of("binary", why))
}

/// The services that `skiff install` would run without flags.
async fn planned(role: Option<DoctorRole>) -> Result<(Vec<Service>, Machine), CliError> {
    let machine = Machine::read().await?;
    let has = |role| machine.of(role).settings().is_some();
    let mut request = Request::new(match role {
        Some(DoctorRole::Agent) => Role::Agent,
        None if has(Role::Agent) && !has(Role::Server) => Role::Agent,
        Some(DoctorRole::Server) | None => Role::Server,
    });
    // Stand-ins for the flags with which the machine would join a cluster. Nothing connects to these addresses.
    if !has(request.role) && (request.role == Role::Agent || has(Role::Agent)) {
        let key = match request.role {
            Role::Server => "join",
            Role::Agent => "server",
        };
        request.flags.set(key, "https://127.0.0.1:6443");
        request.flags.set("token", "");
    }
    let planned = plan::plan(&request, &machine).map_err(CliError::Usage)?;
    Ok((planned, machine))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_binary_in_the_path_is_a_warning() {
        let directory = tempfile::tempdir().unwrap();
        let command = directory.path().join("skiff");
        let installed = directory.path().join("server");
        fs::write(&installed, "new").unwrap();
        for (content, warns) in [("new", false), ("old", true)] {
            fs::write(&command, content).unwrap();
            let check = shadowed(&command, Some(installed.clone()));
            assert_eq!(check.is_some(), warns, "{content}");
        }
    }
}
