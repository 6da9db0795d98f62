//! Helpers for running other programs. Every failure includes the command that was run.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

/// The variable whose value multiplies every timeout, for emulated machines.
pub(crate) const SLOWDOWN: &str = "SKIFF_TEST_SLOWDOWN";
/// The largest slowdown. With more, a hanging step would not end for days.
const SLOWDOWN_MAX: u32 = 1000;

/// The result of an xtask step.
pub(crate) type Done<T = ()> = Result<T, TaskError>;

/// Why an xtask command failed.
#[derive(Debug)]
pub(crate) enum TaskError {
    /// The arguments are invalid.
    Usage(String),
    /// A program could not be started.
    Start { command: String, source: std::io::Error },
    /// A program exited with a failure status.
    Exit { command: String, status: std::process::ExitStatus, said: String },
    /// A prerequisite is missing, and the user must provide it.
    Missing(String),
    /// A demo step did not have the expected result.
    Broken(String),
    /// A file could not be read or written.
    File { path: PathBuf, source: std::io::Error },
}

impl TaskError {
    /// A function for `map_err` that turns an I/O error on `path` into a [`TaskError::File`].
    pub(crate) fn file(path: &Path) -> impl Fn(std::io::Error) -> Self + Copy {
        move |source| Self::File { path: path.to_owned(), source }
    }

    /// A function for `map_err` that turns an error from starting `command` into a [`TaskError::Start`].
    pub(crate) fn start(command: &str) -> impl Fn(std::io::Error) -> Self {
        move |source| Self::Start { command: command.to_owned(), source }
    }
}

impl fmt::Display for TaskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(text) | Self::Missing(text) | Self::Broken(text) => f.write_str(text),
            Self::Start { command, source } => write!(f, "cannot start `{command}`: {source}"),
            Self::Exit { command, status, said } => match said.as_str() {
                "" => write!(f, "`{command}` failed with {status}"),
                said => write!(f, "`{command}` failed with {status}: {said}"),
            },
            Self::File { path, source } => write!(f, "{}: {source}", path.display()),
        }
    }
}

/// Prints a line to standard output.
#[expect(clippy::print_stdout, reason = "the only place where xtask writes to stdout")]
pub(crate) fn say(line: &str) {
    println!("{line}");
}

/// Prints a command, then runs it with inherited standard streams.
///
/// # Errors
/// [`TaskError::Start`] or [`TaskError::Exit`].
pub(crate) fn run(command: &mut Command) -> Done {
    start(command)?.wait()
}

/// Like [`run`], for a `command` that only wraps the `plain` one, which is printed instead.
pub(crate) fn run_as(plain: &Command, command: &mut Command) -> Done {
    let is_sudo = command.get_program() == "sudo";
    let prefix = if is_sudo { "sudo " } else { "" };
    start_as(format!("{prefix}{}", shown(plain)), command)?.wait()
}

/// Like [`run`], but does not wait.
///
/// # Errors
/// [`TaskError::Start`].
pub(crate) fn start(command: &mut Command) -> Done<Running> {
    start_as(shown(command), command)
}

fn start_as(line: String, command: &mut Command) -> Done<Running> {
    say(&format!("$ {line}"));
    let child = command.spawn().map_err(TaskError::start(&line))?;
    Ok(Running { line, child })
}

/// A command that has been started. Dropping it kills the process.
pub(crate) struct Running {
    line: String,
    child: Child,
}

impl Running {
    /// Waits for the command to end.
    ///
    /// # Errors
    /// [`TaskError::Exit`] if it fails.
    pub(crate) fn wait(mut self) -> Done {
        let status = self.child.wait().map_err(TaskError::start(&self.line))?;
        if status.success() {
            return Ok(());
        }
        Err(TaskError::Exit { command: self.line.clone(), status, said: String::new() })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Both calls do nothing if the process has been waited for.
        self.child.kill().unwrap_or_default();
        self.child.wait().unwrap_or_default();
    }
}

