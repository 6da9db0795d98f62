//! Reads information about the machine and its processes from `/proc`.

use std::fs;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, setrlimit};
use skiff_tests::skiff::{root, run};

/// The unit of CPU times in `/proc` (`USER_HZ`), which is 100 on all common Linux platforms.
const TICKS_PER_SECOND: u64 = 100;

/// The commit under test, marked as dirty if the tree has changes.
pub(crate) fn commit() -> String {
    let describe = ["describe", "--always", "--dirty"];
    run(Command::new("git").args(describe).current_dir(root())).out.trim().to_owned()
}

/// A one-line description of the cores, processor, memory, kernel and Docker version.
pub(crate) fn describe() -> String {
    let cores = cores();
    let model = field("/proc/cpuinfo", "model name").unwrap_or_default();
    let memory = field("/proc/meminfo", "MemTotal").unwrap_or_default();
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let docker = run(Command::new("docker").args(["version", "--format", "{{.Server.Version}}"]));
    let docker = match docker.out.trim() {
        "" => "no Docker Engine".to_owned(),
        version => format!("Docker {version}"),
    };
    let kernel = kernel.trim();
    format!("{cores} cores ({model}), {memory}, Linux {kernel}, {docker}")
}

/// The number of cores that this process may use.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The user and system CPU time that a process has used so far.
pub(crate) fn cpu(pid: Pid) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()))
        .expect("the process is running");
    // The command name may contain spaces, so split after its closing parenthesis.
    let (_, fields) = stat.rsplit_once(") ").expect("a well-formed stat file");
    let fields: Vec<&str> = fields.split(' ').collect();
    let ticks: u64 = [11, 12].iter().filter_map(|at| fields.get(*at)?.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND)
}

/// Resident memory of a process in MB (10^6 bytes).
pub(crate) fn resident_mb(pid: Pid) -> f64 {
    let path = format!("/proc/{}/status", pid.as_raw_nonzero());
    megabytes(&field(&path, "VmRSS").expect("the process is running"))
}

/// The part of that which no file backs.
pub(crate) fn anonymous_mb(pid: Pid) -> f64 {
    let path = format!("/proc/{}/status", pid.as_raw_nonzero());
    megabytes(&field(&path, "RssAnon").expect("the process is running"))
}

/// The highest resident memory that a process has had, in MB.
pub(crate) fn peak_mb(pid: Pid) -> f64 {
    let path = format!("/proc/{}/status", pid.as_raw_nonzero());
    megabytes(&field(&path, "VmHWM").expect("the process is running"))
}

/// Converts a `/proc` size such as `1234 kB`, in units of 1024 bytes, to MB.
fn megabytes(text: &str) -> f64 {
    let kilobytes: u32 = text.trim_end_matches(" kB").trim().parse().expect("a size in kB");
    f64::from(kilobytes) * 1.024 / 1000.0
}

/// A process and all its descendants.
pub(crate) fn process_tree(pid: Pid) -> Vec<Pid> {
    let parents = parents();
    let mut family = vec![pid];
    let mut at = 0;
    while let Some(parent) = family.get(at).copied() {
        let children = parents.iter().filter(|(_, of)| *of == parent);
        family.extend(children.map(|(child, _)| *child));
        at += 1;
    }
    family
}

/// The pid of every process, with the pid of its parent.
fn parents() -> Vec<(Pid, Pid)> {
    let entries = fs::read_dir("/proc").expect("/proc is readable").flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let number = |text: &str| Pid::from_raw(text.parse().ok()?);
    names
        .filter_map(|name| {
            // Skip processes that exit during the scan.
            let stat = fs::read_to_string(format!("/proc/{name}/stat")).ok()?;
            let (_, fields) = stat.rsplit_once(") ")?;
            Some((number(&name)?, number(fields.split(' ').nth(1)?)?))
        })
        .collect()
}

/// The total CPU time that these processes have used so far.
pub(crate) fn cpu_of(family: &[Pid]) -> Duration {
    family.iter().copied().map(cpu).sum()
}

/// The total resident memory of these processes in MB. Shared pages are counted once.
pub(crate) fn resident_mb_of(family: &[Pid]) -> f64 {
    if let [only] = family {
        return resident_mb(*only);
    }
    let share = |pid: &Pid| share_mb(*pid, "Pss:").expect("the process is running");
    family.iter().map(share).sum()
}

/// A field of a process's `smaps_rollup` in MB; `None` if the process has exited.
pub(crate) fn share_mb(pid: Pid, name: &str) -> Option<f64> {
    let path = format!("/proc/{}/smaps_rollup", pid.as_raw_nonzero());
    field(&path, name).as_deref().map(megabytes)
}

/// The name of a process; `None` if it has exited.
pub(crate) fn name(pid: Pid) -> Option<String> {
    field(&format!("/proc/{}/status", pid.as_raw_nonzero()), "Name")
}

/// Raises the file descriptor limit of this process and its future children to `wanted`, or as far as permitted.
/// Returns the new limit.
pub(crate) fn allow_descriptors(wanted: u64) -> u64 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let limit = |current, maximum| Rlimit { current: Some(current), maximum };
    let least = maximum.map_or(wanted, |maximum| maximum.max(wanted));
    let raised = maximum.map(|_| least);
    if setrlimit(Resource::Nofile, limit(wanted, raised)).is_ok() {
        return wanted;
    }
    // Only a privileged process can raise the hard limit, so fall back to the current one.
    let given = maximum.map_or(wanted, |maximum| maximum.min(wanted));
    setrlimit(Resource::Nofile, limit(given, maximum)).expect("set a limit within the hard limit");
    given
}

fn field(path: &str, name: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find(|line| line.starts_with(name))?;
    Some(line.split_once(':')?.1.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use rustix::process::getpid;

    use super::*;

    #[test]
    fn a_family_is_a_process_and_its_children() {
        let own = getpid();
        let mut child = Command::new("sleep").arg("60").spawn().expect("a child");
        let pid = Pid::from_child(&child);
        let family = process_tree(own);
        assert_eq!(family.first(), Some(&own));
        assert!(family.contains(&pid), "{family:?}");
        assert!(resident_mb_of(&family) > 0.0);
        child.kill().expect("end the child");
        child.wait().expect("wait for the child");
    }

    #[test]
    fn the_kernels_kilobytes_are_of_1024_bytes() {
        assert!((megabytes("1000 kB") - 1.024).abs() < 1e-9);
    }
}
