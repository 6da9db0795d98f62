//! Test hosts that behave like rented machines: each boots systemd on its own minimal Debian 12, with sshd and the
//! newest Docker, and cannot see the checkout. They share this machine's kernel.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::clients::{fixture, installed};
use crate::disk::Disk;
use crate::docker::DockerCli;
use crate::dockerd::Version;
use crate::hosts::Hosts;
use crate::process::Process;
use crate::skiff::{self, CommandOutput, run};
use crate::wait;

/// Time limit for booting a machine, and for its processes to exit after a power cut.
const BOOT_MAX: Duration = Duration::from_secs(90);
/// Lines of each machine's journal that a failed test prints.
const JOURNAL_LINES: usize = 60;

/// The machines of one test, named `m0`, `m1` and so on. root on each can log in to all of them over SSH, as `root` or
/// as `admin`, who may use sudo.
pub struct Machines {
    /// The parent of each machine's systemd; `None` while the machine is off.
    running: Vec<Option<Process>>,
    /// The file system of each machine's `/var/lib`, if machines have their own.
    disks: Vec<Disk>,
    directory: tempfile::TempDir,
    hosts: Hosts,
}

impl Machines {
    /// Boots one machine on each host, and waits until all are up.
    ///
    /// # Panics
    /// Without root, or if a machine does not boot.
    #[must_use]
    pub fn boot(hosts: Hosts) -> Self {
        let count = hosts.count();
        Self::boot_first(hosts, count, Vec::new())
    }

    /// Boots machines on the first `count` hosts. Each has a public link, and a disk for `/var/lib` that loses unsynced
    /// data in a power cut.
    #[must_use]
    pub fn boot_with_disks(hosts: Hosts, count: usize, disk_mb: u64) -> Self {
        (0..count).for_each(|number| hosts.add_public_link(number));
        let disks = (0..count).map(|_| Disk::new(disk_mb)).collect();
        Self::boot_first(hosts, count, disks)
    }

    /// Boots machines on the first `count` hosts, with one disk each or none.
    #[must_use]
    pub fn boot_first(hosts: Hosts, count: usize, disks: Vec<Disk>) -> Self {
        let mut machines = Self {
            disks,
            running: Vec::new(),
            directory: tempfile::tempdir().expect("a temporary directory"),
            hosts,
        };
        let numbers = 0..count;
        machines.running = numbers.clone().map(|n| Some(machines.launch(n))).collect();
        numbers.for_each(|number| machines.wait_for_boot(number, "docker"));
        machines
    }

    /// The number of machines.
    #[must_use]
    pub fn count(&self) -> usize {
        self.running.len()
    }

    /// The disk of a machine from [`Machines::boot_with_disks`].
    #[must_use]
    pub fn data_disk(&self, number: usize) -> &Disk {
        &self.disks[number]
    }

    /// Whether a machine's systemd is running.
    #[must_use]
    pub fn is_on(&self, number: usize) -> bool {
        !self.init(number).is_empty()
    }

