//! Installs system packages, and records them in `target/clients/system-packages`. Never removes a package, and never
//! restarts a service.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::shell::{self, Done, TaskError, command};
use crate::{plan, sudo, tools};

/// How long apt waits for another one. A new machine upgrades itself after its first boot.
const LOCK_TIMEOUT: Duration = Duration::from_secs(300);

/// Whether this process has run `apt-get update`.
static ARE_LISTS_UPDATED: AtomicBool = AtomicBool::new(false);

/// Installs the `package` that provides the missing `program`.
pub(crate) fn install(program: &str, package: &str) -> Done {
    let is_allowed = sudo::require("installing a package").is_ok();
    if plan::notes_package(package) {
        return Ok(());
    }
    if !is_allowed || !tools::on_path("apt-get") {
        return Err(TaskError::Missing(format!(
            "`{program}` is not installed: as root on Debian or Ubuntu, run `apt-get install {package}`"
        )));
    }
    update();
    let was_installed = is_installed(package);
    apt_get(&["install", "--no-install-recommends", "--no-remove", package]).map_err(
        |failure| TaskError::Missing(format!("`{program}` could not be installed: {failure}")),
    )?;
    if was_installed {
        return Ok(());
    }
    record(package)
}

/// Like [`tools::installed`], for a package that enables a `service` which is not wanted.
pub(crate) fn installed_without_service(service: &str, package: &str) -> Done {
    if tools::on_path(service) {
        return Ok(());
    }
    install(service, package)?;
    if plan::is_dry_run() || !tools::has_systemd() {
        return Ok(());
    }
    sudo::run(&command("systemctl", ["disable", "--now", service]))
}

/// Renews apt's lists, once.
pub(crate) fn update() {
    if ARE_LISTS_UPDATED.swap(true, Ordering::Relaxed) {
        return;
    }
    // One unreachable source fails the update, but the package may come from another.
    if let Err(failure) = apt_get(&["update"]) {
        shell::say(&failure.to_string());
    }
}

/// Whether dpkg has installed this package.
pub(crate) fn is_installed(package: &str) -> bool {
    let query = ["--show", "--showformat=${db:Status-Status}", package];
    shell::read(&mut command("dpkg-query", query)).is_ok_and(|status| status == "installed")
}

/// A field of `/etc/os-release`, such as `ID`.
pub(crate) fn system(field: &str) -> String {
    let text = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let mut values = text.lines().filter_map(|line| line.strip_prefix(field)?.strip_prefix('='));
    values.next().unwrap_or_default().replace('"', "")
}

fn apt_get(args: &[&str]) -> Done {
    let seconds = shell::scaled(LOCK_TIMEOUT).as_secs();
    let wait = format!("-oDPkg::Lock::Timeout={seconds}");
    // With a terminal of its own, dpkg's errors would go to the discarded standard output.
    let mut apt = command("apt-get", ["-yq", "-oDPkg::Use-Pty=0", &wait]);
    apt.args(args).env("DEBIAN_FRONTEND", "noninteractive");
    // Ubuntu would restart every service that uses an outdated library.
    apt.env("NEEDRESTART_SUSPEND", "1");
    let mut root = sudo::as_root(&apt);
    shell::run_as(&apt, root.stdin(Stdio::null()).stdout(Stdio::null()))
}

fn record(package: &str) -> Done {
    let directory = shell::target_dir().join("clients");
    let path = directory.join("system-packages");
    fs::create_dir_all(&directory)
        .and_then(|()| File::options().create(true).append(true).open(&path))
        .and_then(|mut file| writeln!(file, "{package}"))
        .map_err(TaskError::file(&path))
}
