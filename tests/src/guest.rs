//! Emulated virtual machines that are set up like Debian's cloud images, with their own kernel, cgroup v2, logind, udev
//! and the packaged units. The harness only copies files in and runs commands over SSH. It changes no setting.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::clients::{fixture, installed};
use crate::hosts::Hosts;
use crate::process::Process;
use crate::skiff::{self, CommandOutput, run};
use crate::wait;

/// Time limit for anything on a guest. Emulation is 10 to 30 times slower than the machine.
pub const LIMIT: Duration = Duration::from_secs(20 * 60);
/// The value of [`wait::SLOWDOWN`] for programs that run on a guest.
pub const SLOWDOWN: u32 = 20;
/// Lines of the journal that a failed test prints.
const JOURNAL_LINES: usize = 80;

/// A release of Debian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Debian {
    /// Debian 12, with Docker 20.10.
    V12,
    /// Debian 13, with Docker 26.
    V13,
}

/// What is on a guest's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Image {
    /// The machine as it is rented.
    Fresh,
    /// After `apt-get install` of Docker, nftables, an NFS server and `wg`.
    WithDocker,
}

/// A running virtual machine. `root` can log in, and so can its first user, `admin`, who may use sudo.
pub struct Guest {
    emulator: Process,
    directory: tempfile::TempDir,
}

impl Guest {
    /// Boots a guest in place of a host, and waits until it is up. Its name is `nNUMBER`.
    ///
    /// # Panics
    /// If it does not boot.
    #[must_use]
    pub fn boot(hosts: &Hosts, number: usize, debian: Debian, image: Image) -> Self {
        let files = installed(match debian {
            Debian::V12 => "guest-12",
            Debian::V13 => "guest-13",
        });
        let image = match image {
            Image::Fresh => "fresh",
            Image::WithDocker => "docker",
        };
        let directory = tempfile::tempdir().expect("a temporary directory");
        let config = ssh_config(&hosts.address(number), &files.join("key"), directory.path());
        fs::write(directory.path().join("ssh"), config).expect("write the SSH configuration");
        let name = format!("n{number}");
        let mut boot = hosts.command(number, Path::new("sh"));
        boot.arg("-e").arg(fixture("guest/boot.sh"));
        boot.arg(files).args([image, &name]).arg(installed("qemu"));
        let guest =
            Self { emulator: Process::start(&name, &mut boot, directory.path()), directory };
        guest.wait_for_boot();
        guest
    }

    /// The file for `ssh -F`, which defines the destinations `root` and `admin`.
    #[must_use]
    pub fn ssh_config(&self) -> PathBuf {
        self.directory.path().join("ssh")
    }

    /// Runs a shell script as root, in `/root`. All calls share one session.
    pub fn root(&self, script: &str) -> CommandOutput {
        run(&mut self.ssh("root", script))
    }

    /// Logs in as `admin`, runs a shell script, and logs out.
    pub fn admin(&self, script: &str) -> CommandOutput {
        run(&mut self.ssh("admin", script))
    }

    /// Repeats a script as root until it succeeds, and returns its output.
    ///
    /// # Panics
    /// If it never does.
    pub fn eventually(&self, script: &str) -> String {
        wait::until(script, LIMIT, || {
            let output = self.root(script);
            if output.code == 0 {
                return Ok(output.out);
            }
            wait::pause(Duration::from_secs(2));
            Err(output.out + &output.err)
        })
    }

    /// Copies files or directories from `directory` into the directory `to`, where they belong to `admin`.
    ///
    /// # Panics
    /// If they cannot be copied.
    pub fn copy(&self, directory: &Path, names: &[&str], to: &Path) {
        let mut tar = Command::new("tar");
        tar.args(["--create", "--owner=1000", "--group=1000", "--directory"]);
        tar.arg(directory).args(names).stdout(Stdio::piped());
        let mut tar = tar.spawn().expect("tar starts");
        let to = to.display();
        let script = format!("[ -e {to} ] || install -d -o admin {to}; tar -x -C {to}");
        let archive = tar.stdout.take().expect("stdout is piped");
        run(self.ssh("root", &script).stdin(archive)).ok();
        assert!(tar.wait().expect("tar exits").success(), "{names:?}");
    }

    /// Copies a program, without its symbols, to `/home/admin/NAME`.
    ///
    /// # Panics
    /// If it cannot be copied.
    pub fn copy_program(&self, program: &Path, name: &str) {
        let stripped = self.directory.path().join(name);
        run(Command::new("strip").arg("-o").arg(&stripped).arg(program)).ok();
        self.copy(self.directory.path(), &[name], Path::new("/home/admin"));
    }

    /// Copies the binary under test to `/home/admin/skiff`, as a download would.
    pub fn download_skiff(&self) {
        self.copy_program(&skiff::binary(), "skiff");
    }

    /// Logs `admin` in and out, and waits until logind has cleaned up after that user.
    ///
    /// # Panics
    /// If logind does not delete the user's files in `/dev/shm`, as it does on a stock machine.
    pub fn log_in_and_out(&self) {
        self.admin("touch /dev/shm/of-admin").ok();
        self.eventually("[ ! -e /dev/shm/of-admin ] && ! loginctl show-user admin");
    }

    /// Reboots the guest, and waits until it is up.
    ///
    /// # Panics
    /// If it does not come back.
    pub fn reboot(&self) {
        let read = "cat /proc/sys/kernel/random/boot_id";
        let before = self.root(read).ok();
        // The connection may close before the command returns.
        self.root("systemctl reboot");
        self.eventually(&format!("[ $({read}) != {} ]", before.trim()));
        self.wait_for_boot();
    }

    fn wait_for_boot(&self) {
        self.eventually("systemctl is-system-running --wait | grep -x 'running\\|degraded'");
    }

    fn ssh(&self, user: &str, script: &str) -> Command {
        let mut command = Command::new("timeout");
        command.arg(LIMIT.as_secs().to_string());
        command.args(["ssh", "-F"]).arg(self.ssh_config());
        command.args([user, &format!("set -e; {script}")]);
        command
    }
}

fn ssh_config(address: &str, key: &Path, directory: &Path) -> String {
    format!(
        "Host root
  User root
  ControlMaster auto
  ControlPath {directory}/master
  ControlPersist 600
Host admin
  User admin
Host *
  HostName {address}
  IdentityFile {key}
  IdentitiesOnly yes
  BatchMode yes
  StrictHostKeyChecking no
  UserKnownHostsFile /dev/null
  ConnectTimeout 60
  ServerAliveInterval 15
  ServerAliveCountMax 12
  LogLevel error
",
        directory = directory.display(),
        key = key.display(),
    )
}

impl Drop for Guest {
    fn drop(&mut self) {
        if std::thread::panicking() && self.emulator.runs() {
            let script = format!("timeout 60 journalctl --no-pager -n {JOURNAL_LINES}");
            eprintln!("the guest's journal:\n{}", self.root(&script).out);
        }
        let mut ssh = Command::new("ssh");
        ssh.arg("-F").arg(self.ssh_config());
        run(ssh.args(["-O", "exit", "root"]));
    }
}
