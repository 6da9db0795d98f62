//! The real ufw on a test host, with its configuration in a temporary directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::clients::installed;
use crate::hosts::Hosts;
use crate::skiff::run;

/// The ufw instance of one host. Its rules are deleted with the host's network namespace.
pub struct Ufw {
    namespace: PathBuf,
    temp_dir: tempfile::TempDir,
}

impl Ufw {
    /// Enables ufw with its default policies, after one `ufw allow` for each of `allowed`.
    ///
    /// # Panics
    /// If ufw is not installed, or fails.
    #[must_use]
    pub fn enable(hosts: &Hosts, number: usize, allowed: &[&str]) -> Self {
        let temp_dir = tempfile::tempdir().expect("a temporary directory");
        // Copy the files that the package's installation script would install.
        let install = r#"cp -r "$0/etc" "$0/lib" .; cp "$0"/usr/share/ufw/*.rules "$0/usr/share/ufw/ufw.conf" etc/ufw"#;
        let mut shell = Command::new("sh");
        shell.args(["-ec", install]).arg(installed("ufw/root"));
        run(shell.current_dir(temp_dir.path())).ok();
        let namespace = hosts.namespace_file(number);
        let ufw = Self { namespace, temp_dir };
        ufw.set("IPV6", "no");
        for rule in allowed {
            ufw.run(&format!("allow {rule}"));
        }
        ufw.run("--force enable");
        ufw
    }

    /// Changes a setting of `/etc/default/ufw`.
    ///
    /// # Panics
    /// If the file cannot be rewritten.
    pub fn set(&self, name: &str, value: &str) {
        let path = self.temp_dir.path().join("etc/default/ufw");
        let old = fs::read_to_string(&path).expect("read ufw's defaults");
        fs::write(path, format!("{old}{name}={value}\n")).expect("write ufw's defaults");
    }

    /// Runs `ufw`. `line` is split at spaces into arguments.
    ///
    /// # Panics
    /// If it fails.
    pub fn run(&self, line: &str) {
        let (root, data) = (installed("ufw/root"), self.temp_dir.path());
        let flag = |name: &str, path: &Path| format!("--{name}={}", path.display());
        let mut command = Command::new("nsenter");
        command.arg(flag("net", &self.namespace));
        command.args(["python3", "-B"]).arg(root.join("usr/sbin/ufw"));
        command.args([flag("rootdir", data), flag("datadir", data)]);
        command.env("PYTHONPATH", root.join("usr/lib/python3/dist-packages"));
        run(command.args(line.split(' '))).ok();
    }
}