/// Runs a command without showing it and returns its trimmed standard output.
///
/// # Errors
/// [`TaskError::Start`], or [`TaskError::Exit`] with the command's standard error.
pub(crate) fn read(command: &mut Command) -> Done<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(TaskError::start(&shown(command)))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(TaskError::Exit { command: shown(command), status: output.status, said });
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Writes `text` and a newline to `file`, relative to the repository root.
///
/// # Errors
/// [`TaskError::File`].
pub(crate) fn write(file: &str, text: &str) -> Done {
    let path = root().join(file);
    std::fs::write(&path, format!("{text}\n")).map_err(TaskError::file(&path))
}

/// Whether a command starts and exits successfully. Prints nothing.
pub(crate) fn works(command: &mut Command) -> bool {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Builds a command that runs in the repository root.
pub(crate) fn command<const N: usize>(program: &str, args: [&str; N]) -> Command {
    let mut command = Command::new(program);
    command.args(args).current_dir(root());
    command
}

/// Builds a command for the cargo that started xtask, running in the repository root. `args` is split at spaces.
pub(crate) fn cargo(args: &str) -> Command {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    cargo_tool(Path::new(&cargo), args)
}

/// Like [`cargo`], for a program that runs cargo.
pub(crate) fn cargo_tool(program: &Path, args: &str) -> Command {
    let mut cargo = Command::new(program);
    cargo.args(args.split(' ')).current_dir(root());
    // Remove the `CARGO_PKG_*` and `CARGO_MANIFEST_*` variables that `cargo run` set for xtask. Build scripts watch
    // these variables, so passing them on would cause a rebuild at the next plain `cargo` run.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        }) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// The repository's root: the checkout that contains the current directory, or else the one that xtask was built in.
pub(crate) fn root() -> &'static Path {
    static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
        let current = std::env::current_dir().unwrap_or_default();
        let is_root = |directory: &&Path| directory.join("xtask/Cargo.toml").is_file();
        let built_in = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
        let found = current.ancestors().find(is_root).or(built_in);
        found.unwrap_or(Path::new(".")).to_owned()
    });
    &ROOT
}

/// The factor in [`SLOWDOWN`].
///
/// # Errors
/// [`TaskError::Usage`] if it is invalid.
pub(crate) fn slowdown() -> Done<u32> {
    let text = std::env::var(SLOWDOWN).unwrap_or_default();
    if text.is_empty() {
        return Ok(1);
    }
    let factor = text.parse().ok();
    let factor = factor.filter(|factor| (1..=SLOWDOWN_MAX).contains(factor));
    factor.ok_or_else(|| {
        TaskError::Usage(format!(
            "{SLOWDOWN} must be a whole number from 1 to {SLOWDOWN_MAX}, not `{text}`"
        ))
    })
}

/// A timeout or a polling interval, multiplied by the [`slowdown`].
pub(crate) fn scaled(time: Duration) -> Duration {
    time * slowdown().unwrap_or(1)
}

/// The file that a variable names in place of a build, as an absolute path.
pub(crate) fn prebuilt(variable: &str) -> Done<Option<PathBuf>> {
    let Some(given) = std::env::var_os(variable).map(PathBuf::from) else {
        return Ok(None);
    };
    let found = given.canonicalize().map(Some);
    found.map_err(|why| TaskError::Usage(format!("${variable}: {}: {why}", given.display())))
}

/// Cargo's target directory, as an absolute path. Cargo runs in the repository's root.
pub(crate) fn target_dir() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Whether this is a CI run, in which no test may be skipped.
pub(crate) fn on_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| !value.is_empty() && value != "false")
}

fn shown(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let name = program.file_name().unwrap_or(program.as_os_str()).to_string_lossy();
    let args = command.get_args().map(|arg| arg.to_string_lossy());
    std::iter::once(name).chain(args).collect::<Vec<_>>().join(" ")
}

/// Sleeps between two polls of another process.
#[expect(clippy::disallowed_methods, reason = "another program's progress can only be polled")]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}
