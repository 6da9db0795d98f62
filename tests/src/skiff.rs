//! Runs the built `skiff` binary as a user would, and captures its exit code and output.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

thread_local! {
    static OTHER_BINARY: RefCell<Option<PathBuf>> = const { RefCell::new(None) };
}

/// Runs `work` with another version of Skiff as this thread's [`binary`].
pub fn with_binary<T>(path: &Path, work: impl FnOnce() -> T) -> T {
    let before = OTHER_BINARY.replace(Some(path.to_owned()));
    let outcome = work();
    OTHER_BINARY.set(before);
    outcome
}

/// The binary under test: `$SKIFF_BIN`, or else the debug build.
///
/// # Panics
/// If it does not exist. `cargo xtask test` builds it.
#[must_use]
pub fn binary() -> PathBuf {
    if let Some(other) = OTHER_BINARY.with_borrow(Clone::clone) {
        return other;
    }
    let built = || root().join("target/debug/skiff");
    let path = std::env::var_os("SKIFF_BIN").map_or_else(built, PathBuf::from);
    assert!(
        path.is_file(),
        "skiff not found at {}: run the suites with `cargo xtask test`",
        path.display()
    );
    path
}

/// The repository's root directory.
///
/// # Panics
/// Never: this package's directory always has a parent.
#[must_use]
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is in the repository")
}

/// Cargo's build directory.
#[must_use]
pub fn target_dir() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code; -1 if the process was killed by a signal.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
    /// The command line, for failure messages.
    pub line: String,
}

impl CommandOutput {
    /// Captures the result of a finished command.
    #[must_use]
    pub fn new(command: &Command, output: &Output) -> Self {
        let args = command.get_args().map(|arg| arg.to_string_lossy().into_owned());
        let program = Path::new(command.get_program()).file_name().unwrap_or_default();
        let line: Vec<String> =
            std::iter::once(program.to_string_lossy().into_owned()).chain(args).collect();
        Self {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
            line: line.join(" "),
        }
    }

    /// Asserts that the command succeeded, and returns its stdout.
    ///
    /// # Panics
    /// If it failed.
    pub fn ok(self) -> String {
        let Self { code, out, err, line } = self;
        assert!(code == 0, "`{line}` exited with {code}\nstdout: {out}\nstderr: {err}");
        out
    }

    /// The command's stdout if it succeeded.
    ///
    /// # Errors
    /// The command line and stderr if it failed.
    pub fn result(self) -> Result<String, String> {
        if self.code == 0 { Ok(self.out) } else { Err(format!("`{}`: {}", self.line, self.err)) }
    }

    /// Asserts that the command failed, and returns its stderr.
    ///
    /// # Panics
    /// If it succeeded.
    pub fn refused(self) -> String {
        let Self { code, out, err, line } = self;
        assert!(code != 0, "`{line}` should have failed\nstdout: {out}");
        err
    }
}

/// Runs a command to completion.
///
/// # Panics
/// If it cannot be started.
pub fn run(command: &mut Command) -> CommandOutput {
    let output = command.output().unwrap_or_else(|why| panic!("start {command:?}: {why}"));
    CommandOutput::new(command, &output)
}

/// Runs `skiff` with a kubeconfig. `line` is split at spaces into arguments.
///
/// # Panics
/// If it cannot be started.
pub fn skiff(kubeconfig: &Path, line: &str) -> CommandOutput {
    let mut command = Command::new(binary());
    command.arg("--kubeconfig").arg(kubeconfig).args(line.split_whitespace());
    run(command.current_dir(root()).env_remove("KUBECONFIG"))
}
