//! A child process that logs to a file, can be sent signals, and is killed when the test drops it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::wait;

/// The number of log lines that a failed test prints.
const TAIL_LINES: usize = 40;

/// The subdirectory of a process's directory in which an agent links its containers' log files.
pub const LOG_LINKS: &str = "var-log";

/// The timeout for SIGSTOP to stop every thread.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(60);

/// A child process, running or exited.
pub struct Process {
    child: Child,
    log: PathBuf,
    name: String,
}

impl Process {
    /// Starts `command` with stdout and stderr appended to `<name>.log` in the given directory.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start(name: &str, command: &mut Command, folder: &Path) -> Self {
        let log = folder.join(format!("{name}.log"));
        let out = File::options().create(true).append(true).open(&log).expect("open the log");
        let err = out.try_clone().expect("share the log");
        // Agents must not link log files in this machine's /var/log. Unlike the flag, older versions ignore the variable.
        let child = command
            .env("SKIFF_LOG_LINK_DIR", folder.join(LOG_LINKS))
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(err)
            .spawn()
            .unwrap_or_else(|why| panic!("start {command:?}: {why}"));
        Self { child, log, name: name.to_owned() }
    }

    /// Sends a signal.
    ///
    /// # Panics
    /// If the process no longer exists.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal)
            .unwrap_or_else(|why| panic!("signal {} {signal:?}: {why}", self.name));
    }

    /// Sends SIGSTOP and waits until all threads have stopped. The kernel stops them asynchronously, which takes longer
    /// on a busy machine.
    ///
    /// # Panics
    /// If they do not stop within [`FREEZE_TIMEOUT`].
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        wait::until("every thread has stopped", FREEZE_TIMEOUT, || {
            let states = self.thread_states();
            // Once one thread has stopped, the others will too. A thread that waits for the disk stops when the I/O
            // completes.
            let frozen = states.contains('T') && states.chars().all(|state| "TD".contains(state));
            if frozen { Ok(()) } else { Err(states) }
        });
    }

    /// One state letter per thread, as in proc(5): `R` running, `S` sleeping, `D` waiting for I/O, `T` stopped.
    fn thread_states(&self) -> String {
        let folder = format!("/proc/{}/task", self.pid().as_raw_nonzero());
        let threads = fs::read_dir(folder).into_iter().flatten().flatten();
        let stats =
            threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
        stats.filter_map(|stat| stat.rsplit_once(") ")?.1.chars().next()).collect()
    }

    /// Kills the process with SIGKILL and waits for it to exit.
    ///
    /// # Panics
    /// If waiting fails.
    pub fn kill(&mut self) {
        // An error means that the process has already exited.
        self.child.kill().unwrap_or_default();
        self.child.wait().expect("wait for a killed child");
    }

    /// Sends SIGTERM, as an init system would, and waits for the process to exit.
    ///
    /// # Panics
    /// If it is still running after `limit`.
    pub fn terminate(&mut self, limit: Duration) -> ExitStatus {
        self.signal(Signal::TERM);
        self.ended(limit)
    }

    /// Waits for the process to exit.
    ///
    /// # Panics
    /// If it is still running after `limit`.
    pub fn ended(&mut self, limit: Duration) -> ExitStatus {
        let fact = format!("{} has exited", self.name);
        wait::until(&fact, limit, || {
            self.child
                .try_wait()
                .expect("check the child's status")
                .ok_or_else(|| "still running".to_owned())
        })
    }

    /// Whether the process is still running.
    ///
    /// # Panics
    /// If its status cannot be queried.
    pub fn runs(&mut self) -> bool {
        self.child.try_wait().expect("check the child's status").is_none()
    }

    /// The process id.
    ///
    /// # Panics
    /// Never: a child's pid is never 0.
    #[must_use]
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// The process's output so far.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read(&self.log)
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines.get(lines.len().saturating_sub(TAIL_LINES)..).unwrap_or_default();
            eprintln!("--- last lines of {}:\n{}\n---", self.name, tail.join("\n"));
        }
    }
}

/// The path of another program of this package.
///
/// # Panics
/// If it was not built.
pub(crate) fn sibling(name: &str) -> PathBuf {
    let own = std::env::current_exe().expect("the path of this executable");
    let mut paths = own.ancestors().skip(1).take(2).map(|folder| folder.join(name));
    paths.find(|path| path.is_file()).unwrap_or_else(|| panic!("the program `{name}` is not built"))
}
