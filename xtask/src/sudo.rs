//! Runs the steps that need root through sudo, so that a user can type every command without it. Cargo never runs this
//! way.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use crate::shell::{self, Done, TaskError, command};
use crate::{counterparts, plan, tools};

/// How often sudo's timestamp is renewed. It expires after 15 minutes by default, and after 5 on some systems.
const RENEWAL: Duration = Duration::from_secs(60);

/// The installations whose programs the tests look for on `PATH`.
const ON_PATH: [&str; 3] = ["busybox", "chromium", "xfsprogs"];

/// The user's ID and group ID, such as `1000:1000`.
static USER: LazyLock<String> = LazyLock::new(|| {
    let id = |flag| shell::read(Command::new("id").arg(flag)).unwrap_or_default();
    format!("{}:{}", id("-u"), id("-g"))
});

/// Whether sudo has accepted this user; empty until it was asked.
static IS_GRANTED: OnceLock<bool> = OnceLock::new();

pub(crate) fn is_root() -> bool {
    USER.starts_with("0:")
}

/// Whether [`as_root`] goes through sudo.
pub(crate) fn is_used() -> bool {
    IS_GRANTED.get() == Some(&true)
}

/// Makes [`as_root`] work, because `what` needs it. Only the first call asks for the password.
///
/// # Errors
/// [`TaskError::Missing`] if this user cannot become root.
pub(crate) fn require(what: &str) -> Done {
    if is_root() || plan::notes_root() || *IS_GRANTED.get_or_init(ask) {
        return Ok(());
    }
    Err(TaskError::Missing(format!("{what} requires root or sudo")))
}

/// Asks for the password now, so that no prompt follows a long build. The steps report it if that has failed.
pub(crate) fn ask_early() {
    require("this command").unwrap_or_default();
}

fn ask() -> bool {
    if !tools::on_path("sudo") {
        return false;
    }
    shell::say("The steps that need root run through sudo. Everything is built as your own user.");
    // `sudo -v` would ask a user who needs no password by one rule but does by another, as on cloud images.
    if shell::run(&mut command("sudo", ["true"])).is_err() {
        return false;
    }
    std::thread::spawn(|| {
        // This fails at once for such a user, who has no timestamp to renew.
        while shell::works(&mut command("sudo", ["-n", "-v"])) {
            shell::pause(RENEWAL);
        }
    });
    true
}

/// `plain` with root's `PATH`, and through sudo if [`require`] has needed that. Set its standard streams afterwards.
pub(crate) fn as_root(plain: &Command) -> Command {
    let mut variables = vec![
        ("PATH".into(), path()),
        // Python would leave root's directories in the user's installations.
        ("PYTHONDONTWRITEBYTECODE".into(), "1".into()),
    ];
    let set = plain.get_envs();
    variables.extend(set.filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))));
    let mut root = if is_used() {
        let inherited = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        let mut sudo = through_sudo(inherited, variables);
        sudo.arg(plain.get_program());
        sudo
    } else {
        let mut direct = Command::new(plain.get_program());
        direct.envs(variables);
        direct
    };
    root.args(plain.get_args());
    root.current_dir(plain.get_current_dir().unwrap_or(shell::root()));
    root
}

/// The start of a command line. Inherited variables are only named there, because a proxy's URL can have a password.
fn through_sudo(
    inherited: impl Iterator<Item = String>,
    variables: Vec<(OsString, OsString)>,
) -> Command {
    let mut sudo = Command::new("sudo");
    let kept: Vec<String> = inherited.filter(|name| is_kept(name)).collect();
    if !kept.is_empty() {
        sudo.arg(format!("--preserve-env={}", kept.join(",")));
    }
    sudo.arg("env");
    for (mut assignment, value) in variables {
        assignment.push("=");
        assignment.push(value);
        sudo.arg(assignment);
    }
    sudo
}

/// Whether root's steps see this variable. `HOME` and cargo's own would let them write into the user's directories.
fn is_kept(name: &str) -> bool {
    ["CI", "CARGO_TARGET_DIR", "RUST_BACKTRACE", "SNAPSHOTS"].contains(&name)
        || name.starts_with("SKIFF_")
        || name.starts_with("NEXTEST_")
        || name.to_lowercase().ends_with("_proxy")
}

fn path() -> OsString {
    let directories = ON_PATH.map(counterparts::programs).into_iter().chain(tools::search_path());
    std::env::join_paths(directories).unwrap_or_default()
}

/// Runs xtask itself as root, with these arguments.
pub(crate) fn run_xtask(args: &[OsString]) -> Done {
    let own = std::env::current_exe().map_err(TaskError::start("xtask"))?;
    // Cargo may have replaced the file since this process started.
    let own = own.to_string_lossy();
    let mut xtask = command(own.trim_end_matches(" (deleted)"), []);
    let status = as_root(xtask.args(args)).status();
    if status.map_err(TaskError::start("xtask"))?.success() {
        return Ok(());
    }
    Err(TaskError::Broken("FAILED: see above".to_owned()))
}

/// Runs `plain` as root, and then gives the user the reports, logs and golden files that it has written.
pub(crate) fn run(plain: &Command) -> Done {
    let outcome = shell::run_as(plain, &mut as_root(plain));
    if !is_used() {
        return outcome;
    }
    let in_checkout = ["docs", "tests", "target/nextest"].map(|name| shell::root().join(name));
    let in_target = ["soak", "tmp"].map(|name| shell::target_dir().join(name));
    let written: Vec<PathBuf> =
        in_checkout.into_iter().chain(in_target).filter(|path| path.exists()).collect();
    let mut chown = command("chown", ["-Rh", "--from=0", user()]);
    outcome.and(shell::read(&mut as_root(chown.args(written))).map(drop))
}

/// The user and the group that run xtask, as `chown` takes them.
pub(crate) fn user() -> &'static str {
    &USER
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_gets_the_settings_of_the_tests_but_not_the_users_directories() {
        let cases = [
            ("HOME CARGO_HOME RUSTUP_HOME DOCKER_HOST", "env A=b c"),
            ("SKIFF_BIN HOME CI https_proxy", "--preserve-env=SKIFF_BIN,CI,https_proxy env A=b c"),
        ];
        for (inherited, expected) in cases {
            let names = inherited.split(' ').map(str::to_owned);
            let sudo = through_sudo(names, vec![("A".into(), "b c".into())]);
            let args: Vec<_> = sudo.get_args().map(|arg| arg.to_string_lossy()).collect();
            assert_eq!(args.join(" "), expected);
        }
    }
}