    /// The processes of a machine, without those in its containers.
    #[must_use]
    pub fn processes(&self, number: usize) -> Vec<Pid> {
        let namespace_of = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
        let own = namespace_of(&self.init(number)).expect("the machine is running");
        let entries = fs::read_dir("/proc").expect("/proc is readable").flatten();
        entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| namespace_of(name).as_ref() == Some(&own))
            .filter_map(|name| Pid::from_raw(name.parse().ok()?))
            .collect()
    }

    /// The processor time of everything that has run on a machine since it booted.
    ///
    /// # Panics
    /// If the machine is off.
    #[must_use]
    pub fn processor_time(&self, number: usize) -> Duration {
        let read = |file| fs::read_to_string(self.path(number, &format!("/sys/fs/cgroup/{file}")));
        if let Ok(nanos) = read("cpuacct/cpuacct.usage") {
            return Duration::from_nanos(nanos.trim().parse().expect("a number"));
        }
        let counters = read("cpu.stat").expect("the machine's cgroup");
        let micros = counters.lines().find_map(|line| line.strip_prefix("usage_usec "));
        Duration::from_micros(micros.and_then(|text| text.parse().ok()).expect("a number"))
    }

    /// The machines' network.
    #[must_use]
    pub fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// A command that runs `program` as root on a machine, in `/root` and with a clean environment.
    #[must_use]
    pub fn command(&self, number: usize, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--all", "--target", &self.init(number)]);
        command.args(["env", "--chdir=/root", "-i", "HOME=/root", "USER=root"]);
        command.arg("PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.arg(program);
        command
    }

    /// Runs a shell script as root on a machine.
    pub fn shell(&self, number: usize, script: &str) -> CommandOutput {
        run(self.command(number, "sh").args(["-ec", script]))
    }

    /// The path at which the test can read and write a file of a running machine. Absolute symbolic links in it resolve
    /// on the test's machine, so use [`Machines::shell`] for those.
    #[must_use]
    pub fn path(&self, number: usize, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.init(number)))
    }

    /// Copies the binary under test to `/root/skiff` on a machine, as a download would.
    ///
    /// # Panics
    /// If it cannot be copied.
    pub fn download_skiff(&self, number: usize) {
        // Debug symbols would double the size of each copy.
        let mut strip = Command::new("strip");
        strip.arg("-o").arg(self.path(number, "/root/skiff"));
        run(strip.arg(skiff::binary())).ok();
    }

    /// A handle for running `docker` commands against a machine's daemon, until the machine is powered off.
    #[must_use]
    pub fn docker(&self, number: usize) -> DockerCli {
        let socket = self.path(number, "/run/docker.sock");
        DockerCli { host: Some(format!("unix://{}", socket.display())) }
    }

    /// Cuts a machine's power: its links go down and its processes are killed. Without a disk of its own, written files
    /// are kept, synced or not.
    pub fn power_off(&mut self, number: usize) {
        self.plug(number, "down");
        self.disks.get(number).into_iter().for_each(Disk::power_off);
        self.kill(number);
    }

    /// Pauses a machine, as a provider's live migration does: its processes stop, and it neither sends nor receives.
    pub fn pause(&self, number: usize) {
        self.connect(number, false);
        Self::signal_all(number, Signal::STOP);
    }

    /// Ends the pause of a machine.
    pub fn resume(&self, number: usize) {
        self.connect(number, true);
        Self::signal_all(number, Signal::CONT);
    }

    /// Makes the switches pass or drop a machine's packets. Its links stay up.
    fn connect(&self, number: usize, is_connected: bool) {
        let percent = if is_connected { 0 } else { 100 };
        self.hosts.set_loss(number, percent, percent);
        if !self.disks.is_empty() {
            self.hosts.switch_public(number, is_connected);
        }
    }

    /// Signals the processes in a machine's cgroups, also those of its containers.
    fn signal_all(number: usize, signal: Signal) {
        let cgroup = Self::cgroup(number);
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let cgroups = fs::read_to_string(entry.path().join("cgroup")).unwrap_or_default();
            let pid = entry.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?));
            if let Some(pid) = pid
                && cgroups.contains(&cgroup)
            {
                // It may have exited meanwhile.
                kill_process(pid, signal).ok();
            }
        }
    }

    /// Boots a machine again if it has shut itself down, and returns whether it has.
    pub fn boot_after_shutdown(&mut self, number: usize) -> bool {
        if self.is_on(number) {
            return false;
        }
        self.plug(number, "down");
        self.kill(number);
        self.power_on(number);
        true
    }

    fn plug(&self, number: usize, state: &str) {
        self.hosts.plug(number, state);
        if !self.disks.is_empty() {
            self.hosts.plug_public(number, state);
        }
    }

    /// Boots a machine that is off, and waits until it is up.
    pub fn power_on(&mut self, number: usize) {
        self.disks.get(number).into_iter().for_each(Disk::power_on);
        self.running[number] = Some(self.launch(number));
        self.plug(number, "up");
        // Docker does not start on a disk that a test has filled.
        self.wait_for_boot(number, if self.disks.is_empty() { "docker" } else { "basic.target" });
    }

    /// Erases the disk of a machine that is off.
    ///
    /// # Panics
    /// If the machine is running.
    pub fn wipe(&self, number: usize) {
        assert!(self.running[number].is_none(), "m{number} is running");
        fs::remove_dir_all(self.disk(number)).expect("erase the disk");
        if let Some(disk) = self.disks.get(number) {
            disk.power_on();
            run(Command::new("find").arg(disk.path()).args(["-mindepth", "1", "-delete"])).ok();
            run(Command::new("sync").arg("-f").arg(disk.path())).ok();
            disk.power_off();
        }
    }

    /// The files that were created or changed on a machine since its first boot, except Docker's data.
    #[must_use]
    pub fn changed_files(&self, number: usize) -> Vec<String> {
        let mut find = Command::new("find");
        find.arg(self.disk(number).join("changes"));
        // A character device marks a deleted file in an overlay.
        let listed = run(find.args(["!", "-type", "c", "-printf", "/%P\\n"])).ok();
        listed.lines().map(str::to_owned).collect()
    }

    fn disk(&self, number: usize) -> PathBuf {
        self.directory.path().join(format!("m{number}"))
    }

    fn cgroup(number: usize) -> String {
        format!("skiff-test-{}-m{number}.machine", std::process::id())
    }

    fn launch(&self, number: usize) -> Process {
        let (name, disk) = (format!("m{number}"), self.disk(number));
        fs::create_dir_all(&disk).expect("create the machine's directory");
        let mut boot = self.hosts.command(number, Path::new("sh"));
        boot.arg("-e").arg(fixture("machine/boot.sh"));
        let docker = installed(match Version::from_env() {
            Version::Newest => "docker-newest",
            Version::V26 => "docker-26",
            Version::System => "docker-20",
        });
        boot.args([installed("machine/root"), docker, disk]);
        boot.args([&name, &Self::cgroup(number)]);
        boot.args(self.disks.get(number).map(Disk::path));
        Process::start(&name, &mut boot, self.directory.path())
    }

    /// The process id of a machine's systemd; empty if it is not running.
    fn init(&self, number: usize) -> String {
        let children = self.running[number].as_ref().and_then(|parent| {
            let pid = parent.pid().as_raw_nonzero();
            fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()
        });
        children.unwrap_or_default().trim().to_owned()
    }

    fn wait_for_boot(&self, number: usize, unit: &str) {
        wait::until(&format!("m{number} has booted"), BOOT_MAX, || {
            // Until boot.sh has switched the root, a command would run among this machine's files.
            let name = fs::read_to_string(format!("/proc/{}/comm", self.init(number)));
            if !name.is_ok_and(|name| name == "systemd\n") {
                let log = self.running[number].as_ref().map(Process::log);
                return Err(log.unwrap_or_default());
            }
            let script = format!("systemctl is-active {unit}; systemctl is-active ssh");
            self.shell(number, &script).result().map(drop)
        });
    }

    /// Kills a machine's processes, and removes its cgroups once they have exited.
    fn kill(&mut self, number: usize) {
        // The last process in the namespace would unmount its file systems. A volume process would wait for itself.
        let _mounts = fs::File::open(format!("/proc/{}/ns/mnt", self.init(number)));
        if let Some(mut parent) = self.running[number].take() {
            parent.kill();
        }
        let pattern = format!("*/{}*", Self::cgroup(number));
        wait::until("the machine's cgroups are removed", BOOT_MAX, || {
            thaw_containers(&pattern);
            let mut find = Command::new("find");
            find.args(["/sys/fs/cgroup", "-type", "d", "-path", &pattern, "-delete"]);
            run(&mut find).result().map(drop)
        });
    }
}

/// With cgroup v1, a container that is paused, as during a backup, ignores SIGKILL until it is thawed.
fn thaw_containers(cgroup_pattern: &str) {
    let mut find = Command::new("find");
    find.args(["/sys/fs/cgroup", "-name", "freezer.state"]);
    for state in run(find.args(["-path", cgroup_pattern])).out.lines() {
        // The cgroup may have just been removed.
        fs::write(state, "THAWED").unwrap_or_default();
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        // A process that waits for a frozen disk cannot be killed.
        self.disks.iter().for_each(Disk::thaw);
        for number in 0..self.running.len() {
            if std::thread::panicking() && !self.init(number).is_empty() {
                let script = format!("journalctl --no-pager -n {JOURNAL_LINES} -u 'skiff*'");
                eprintln!("journal of m{number}:\n{}", self.shell(number, &script).out);
            }
            self.kill(number);
        }
    }
}
