//! A proxy under test: its listen address and its processes.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::Pid;
use skiff_tests::api::{Call, Connection};
use skiff_tests::cluster::{Cluster, free_address};
use skiff_tests::process::Process;
use skiff_tests::wait;

use super::SERVICES;
use crate::machine;

/// The timeout for a proxy to start serving or to exit.
const UP_MAX: Duration = Duration::from_secs(20);

/// A running proxy.
pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    running: Running,
}

enum Running {
    Skiff(Box<Cluster>),
    Program(Program),
}

/// A third-party proxy running in the foreground, with its configuration in a temporary directory.
pub(super) struct Program {
    process: Process,
    // Dropped last, because the process has files in it.
    _folder: tempfile::TempDir,
}

impl Program {
    /// Starts the program at `path`; `None` if it is not installed. `configure` writes the configuration into the
    /// directory and returns the arguments.
    pub(super) fn start(
        path: impl AsRef<Path>,
        configure: impl FnOnce(&Path) -> Vec<String>,
    ) -> Option<Self> {
        let path = path.as_ref();
        if !path.is_file() {
            return None;
        }
        let name = path.file_name()?.to_string_lossy().into_owned();
        let folder = tempfile::tempdir().expect("a temporary directory");
        let args = configure(folder.path());
        let mut command = Command::new(path);
        command.args(args).env("HOME", folder.path());
        let process = Process::start(&name, &mut command, folder.path());
        Some(Self { process, _folder: folder })
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Terminate gracefully: nginx's workers would outlive a killed master.
        if self.process.runs() {
            self.process.terminate(UP_MAX);
        }
    }
}

impl Proxy {
    /// Wraps a Skiff server whose gateway listens on `address`, and waits until it is ready.
    pub(super) fn skiff(cluster: Cluster, address: SocketAddr) -> Self {
        let running = Running::Skiff(Box::new(cluster));
        Self { address, running }.up()
    }

    /// Wraps a third-party proxy, and waits until it is ready.
    pub(super) fn program(program: Program, address: SocketAddr) -> Self {
        let running = Running::Program(program);
        Self { address, running }.up()
    }

    /// Waits until the proxy routes to every service.
    fn up(self) -> Self {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let address = self.address.to_string();
        wait::until("the proxy routes to every service", UP_MAX, || {
            runtime.block_on(async {
                let mut connection = Connection::plain(&address).await?;
                for service in SERVICES {
                    let call = Call::get(&format!("/{service}/up"));
                    let answer = connection.send(&call).await?;
                    if answer.status != 200 || !answer.body.starts_with(service.as_bytes()) {
                        return Err(format!("{}: {}", answer.status, self.log()));
                    }
                }
                Ok(())
            })
        });
        self
    }

    fn log(&self) -> String {
        match &self.running {
            Running::Skiff(cluster) => cluster.server.log(),
            Running::Program(program) => program.process.log(),
        }
    }

    /// The proxy's main process and its descendants.
    pub(super) fn family(&self) -> Vec<Pid> {
        machine::process_tree(match &self.running {
            Running::Skiff(cluster) => cluster.server.pid(),
            Running::Program(program) => program.process.pid(),
        })
    }
}

/// A free listen address for a proxy.
pub(super) fn address() -> SocketAddr {
    let address = free_address();
    address.parse().expect("a valid socket address")
}
