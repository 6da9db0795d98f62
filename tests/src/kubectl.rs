//! Finds the `kubectl` versions installed on this machine, and runs them with only the test's kubeconfig.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::skiff::{CommandOutput, run};

/// The directories searched for `kubectl` binaries.
const SEARCH_DIRS: [&str; 3] = ["/usr/bin", "/usr/local/bin", "/usr/lib/google-cloud-sdk/bin"];

/// From this minor version on, kubectl sends the bodies of its `create TYPE` commands as protobuf.
pub const PROTOBUF_BODIES_SINCE: u32 = 32;

/// One `kubectl` binary with a kubeconfig.
pub struct Kubectl {
    binary: PathBuf,
    /// The minor version: 31 for v1.31.4.
    pub minor: u32,
    kubeconfig: PathBuf,
    /// A private home directory, so that discovery caches do not leak between tests.
    home: tempfile::TempDir,
}

impl Kubectl {
    /// Every version on this machine, oldest first. If `$SKIFF_KUBECTL` is set, only that binary.
    ///
    /// # Panics
    /// If no `kubectl` is found.
    #[must_use]
    pub fn all(kubeconfig: &Path) -> Vec<Self> {
        let mut binaries = candidates();
        if binaries.is_empty() {
            binaries.push(crate::clients::installed("kubectl-1.37/bin/kubectl"));
        }
        let mut found: Vec<Self> = binaries
            .into_iter()
            .filter_map(|binary| Some((minor(&binary)?, binary)))
            .map(|(minor, binary)| Self {
                binary,
                minor,
                kubeconfig: kubeconfig.to_owned(),
                home: tempfile::tempdir().expect("a temporary directory"),
            })
            .collect();
        found.sort_by_key(|kubectl| kubectl.minor);
        found.dedup_by_key(|kubectl| kubectl.minor);
        assert!(!found.is_empty(), "kubectl not found: run the suites with `cargo xtask test`");
        found
    }

    /// The newest version. If `$SKIFF_TEST_OLD_KUBECTL` is set, also the oldest, and the last that sends JSON bodies.
    ///
    /// # Panics
    /// If no `kubectl` is found.
    #[must_use]
    pub fn selected(kubeconfig: &Path) -> Vec<Self> {
        let mut all = Self::all(kubeconfig);
        let minors = || all.iter().map(|kubectl| kubectl.minor);
        let mut wanted = vec![minors().max()];
        if std::env::var_os("SKIFF_TEST_OLD_KUBECTL").is_some() {
            wanted.push(minors().min());
            wanted.push(minors().filter(|minor| *minor < PROTOBUF_BODIES_SINCE).max());
        }
        all.retain(|kubectl| wanted.contains(&Some(kubectl.minor)));
        all
    }

    /// Runs `kubectl`. `line` is split at spaces into arguments.
    pub fn run(&self, line: &str) -> CommandOutput {
        self.args(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Runs `kubectl` with arguments that may contain spaces.
    pub fn args(&self, args: &[&str]) -> CommandOutput {
        run(self.command().args(args))
    }

    /// Runs `kubectl` with `input` on its stdin.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn piped(&self, line: &str, input: &str) -> CommandOutput {
        let mut command = self.command();
        command.args(line.split_whitespace());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("kubectl starts");
        let mut stdin = child.stdin.take().expect("stdin is piped");
        stdin.write_all(input.as_bytes()).expect("kubectl reads its input");
        drop(stdin);
        let output = child.wait_with_output().expect("kubectl exits");
        CommandOutput::new(&command, &output)
    }

    /// The configured command without arguments, for tests that spawn it themselves.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        command.arg("--kubeconfig").arg(&self.kubeconfig).env("HOME", self.home.path());
        command.env_remove("KUBECONFIG");
        command
    }
}

fn candidates() -> Vec<PathBuf> {
    if let Some(named) = std::env::var_os("SKIFF_KUBECTL") {
        return vec![PathBuf::from(named)];
    }
    let entries = SEARCH_DIRS.iter().filter_map(|folder| std::fs::read_dir(folder).ok()).flatten();
    let files = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let is_kubectl = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        name == "kubectl" || name.starts_with("kubectl.1.")
    };
    files.filter(is_kubectl).collect()
}

fn minor(binary: &Path) -> Option<u32> {
    let output = run(Command::new(binary).args(["version", "--client", "--output", "json"]));
    let version: Value = serde_json::from_str(&output.out).ok()?;
    // Skip gcloud's dispatcher, which only runs another version chosen to match the server.
    if version["clientVersion"]["gitVersion"].as_str()?.contains("dispatcher") {
        return None;
    }
    let minor = version["clientVersion"]["minor"].as_str()?;
    minor.trim_end_matches('+').parse().ok()
}
