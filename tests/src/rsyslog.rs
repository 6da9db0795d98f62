//! The real rsyslog as a log collector: it follows the files that match a pattern, and writes their lines to one file.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::clients::installed;
use crate::process::Process;

/// A running rsyslogd. It opens no socket.
pub struct Rsyslog {
    process: Process,
    temp_dir: tempfile::TempDir,
}

impl Rsyslog {
    /// Collects the files that match `pattern`, including those that appear later.
    ///
    /// # Panics
    /// If rsyslog is not installed.
    #[must_use]
    pub fn collect(pattern: &Path) -> Self {
        let temp_dir = tempfile::tempdir().expect("a temporary directory");
        let (dir, libraries) = (temp_dir.path(), installed("rsyslog/lib"));
        let output = dir.join("collected");
        let config = format!(
            r#"global(workDirectory={dir:?})
module(load="imfile")
input(type="imfile" file={pattern:?} tag="pods" addMetadata="on" ruleset="pods")
template(name="line" type="string" string="%$!metadata!filename% %msg%\n")
ruleset(name="pods") {{ action(type="omfile" file={output:?} template="line") }}
"#
        );
        fs::write(dir.join("rsyslog.conf"), config).expect("write rsyslog's configuration");
        let mut command = Command::new(installed("rsyslog/bin/rsyslogd"));
        command.args(["-n", "-iNONE", "-f"]).arg(dir.join("rsyslog.conf"));
        command.arg("-M").arg(libraries.join("rsyslog"));
        command.env("LD_LIBRARY_PATH", libraries);
        let process = Process::start("rsyslog", &mut command, dir);
        Self { process, temp_dir }
    }

    /// The records collected so far, each as the name of its file, a space and the record.
    #[must_use]
    pub fn collected(&self) -> String {
        fs::read_to_string(self.temp_dir.path().join("collected")).unwrap_or_default()
    }

    /// rsyslog's own messages.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log()
    }
}
